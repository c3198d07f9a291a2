// Polls, locations, contact cards and view-once media, in the web app and in the terminal client.
import type { Page } from '@playwright/test';
import { execFileSync } from 'node:child_process';
import { checkScreen, expect, introduce, message, PHOTOS, POLL, test } from './lib';
import { screenOf } from './lib/chats';
import { storedFiles } from './lib/media';

const button = (page: Page, name: string | RegExp) =>
  page.getByRole('button', { name, exact: true });
const field = (page: Page, name: string) => page.getByRole('textbox', { name, exact: true });

async function compose(page: Page, kind: string) {
  await button(page, 'Send a poll, location or contact').click();
  await screenOf(page).choose(kind);
}

async function exportChat(page: Page) {
  const { main, choose, answer } = screenOf(page);
  await main.getByRole('button', { name: 'Chat options' }).click();
  await choose('Export chat');
  const [download] = await Promise.all([page.waitForEvent('download'), answer('Export')]);
  const read =
    'import sys, zipfile; sys.stdout.buffer.write(zipfile.ZipFile(sys.argv[1]).read("chat.txt"))';
  return execFileSync('python3', ['-c', read, await download.path()], { encoding: 'utf8' });
}

test('a group votes on a poll until its author closes it', async ({ newUser, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  const { dialog, answer } = screenOf(page);
  const poll = message(page, 'Which days?');
  const history = () => bob.run('history', '--sync');
  await introduce(alice, bob);
  const group = await alice.engine.groupCreate({ title: 'Trip', members: [bob.id] });
  await alice.openChat(group);
  await compose(page, 'Poll');
  await field(page, 'Question').fill('Which days?');
  await page.keyboard.type('\nFriday\nSaturday\nSunday'); // Enter moves on, and does not send.
  await dialog.getByRole('switch').check();
  await checkScreen(page, 'kinds-poll-form');
  await answer('Send');

  await poll.getByRole('checkbox', { name: 'Friday' }).check();
  await poll.getByRole('checkbox', { name: 'Sunday' }).check();
  await expect.poll(history, POLL).toContain('[1. Friday: Alice] [2. Saturday] [3. Sunday: Alice]');
  await bob.run('poll', 'vote', group, '2', '3');
  await expect(poll.locator('label')).toHaveText(['Friday1', 'Saturday1', 'Sunday2']);
  await checkScreen(page, 'kinds-poll');
  await button(page, 'Who voted').click();
  await expect(dialog.locator('section').nth(1)).toContainText('Bob');
  await checkScreen(page, 'kinds-poll-voters');
  await answer('Close');

  await button(page, 'Retract vote').click();
  await button(page, 'Close poll').click();
  await answer('Close poll');
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await bob.run('poll', 'vote', group, '1'); // Bob has not fetched the closing yet.
  await bob.run('send', group, 'Too late');
  await expect(message(page, 'Too late')).toBeVisible();
  await expect(poll.locator('label')).toHaveText(['Friday0', 'Saturday1', 'Sunday1']);
  await expect(poll.getByRole('checkbox', { name: 'Friday' })).toBeDisabled();
  expect(await history()).toContain(
    '[closed poll, multiple choice] Which days? [1. Friday] [2. Saturday: you] [3. Sunday: you]',
  );

  await bob.run('poll', 'create', 'Alice', 'Tea?', 'Yes', 'No');
  await alice.openChat(bob);
  await page.getByRole('radio', { name: 'Yes' }).check();
  await page.getByRole('radio', { name: 'No' }).check();
  await expect.poll(history, POLL).toContain('[1. Yes] [2. No: Alice]');
  await bob.run('poll', 'close', 'Alice');
  await expect(message(page, 'Tea?')).toContainText('Final result');
  expect(await exportChat(page)).toContain('Poll: Tea?\n    - Yes (0)\n    - No (1) Alice\n');
});

test('locations and contact cards are sent and opened', async ({ newUser, newTerminalUser }) => {
  const [alice, bob, carol] = await Promise.all([
    newUser('Alice', {
      permissions: ['geolocation'],
      geolocation: { latitude: 48.8583, longitude: 2.2944, accuracy: 12 },
    }),
    newTerminalUser('Bob'),
    newUser('Carol'),
  ]);
  const { page } = alice;
  const { answer, main } = screenOf(page);
  const history = () => bob.run('history', '--sync');
  await introduce(alice, bob);
  await alice.openChat(bob);
  await compose(page, 'Location');
  await button(page, 'Use my location').click();
  await expect(field(page, 'Coordinates')).toHaveValue('48.8583, 2.2944');
  await field(page, 'Label (optional)').fill('Tower');
  await checkScreen(page, 'kinds-location-form');
  await answer('Send');
  await expect.poll(history, POLL).toContain('[location geo:48.8583000,2.2944000;u=12] Tower');
  await bob.run('share', 'location', 'Alice', '-33.8568,151.2153,30', 'Opera');
  await expect(message(page, 'Opera').getByRole('link').first()).toHaveAttribute(
    'href',
    'geo:-33.8568,151.2153;u=30',
  );

  await compose(page, 'Contact card');
  await field(page, 'Name').fill('Dentist');
  await field(page, 'Phone number').fill('+1 202 555 0199');
  await checkScreen(page, 'kinds-card-form');
  await answer('Send');
  await expect.poll(history, POLL).toContain('[contact card +12025550199] Dentist');
  await bob.run('share', 'card', 'Alice', carol.number, 'Your bank');
  await expect(message(page, 'Your bank')).toBeVisible();
  await checkScreen(page, 'kinds-entries');
  expect(await exportChat(page)).toMatch(
    /Opera\n +geo:-33.8568000,151.2153000\n.*Dentist\n +\+12025550199\n/,
  );
  await message(page, 'Your bank').getByRole('button', { name: 'Message this number' }).click();
  await expect(main.getByRole('heading').first()).toContainText(carol.number.slice(-4));
  expect(await alice.engine.getPeer({ id: carol.id })).toMatchObject({
    number: carol.number,
    contactName: '',
    isContact: false,
  });
});

test('a view-once photo opens once on one device', async ({ newUser, newDevice }) => {
  const [alice, bob, laptop] = await Promise.all([newUser('Alice'), newUser('Bob'), newDevice()]);
  await introduce(alice, bob);
  await laptop.linkTo(bob);
  await Promise.all([alice.openChat(bob), bob.openChat(alice), laptop.openChat(alice)]);
  await alice.page.locator('input[type=file]').setInputFiles(PHOTOS[0]);
  await alice.page.getByRole('switch', { name: 'View once' }).check();
  await checkScreen(alice.page, 'kinds-once-form');
  await screenOf(alice.page).answer('Send');
  await expect(message(alice.page, 'View-once photo')).toContainText('Not opened yet');
  for (const { page } of [bob, laptop])
    await expect.poll(() => storedFiles(page), POLL).toHaveLength(1);
  await expect.poll(() => storedFiles(alice.page), POLL).toHaveLength(0);
  await checkScreen(bob.page, 'kinds-once');

  const [{ id }] = (await bob.engine.getMessages({ conversation: alice.id })).items.slice(-1);
  await message(bob.page, 'View-once photo').getByRole('button', { name: /Open$/ }).click();
  await expect(
    bob.page.getByRole('dialog').getByRole('img', { name: 'View-once photo' }),
  ).toHaveJSProperty('naturalWidth', 512);
  await checkScreen(bob.page, 'kinds-once-viewer');
  await bob.page.reload();
  await bob.waitUntilOnline();
  await bob.openChat(alice);
  await expect(bob.engine.openOnce({ message: id })).rejects.toThrow('opened already');
  for (const { page } of [alice, bob, laptop]) {
    await expect(message(page, 'View-once message')).toContainText('Opened');
    await expect.poll(() => storedFiles(page), POLL).toHaveLength(0);
  }
});

test('view-once voice notes and photos reach the terminal and back', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { permissions: ['microphone'] }),
    newTerminalUser('Bob'),
  ]);
  const { page } = alice;
  await introduce(alice, bob);
  await alice.openChat(bob);
  await button(page, 'Record a voice message').click();
  await button(page, 'View once').click();
  await expect(page.getByRole('timer')).not.toHaveText('0:00');
  await checkScreen(page, 'kinds-once-recorder');
  await button(page, 'Send the voice message').click();
  await expect.poll(() => bob.run('history', '--sync'), POLL).toContain('[view-once audio');
  expect(await bob.json('get')).toEqual([]);
  expect((await bob.run('open', 'Alice')).length).toBeGreaterThan(100);
  await expect(bob.run('open', 'Alice')).rejects.toThrow('no such unopened');
  await expect(message(page, 'View-once message')).toContainText('Opened');

  await bob.run('send', '--once', '--file', PHOTOS[0], 'Alice');
  await message(page, 'View-once photo').getByRole('button', { name: /Open$/ }).click();
  await expect(
    page.getByRole('dialog').getByRole('img', { name: 'View-once photo' }),
  ).toBeVisible();
  await expect.poll(() => bob.run('history', '--sync'), POLL).toContain('opened by Alice');
});
