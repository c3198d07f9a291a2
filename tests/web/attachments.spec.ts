// Attachments stay in the browser, download automatically, and are requested again.
import fs from 'node:fs';
import path from 'node:path';
import { checkScreen, expect, introduce, test, type Device } from './lib';
import { timeline as log } from './lib/chat';
import { LARGE, PORTRAIT, storedFiles } from './lib/media';

const card = (device: Device, name: string) =>
  log(device.page).getByRole('article').filter({ hasText: name });

async function save(device: Device, name: string) {
  const button = card(device, name).getByRole('button', { name: /^Save/ });
  const [download] = await Promise.all([device.page.waitForEvent('download'), button.click()]);
  return fs.readFileSync(await download.path());
}

test('attachments stay on the device, and expired ones are requested again', async ({
  newUser,
  newTerminalUser,
  server,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  const send = async (name: string, size: number) => {
    const file = path.join(server.dir, name);
    fs.writeFileSync(file, Buffer.alloc(size, name));
    await bob.run('send', '--file', file, 'Alice');
    return fs.readFileSync(file);
  };
  await introduce(alice, bob);
  const contract = await send('contract.pdf', 9000);
  const archive = await send('archive.zip', LARGE);

  await test.step('a small file arrives without its chat being opened', async () => {
    await expect.poll(() => storedFiles(page)).toHaveLength(1);
    await alice.openChat(bob);
    await expect(card(alice, 'contract')).toContainText('On this device');
    await expect(card(alice, 'archive')).not.toContainText('On this device');
  });

  await test.step('it outlives the copy on the server', async () => {
    const token = (await bob.run('token')).trim();
    const headers = { authorization: `Bearer ${token}`, 'tus-resumable': '1.0.0' };
    for (const { attachments } of await bob.json('get')) {
      const url = new URL(`/v1/media/${attachments[0].object}`, server.url);
      await fetch(url, { method: 'DELETE', headers });
      await expect.poll(async () => (await fetch(url, { headers })).status).toBe(404);
    }
    await page.reload();
    expect((await save(alice, 'contract')).equals(contract)).toBe(true);
  });

  await test.step('a large file is requested again, and arrives after a reload', async () => {
    await card(alice, 'archive').getByRole('button', { name: /^Save/ }).click();
    await expect(card(alice, 'archive')).toContainText('Requested again');
    await checkScreen(page, 'attachment-requested');
    await page.reload();
    await expect(card(alice, 'archive')).toContainText('Requested again');
    await expect
      .poll(async () => (await bob.run('get', '--sync'), card(alice, 'archive').innerText()))
      .toContain('On this device');
    expect((await save(alice, 'archive')).equals(archive)).toBe(true);
  });

  await test.step('short storage pauses automatic downloads, and deletes nothing', async () => {
    await page.workers()[0].evaluate(() => {
      navigator.storage.estimate = async () => ({ quota: 1e9, usage: 0.95e9 });
    });
    await expect.poll(async () => (await alice.engine.getStorage()).low).toBe(true);
    const late = await send('late.pdf', 9000);
    await expect(page.getByText('Storage is running short.')).toBeVisible();
    expect(await storedFiles(page)).toHaveLength(2);
    expect((await save(alice, 'late')).equals(late)).toBe(true);
    await page.getByRole('button', { name: 'View', exact: true }).click();
    await expect(page.getByText(/^Attachments: 4\.\d MB/)).toBeVisible();
    await checkScreen(page, 'attachment-storage');
  });

  await test.step('the warning ends with the shortage', async () => {
    await page.workers()[0].evaluate(() => {
      navigator.storage.estimate = async () => ({ quota: 2e10 + 2 ** 30, usage: 2e10 });
    });
    await expect(page.getByText('Storage is running short.')).toBeHidden();
  });

  await test.step('downloads leave space for messages if the estimate is useless', async () => {
    const session = await alice.context.newCDPSession(page);
    const origin = server.url;
    // The space that the last download has reserved must not count as used.
    await expect.poll(() => storedFiles(page, /\/reserve$/)).toEqual([]);
    const { usage } = await session.send('Storage.getUsageAndQuota', { origin });
    await session.send('Storage.overrideQuotaForOrigin', { origin, quotaSize: usage + 7e6 });
    await send('last.pdf', 9000);
    await expect(page.getByText('Storage is running short.')).toBeVisible();
    expect(await storedFiles(page)).toHaveLength(3);
    await alice.send(bob, 'Still works');
  });
});

test('a photo in a message request is not downloaded until that is accepted', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, mallory] = await Promise.all([newUser('Alice'), newTerminalUser('Mallory')]);
  await mallory.run('send', '--file', PORTRAIT, alice.id);
  await alice.openChat(mallory);
  const tile = log(alice.page).getByRole('button', { name: /^Photo/ });
  await expect(tile).toContainText('kB');
  expect(await storedFiles(alice.page)).toEqual([]);
  await alice.page.getByRole('button', { name: 'Accept', exact: true }).click();
  await expect(tile.locator('img[src^="blob:"]')).toBeVisible();
});
