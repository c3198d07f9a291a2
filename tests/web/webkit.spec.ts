// The core flow in WebKitGTK, which has no synchronous file handles, WebRTC or Web Push.
import { randomBytes } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { expect, PHOTOS, POLL, test, type Server } from './lib';
import { WebKit, type WebKitMode } from './lib/webkit';

const PRIVATE = 'This is a private window.';

let browser: WebKit;
test.afterEach(() => browser.kill());

async function register(server: Server): Promise<string> {
  const number = server.newNumber();
  await browser.click('Continue with phone number');
  await browser.fill('Phone number', number);
  await browser.click('Send code');
  await browser.fill('Your name', 'Alice');
  await browser.click('Next');
  await browser.fill('[Cc]ode', await server.smsCode(number));
  // The offers that follow registration.
  const decline = () => {
    for (const button of document.querySelectorAll('button'))
      if (button.textContent === 'Not now') button.click();
    return !!document.querySelector('.panes') || document.body.innerText;
  };
  await expect.poll(() => browser.evaluate(decline), POLL).toBe(true);
  return number;
}

async function expectPhotos(count: number) {
  const loaded = () =>
    [...document.querySelectorAll<HTMLImageElement>('[role=log] img[src^="blob:"]')].filter(
      (image) => image.naturalWidth >= 512,
    ).length;
  await expect.poll(() => browser.evaluate(loaded), POLL).toBe(count);
}

for (const mode of ['default', 'file-system', 'private'] satisfies WebKitMode[]) {
  test(`the core flow in the ${mode} mode`, async ({ server, newTerminalUser }) => {
    const bob = await newTerminalUser('Bob');
    const received = async () => JSON.stringify(await bob.json('history', '--sync', 'Alice'));
    browser = new WebKit(server, mode);

    await test.step('Alice registers, and is warned only in a private window', async () => {
      await browser.expectText('Continue with phone number');
      expect((await browser.text()).includes(PRIVATE)).toBe(mode === 'private');
      await bob.run('contacts', 'add', 'Alice', await register(server));
      expect((await browser.text()).includes(PRIVATE)).toBe(mode === 'private');
    });

    await test.step('she accepts a request, and exchanges text and photos', async () => {
      await bob.run('send', 'Alice', 'Hello, Alice');
      await browser.click('Message requests');
      await browser.click('Hello, Alice');
      await browser.click('^Accept$');
      await browser.fill('^Message$', 'Hi, Bob');
      await browser.click('^Send$');
      await browser.paste(PHOTOS[0]);
      await browser.expectText('Send 1 file');
      await browser.click('^Send$');
      await bob.run('send', '--file', PHOTOS[1], 'Alice');
      await expectPhotos(2);
      await expect.poll(received).toMatch(/Hi, Bob.*grace_hopper/);
    });

    await test.step('a file of several blocks is sent intact', async () => {
      const file = path.join(server.dir, `${mode}.bin`);
      fs.writeFileSync(file, randomBytes(2_500_000));
      await browser.paste(file);
      await browser.expectText('Send 1 file');
      await browser.click('^Send$');
      await expect.poll(received).toContain(`${mode}.bin`);
      const copies = fs.mkdtempSync(path.join(server.dir, 'copies-'));
      await bob.run('get', String((await bob.json('get')).at(-1).attachments[0].id), '-o', copies);
      expect(fs.readFileSync(path.join(copies, `${mode}.bin`)).equals(fs.readFileSync(file))).toBe(
        true,
      );
    });

    await test.step('calls and the storage settings explain what the browser lacks', async () => {
      await browser.click('^Settings$');
      await browser.click('^Storage$');
      await browser.expectText('Not protected from automatic deletion');
      await browser.click('^Voice call$');
      await browser.expectText('This browser cannot make calls');
      await browser.click('^(Close|End call)$');
    });

    await test.step('the history and an unsent message survive without the server', async () => {
      await server.stop();
      await browser.fill('^Message$', 'Written offline');
      await browser.click('^Send$');
      await browser.expectText('1 message will be sent');
      expect(await browser.problems()).toEqual([]);
      await (mode === 'private'
        ? browser.evaluate(() => void (location.href = '/readyz'))
        : browser.kill());
      await server.start();
      if (mode === 'private')
        await browser.evaluate((url) => void (location.href = url), server.url);
      else browser = new WebKit(server, mode);
      await browser.click('Written offline');
      await expectPhotos(2);
      await expect.poll(received).toContain('Written offline');
      expect(await browser.problems()).toEqual([]);
    });
  });
}
