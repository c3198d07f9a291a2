// The app lock.
import type { Page } from '@playwright/test';
import fs from 'node:fs';
import path from 'node:path';
import { appOf, checkScreen, expect, introduce, message, POLL, test } from './lib';
import { notificationsOf } from './lib/push';

const PASSPHRASE = 'caf\u00e9 con leche';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const field = (page: Page, name: string) => page.getByLabel(name, { exact: true });
const locked = (page: Page) => page.getByRole('heading', { name: 'Quipu is locked' });

async function unlock(page: Page, passphrase: string) {
  await field(page, 'Passphrase').fill(passphrase);
  await button(page, 'Unlock').click();
}

async function submit(page: Page, action: string, values: Record<string, string>) {
  const dialog = page.getByRole('dialog');
  if (await dialog.isHidden()) await button(page, action).click();
  for (const [name, value] of Object.entries(values)) await field(page, name).fill(value);
  await dialog.getByRole('button', { name: action }).click();
}

const twice = (text: string) => ({ 'New passphrase': text, 'Repeat the passphrase': text });

/** Changes what the stored record claims about its key. */
const setLockFlag = (page: Page, hasPassphrase: boolean) =>
  page.evaluate(async (hasPassphrase) => {
    const resultOf = <T>(request: IDBRequest<T>) =>
      new Promise<T>((resolve) => (request.onsuccess = () => resolve(request.result)));
    const db = await resultOf(indexedDB.open('quipu/default/device'));
    const store = db.transaction('keys', 'readwrite').objectStore('keys');
    const record = await resultOf(store.get('database'));
    record.key.hasPassphrase = hasPassphrase;
    await resultOf(store.put(record, 'database'));
    db.close();
  }, hasPassphrase);

test('a passphrase locks the app and its key', async ({ newDevice, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([
    newDevice({ path: null, persistent: true, permissions: ['notifications'] }),
    newTerminalUser('Bob'),
  ]);
  const { page } = alice;
  await page.goto('/');
  await introduce(await alice.register('Alice'), bob);
  const showSettings = async () =>
    (await appOf(page)).evaluate((app) => app.navigate({ sidebar: 'settings/lock' }));

  await test.step('turning it on needs a long passphrase, twice', async () => {
    await button(page, 'Settings').click();
    await button(page, 'App lock').click();
    await submit(page, 'Turn on app lock', twice('short'));
    await expect(page.getByText('Use at least 8 characters.')).toBeVisible();
    await submit(page, 'Turn on app lock', { 'New passphrase': PASSPHRASE });
    await expect(page.getByText('The passphrases do not match.')).toBeVisible();
    await checkScreen(page, 'lock-dialog');
    await submit(page, 'Turn on app lock', twice(PASSPHRASE));
    await expect(page.getByText('App lock is on')).toBeVisible();
    await checkScreen(page, 'lock-settings');
  });

  await test.step('locking discards the page and its notifications', async () => {
    await button(page, 'Back').first().click();
    await button(page, 'Back').first().click();
    await page.evaluate(() => (document.hasFocus = () => false));
    await bob.run('send', 'Alice', 'A secret');
    await expect.poll(() => notificationsOf(page), POLL).toEqual(['Quipu: New message']);
    await button(page, 'Main menu').click();
    await Promise.all([
      page.waitForEvent('load'),
      page.getByRole('menuitem', { name: 'Lock now' }).click(),
    ]);
    await expect(locked(page)).toBeVisible();
    await expect.poll(() => notificationsOf(page), POLL).toEqual([]);
    await bob.run('send', 'Alice', 'While locked');
  });

  await test.step('the lock is not a flag that can be cleared', async () => {
    await setLockFlag(page, false);
    await page.reload();
    await expect(page.getByRole('heading', { name: 'Quipu cannot start' })).toBeVisible();
    await setLockFlag(page, true);
    await page.reload();
  });

  await test.step('only the passphrase unlocks it, in any Unicode form', async () => {
    await unlock(page, 'something else');
    await expect(page.getByText('The passphrase is incorrect.')).toBeVisible();
    await checkScreen(page, 'lock-screen');
    await page.clock.install();
    await page.reload();
    await unlock(page, PASSPHRASE.normalize('NFD'));
    await alice.openChat(bob);
    await expect(message(page, 'While locked')).toBeVisible();
  });

  await test.step('activity and a short freeze keep it open, and inactivity locks it', async () => {
    await showSettings();
    await page.getByRole('radio', { name: '15 minutes' }).check();
    for (let i = 0; i < 2; i++) {
      await page.clock.fastForward('10:00');
      await page.keyboard.press('Shift');
    }
    await page.evaluate(() => document.dispatchEvent(new Event('freeze')));
    await page.evaluate(() => document.dispatchEvent(new Event('resume')));
    await expect(message(page, 'While locked')).toBeVisible();
    await page.clock.fastForward('15:00');
    await unlock(page, PASSPHRASE);
  });

  await test.step('changing it needs the old passphrase', async () => {
    await submit(page, 'Change passphrase', {
      'Current passphrase': 'no',
      ...twice('another one'),
    });
    await expect(page.getByText('The passphrase is incorrect.')).toBeVisible();
    await submit(page, 'Change passphrase', { 'Current passphrase': PASSPHRASE });
    await expect(page.getByRole('dialog')).toBeHidden();
  });

  await test.step('a tab that loses the engine forgets the key', async () => {
    const other = await alice.context.newPage();
    await other.goto('/');
    await Promise.all([page.waitForEvent('load'), button(other, 'Use here').click()]);
    await expect(locked(other)).toBeVisible();
    await other.close();
    await unlock(page, 'another one');
  });

  await test.step('it can be turned off', async () => {
    await submit(page, 'Turn off app lock', { 'Current passphrase': 'another one' });
    await expect(page.getByText('App lock is off')).toBeVisible();
    await page.reload();
    await expect(message(page, 'While locked')).toBeVisible();
  });

  await test.step('a forgotten passphrase leaves only deletion', async () => {
    await alice.engine.setAppLock({ current: '', passphrase: PASSPHRASE });
    await page.reload();
    await button(page, 'Forgot your passphrase?').click();
    await button(page, 'Delete data').click();
    await expect(button(page, 'Continue with phone number')).toBeVisible();
  });
});

test("the browser's saved session has no draft", async ({ newUser, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { persistent: true }),
    newTerminalUser('Bob'),
  ]);
  const [draft, control] = [`unsent${bob.id}`, `control${bob.id}`];
  await introduce(alice, bob);
  await alice.openChat(bob);
  await alice.page.getByRole('textbox', { name: 'Message', exact: true }).fill(draft);
  // An ordinary field shows when the browser has saved the state of the page.
  await alice.page.evaluate(() => {
    document.body.prepend(Object.assign(document.createElement('textarea'), { id: 'control' }));
  });
  await alice.page.locator('#control').fill(control);
  const { dir } = alice.server;
  const filesWith = (text: string) =>
    fs
      .readdirSync(dir)
      .map((name) => path.join(dir, name, 'Default/Sessions'))
      .filter(fs.existsSync)
      .flatMap((sessions) => fs.readdirSync(sessions).map((name) => path.join(sessions, name)))
      .filter((file) => fs.readFileSync(file, 'latin1').replaceAll('\0', '').includes(text));
  await expect.poll(() => filesWith(control), POLL).not.toEqual([]);
  expect(filesWith(draft)).toEqual([]);
});
