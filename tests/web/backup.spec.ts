// The automatic backup, export files, changing the number and deleting the account.
import type { Locator, Page } from '@playwright/test';
import fs from 'node:fs';
import { appOf, checkScreen, expect, introduce, POLL, test, type Device } from './lib';
import { message, write } from './lib/chat';

const button = (scope: Page | Locator, name: string | RegExp) =>
  scope.getByRole('button', { name, exact: true });
const banners = (page: Page) => page.getByRole('region', { name: 'Notices' });

async function openSettings(page: Page, name: string | RegExp) {
  await (await appOf(page)).evaluate((app) => app.navigate({ sidebar: 'settings' }));
  await button(page, name).click();
}

async function enterNumberAndCode({ page, server }: Device, number: string, name: string) {
  await button(page, 'Continue with phone number').click();
  await page.getByLabel('Phone number', { exact: true }).fill(number);
  await button(page, 'Send code').click();
  await page.getByLabel('Your name').fill(name);
  await button(page, 'Next').click();
  await page.getByLabel('Verification code').fill(await server.smsCode(number));
}

async function enterKey(page: Page, key: string) {
  await page.getByLabel('Recovery key').fill(key);
  await button(page, 'Next').click();
}

async function decline(page: Page, offer: string) {
  await expect(page.getByRole('heading', { name: offer })).toBeVisible();
  await button(page, 'Not now').click();
}

/** Returns the key that the form shows, after turning the backup on. */
async function acceptKey(page: Page): Promise<string> {
  const key = await page.getByRole('group', { name: 'Recovery key' }).innerText();
  await page.getByLabel('I have saved my recovery key').check();
  await page.locator('form').getByRole('button', { name: 'Turn on backup' }).click();
  return key.replace(/\s+/g, ' ');
}

test('a cleared browser gets its history, files and identity back', async ({
  server,
  newDevice,
  newUser,
}) => {
  const [old, bob] = [await newDevice(), await newUser('Bob')];
  const number = server.newNumber();
  await enterNumberAndCode(old, number, 'Alice');
  await decline(old.page, 'Protect your account');
  await expect(old.page.getByRole('group', { name: 'Recovery key' })).toBeVisible();
  await expect(button(old.page, 'Turn on backup')).toBeDisabled();
  await checkScreen(old.page, 'backup-offer');
  const key = await acceptKey(old.page);
  await decline(old.page, 'Never miss a message');
  Object.assign(old, { name: 'Alice', id: (await old.engine.getStatus()).account });

  await introduce(old, bob);
  await old.openChat(bob);
  await write(old.page, 'Worth keeping');
  const buffer = Buffer.alloc(200_000, 'minutes ');
  await old.page
    .locator('.composer input[type=file]')
    .setInputFiles({ name: 'minutes.txt', mimeType: 'text/plain', buffer });
  await button(old.page.getByRole('dialog'), 'Send').click();
  const last = async (d: Device, peer: Device) =>
    (await d.engine.getMessages({ conversation: peer.id })).items.at(-1);
  await expect.poll(async () => (await last(bob, old))?.attachments.length, POLL).toBe(1);
  await bob.engine.verify({ account: old.id });

  await openSettings(old.page, 'Backup');
  await button(old.page, 'Back up now').click();
  await expect(old.page.getByText(/2\d\d(\.\d)? kB of 2.1 GB/)).toBeVisible();
  await expect(old.page.getByText(/^Last backup: Today/)).toBeVisible();
  await expect(button(old.page, 'Back up now')).toBeEnabled();
  await checkScreen(old.page, 'settings-backup');
  await button(old.page, 'Show recovery key').click();
  await expect(old.page.getByRole('dialog')).toContainText(key.trim());
  await checkScreen(old.page, 'settings-backup-key');

  // The attachment expires on the server, so that only the backup has it.
  const { object } = (await last(old, bob))!.attachments[0];
  const headers = { Authorization: `Bearer ${await old.engine.accessToken()}` };
  const deletion = await fetch(new URL(`v1/media/${object}`, server.url), {
    method: 'DELETE',
    headers,
  });
  expect(deletion.status).toBe(204);
  const otherKey = await old.engine.newRecoveryKey();
  await old.context.close();
  await bob.send(old, 'Sent while you had no device');

  const fresh = await newDevice();
  const { page } = fresh;
  await enterNumberAndCode(fresh, number, 'Typed');
  await enterKey(page, key.slice(0, 20));
  await expect(page.getByRole('alert')).toContainText('mistyped or incomplete');
  await checkScreen(page, 'backup-enter-key');
  await enterKey(page, otherKey);
  await expect(page.getByRole('alert')).toContainText('belongs to another backup');
  await button(page, 'I don’t have the key').click();
  await checkScreen(page, 'backup-skip');
  await button(page, 'Back').click();
  await enterKey(page, key);
  await expect(page.getByText(/Messages: 2\./)).toBeVisible();
  await checkScreen(page, 'backup-found');
  await button(page, 'Restore').click();
  await decline(page, 'Protect your account');
  await decline(page, 'Never miss a message');

  await page.getByRole('list', { name: 'Chat list' }).getByText('Bob').click();
  await expect(message(page, 'Worth keeping')).toBeVisible();
  await expect(message(page, 'Sent while you had no device')).toBeVisible();
  const download = page.waitForEvent('download');
  await page
    .getByRole('log')
    .getByRole('button', { name: /minutes\.txt/ })
    .first()
    .click();
  expect(fs.readFileSync(await (await download).path()).equals(buffer)).toBe(true);
  await write(page, 'I am back');
  await expect.poll(async () => (await last(bob, old))?.text, POLL).toBe('I am back');
  expect(await bob.engine.getSafetyNumber({ account: old.id })).toMatchObject({
    verified: true,
    changed: false,
  });
  expect((await fresh.engine.getPeer({ id: old.id })).profileName).toBe('Alice');
  await expect(banners(page)).toBeHidden();

  await openSettings(page, 'Backup');
  await button(page, 'Turn off backup').click();
  await button(page.getByRole('dialog'), 'Turn off backup').click();
  await expect(page.getByText('Backup is off')).toBeVisible();
  await expect.poll(() => fresh.engine.getBackup(), POLL).toMatchObject({ state: 'off', size: 0 });
});

