// The demo links that `make run` prints.
import type { Page } from '@playwright/test';
import fs from 'node:fs';
import path from 'node:path';
import { BUILD, engineOf, expect, message, ROOT, Server, test, write } from './lib';

const linksIn = (output: string) => output.match(/http:\S+#demo=\w+/g)!;
const status = (page: Page) => engineOf(page).getStatus();

/** Opens a link, and waits until the app has followed it and removed the key from the URL. */
async function follow(page: Page, link: string): Promise<void> {
  await page.goto(link);
  await expect(page).not.toHaveURL(/demo=/);
}

async function chat(alice: Page, bob: Page, text: string): Promise<void> {
  const row = (page: Page, name: RegExp) =>
    page.getByRole('list', { name: 'Chat list' }).getByRole('button', { name }).first();
  await row(alice, /^Bob/).click();
  await row(bob, /^Alice/).click();
  await write(alice, `${text}?`);
  await expect(message(bob, `${text}?`)).toBeVisible();
  await write(bob, `${text}!`);
  await expect(message(alice, `${text}!`)).toBeVisible();
}

// tools/dev/suites/fresh starts `make run` itself, and passes the file with its output.
const { QUIPU_RUN_OUTPUT } = process.env;

if (QUIPU_RUN_OUTPUT) {
  test('the links of a running `make run` reach a chat', async ({ context }) => {
    const links = linksIn(fs.readFileSync(QUIPU_RUN_OUTPUT, 'utf8'));
    const pages = [await context.newPage(), await context.newPage()];
    await Promise.all(pages.map((page, i) => follow(page, links[i])));
    await chat(pages[0], pages[1], 'Fresh');
  });
}

test('the demo links survive restarts, another browser and deleted data', async ({
  context,
  newDevice,
}) => {
  const scratch = new Server();
  const data = path.join(scratch.dir, 'data');
  async function run() {
    const script = scratch.spawn(path.join(ROOT, 'tools/dev/run'), [], {
      B: BUILD,
      QUIPU_GATEWAY_LISTEN: new URL(scratch.url).host,
      QUIPU_NODE_DATA: data,
      QUIPU_PEOPLE: path.join(scratch.dir, 'people'),
      QUIPU_SHARDS_COUNT: '2',
      QUIPU_JOURNAL_FILE_SIZE: '4MiB',
    });
    await script.waitFor(/Press Ctrl-C/);
    return script;
  }
  let script = await run();
  const links = linksIn(script.stdout);
  const [alice, bob] = [await context.newPage(), await context.newPage()];
  try {
    await test.step('both links work side by side', async () => {
      await follow(alice, links[0]);
      await expect(alice.getByText('Open Bob’s link in another tab')).toBeVisible();
      await follow(bob, links[1]);
      await chat(alice, bob, 'First');
    });

    await test.step('the printed commands reach Alice from the terminal', async () => {
      const [, home, add] = script.stdout.match(/--home (\S+) (contacts add .*)/)!;
      const quipu = (...args: string[]) => scratch.spawn('quipu', ['--home', home, ...args]);
      await quipu(...add.split(' ')).finish();
      await quipu('send', 'web-alice', 'From the terminal').finish();
      await expect(alice.getByRole('button', { name: /Message requests/ })).toBeVisible();
    });

    await test.step('after a restart, a link returns to the same device', async () => {
      const { account, device } = await status(alice);
      await script.kill('SIGTERM');
      script = await run();
      expect(linksIn(script.stdout)).toEqual(links);
      await follow(alice, links[0]);
      expect(await status(alice)).toMatchObject({ account, device });
      await chat(alice, bob, 'Restarted');
    });

    await test.step('another browser takes the account, and the first takes it back', async () => {
      const { page: other } = await newDevice({ server: scratch, path: null });
      await follow(other, links[0]);
      await expect.poll(async () => (await status(alice)).state).toBe('stopped');
      await chat(other, bob, 'Moved');
      await other.close();
      await follow(alice, links[0]);
      await chat(alice, bob, 'Back');
    });

    await test.step('deleting the data replaces the links and the accounts', async () => {
      await script.kill('SIGTERM');
      fs.rmSync(data, { recursive: true });
      script = await run();
      await follow(alice, links[0]);
      await expect(alice.getByText('This demo link is not valid')).toBeVisible();
      expect((await status(alice)).account).not.toBeNull();
      const [aliceLink, bobLink] = linksIn(script.stdout);
      await Promise.all([follow(alice, aliceLink), follow(bob, bobLink)]);
      await chat(alice, bob, 'New');
      await expect(message(alice, 'Back')).toHaveCount(0);
    });
  } finally {
    await script.kill('SIGTERM');
    await scratch.close();
  }
});
