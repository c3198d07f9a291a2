// The storage manager, in the web app and in the terminal client.
import fs from 'node:fs';
import path from 'node:path';
import { checkScreen, expect, introduce, message, PHOTOS, POLL, test } from './lib';
import { storedFiles } from './lib/media';

test('local copies are listed by size, removed, and downloaded again', async ({
  newUser,
  newTerminalUser,
  server,
}) => {
  const [alice, bob, carol] = await Promise.all([
    newUser('Alice'),
    newTerminalUser('Bob'),
    newTerminalUser('Carol'),
  ]);
  const { page } = alice;
  const button = (name: string | RegExp) => page.getByRole('button', { name, exact: true });
  const create = (name: string, size: number) => {
    fs.writeFileSync(path.join(server.dir, name), Buffer.alloc(size, name));
    return path.join(server.dir, name);
  };
  const report = create('report.pdf', 2_000_000);
  await introduce(alice, bob);
  await introduce(alice, carol);
  await bob.run('send', '--file', report, '--file', PHOTOS[0], 'Alice');
  await carol.run('send', '--file', create('notes.txt', 900_000), 'Alice');
  await expect.poll(async () => (await alice.engine.getStorage()).files, POLL).toBe(3);

  await test.step('chats and files are ordered by size', async () => {
    await button('Settings').click();
    await button('Storage').click();
    await expect(button(/B$/)).toHaveText([/Bob2(\.\d)? MB/, /Carol9\d\d(\.\d)? kB/]);
    await expect(page.locator('nav .media-name')).toHaveText([/report/, /notes/, /grace_hopper/]);
    await button(/^Remove .*grace_hopper/).scrollIntoViewIfNeeded();
    await checkScreen(page, 'storage-manager');
  });

  await test.step('one file is removed', async () => {
    await button(/^Remove .*notes/).click();
    await button('Remove').click();
    await expect(button(/Carol/)).toBeHidden();
    await expect.poll(() => storedFiles(page), POLL).toHaveLength(2);
  });

  await test.step('all files of a chat are removed', async () => {
    await button(/Bob.*B$/).click();
    await expect(page.getByRole('dialog').locator('.media-name')).toHaveCount(2);
    await checkScreen(page, 'storage-chat');
    await button(/^Remove all/).click();
    await button('Remove').click();
    await expect(page.getByText('Attachments: 0 bytes')).toBeVisible();
    await expect.poll(() => storedFiles(page), POLL).toEqual([]);
  });

  await test.step('the message remains, and its file can be saved', async () => {
    await alice.openChat(bob);
    const [download] = await Promise.all([
      page.waitForEvent('download'),
      message(page, 'report').getByRole('button', { name: /^Save/ }).click(),
    ]);
    expect(fs.readFileSync(await download.path()).equals(fs.readFileSync(report))).toBe(true);
  });

  await test.step('the terminal client does the same', async () => {
    expect(await bob.run('storage')).toMatch(/Alice +2 +[\d.]+ MiB[^]*report\.pdf[^]*grace_hopper/);
    const [chat, largest] = await bob.json('storage', 'Alice');
    const [{ bytes }] = await bob.json('storage', 'remove', String(largest.number));
    expect(bytes).toBeGreaterThan(2_000_000);
    expect(await bob.json('storage', 'remove', 'Alice')).toMatchObject([
      { bytes: chat.bytes - bytes },
    ]);
    expect(await bob.json('storage')).toEqual([]);
    expect(await bob.run('get')).toMatch(/report\.pdf.*remote/);
  });
});