test('a full backup says so', async ({ startServer, newUser }) => {
  const server = await startServer({ 'media.backup_quota': '8KiB' });
  const [alice, bob] = [await newUser('Alice', { server }), await newUser('Bob', { server })];
  await introduce(alice, bob);
  await openSettings(alice.page, 'Backup');
  await button(alice.page, 'Turn on backup').click();
  await acceptKey(alice.page);
  await expect(alice.page.getByText(/^Last backup/)).toBeVisible();
  await alice.send(bob, Array.from({ length: 800 }, () => crypto.randomUUID()).join(''));
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await button(alice.page, 'Back up now').click();
  await expect(banners(alice.page)).toContainText('used up its space');
  await checkScreen(alice.page, 'settings-backup-full');
});

test('an exported file brings the messages to a new registration', async ({
  newDevice,
  newUser,
}) => {
  const [alice, bob] = [await newUser('Alice'), await newUser('Bob')];
  await introduce(alice, bob);
  await alice.send(bob, 'In the file');
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await openSettings(alice.page, 'Backup');
  await button(alice.page, 'Export to a file').click();
  await alice.page.getByLabel('Passphrase', { exact: true }).fill('open sesame');
  await alice.page.getByLabel('Repeat the passphrase').fill('open sesame');
  await checkScreen(alice.page, 'settings-export');
  const download = alice.page.waitForEvent('download');
  await button(alice.page, 'Export').click();
  const buffer = fs.readFileSync(await (await download).path());

  const { page } = await (await newDevice()).register('Alice', alice.number);
  await openSettings(page, 'Backup');
  async function importFile(buffer: Buffer) {
    const chooser = page.waitForEvent('filechooser');
    await button(page, 'Import from a file').click();
    await (await chooser).setFiles({ name: 'export.quipu', mimeType: '', buffer });
    await page.getByLabel('Passphrase').fill('open sesame');
    await button(page, 'Import').click();
  }
  await importFile(buffer.subarray(0, -10));
  await expect(page.getByRole('alert')).toContainText('damaged or incomplete');
  await page.keyboard.press('Escape');
  await importFile(buffer);
  await expect(page.getByText('Messages imported: 1')).toBeVisible();
});

test('the number is changed, and the account is deleted', async ({ server, newUser }) => {
  const [alice, bob] = [await newUser('Alice'), await newUser('Bob')];
  const { page } = alice;
  const number = server.newNumber();
  await openSettings(page, 'Number and account');
  await button(page, /^Change number/).click();
  await page.getByLabel('Phone number', { exact: true }).fill(number);
  await checkScreen(page, 'settings-change-number');
  await button(page, 'Send code').click();
  await page.getByLabel('Verification code').waitFor();
  await page.getByLabel('Verification code').fill(await server.smsCode(number));
  await button(page, 'Next').click();
  const spaced = number.replace(/^(\+1)(...)(...)/, '$1 $2 $3 ');
  await expect(button(page, /^Change number/)).toContainText(spaced);
  await checkScreen(page, 'settings-account');
  const found = () => bob.engine.find({ numbers: [alice.number, number] });
  await expect.poll(found, POLL).toEqual([null, alice.id]);

  await button(page, 'Delete account').click();
  const confirm = button(page.getByRole('dialog'), 'Delete account');
  await expect(confirm).toBeDisabled();
  await page.getByLabel('I understand that this cannot be undone').check();
  await checkScreen(page, 'settings-delete-account');
  // Chromium never closes a context whose page is in the middle of the reload.
  await Promise.all([page.waitForEvent('load'), confirm.click()]);
  await expect(page.getByRole('heading', { name: 'Welcome to Quipu' })).toBeVisible();
  await expect.poll(found, POLL).toEqual([null, null]);
});

test('a linked device becomes the primary one, and continues the backup', async ({
  newUser,
  newDevice,
}) => {
  const [phone, bob, laptop] = await Promise.all([newUser('Alice'), newUser('Bob'), newDevice()]);
  await introduce(phone, bob);
  await phone.send(bob.id, 'Before');
  await bob.engine.refreshKeys({ account: phone.id });
  const safety = await bob.engine.getSafetyNumber({ account: phone.id });
  await openSettings(phone.page, /^Backup/);
  await button(phone.page, 'Turn on backup').click();
  await acceptKey(phone.page);
  await expect.poll(async () => (await phone.engine.getBackup()).timeMs, POLL).toBeGreaterThan(0);
  const { key } = await phone.engine.getBackup();
  await laptop.linkTo(phone);
  await phone.engine.renameDevice({ device: 2, name: 'Work laptop' });
  await openSettings(laptop.page, /^Backup/);
  await expect(laptop.page.getByText(/Your primary device makes the/)).toBeVisible();

  await openSettings(phone.page, /^Linked devices/);
  await phone.page.getByRole('button', { name: /Work laptop/ }).click();
  await phone.page.getByRole('menuitem', { name: 'Make primary device' }).click();
  await checkScreen(phone.page, 'primary-transfer');
  await button(phone.page.getByRole('dialog'), 'Make primary device').click();
  await expect(phone.page.getByText(/is now your primary device/)).toBeVisible();
  await expect(button(phone.page, 'Link a device')).toBeHidden();
  expect(await phone.engine.getBackup()).toMatchObject({ state: 'off', key: '' });

  await expect(button(laptop.page, 'Back up now')).toBeVisible();
  await laptop.engine.runBackup();
  expect(await laptop.engine.getBackup()).toMatchObject({ state: 'on', key, problem: null });
  await openSettings(laptop.page, /^Linked devices/);
  await expect(button(laptop.page, 'Link a device')).toBeVisible();
  await openSettings(laptop.page, /PIN/);
  await expect(laptop.page.getByText(/previous primary device still applies/)).toBeVisible();
  await bob.engine.refreshKeys({ account: phone.id });
  expect(await bob.engine.getSafetyNumber({ account: phone.id })).toEqual(safety);
});
