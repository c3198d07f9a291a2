// Phone numbers, requests, and the state of chats and devices that an account's devices share.
import { checkScreen, expect, introduce, POLL, test, type Device } from './lib';
import { write } from './lib/chat';
import { screenOf } from './lib/chats';
import { notificationsOf } from './lib/push';

/** "+12025550123" as "+1 202 555 0123", and as "(202) 555-0123". */
const spaced = ({ number }: Device) => number.replace(/^(\+1)(...)(...)/, '$1 $2 $3 ');
const national = ({ number }: Device) => number.replace(/^\+1(...)(...)/, '($1) $2-');

async function link(primary: Device, device: Device): Promise<Device> {
  const code = await device.engine.linkRequest({ deviceName: 'Second' });
  await Promise.all([
    primary.engine.linkApprove({ code }),
    device.engine.linkAwait().then(() => device.engine.linkAccept()),
  ]);
  await device.page.reload();
  await device.waitUntilOnline();
  return device;
}

test('a number is enough to write, and shows who is writing', async ({ newUser, newDevice }) => {
  const [alice, bob, eve] = await Promise.all(['Alice', 'Bob', 'Alice'].map((n) => newUser(n)));
  const [alices, bobs] = [screenOf(alice.page), screenOf(bob.page)];
  const hide = (user: Device) => user.engine.setPrivacy({ setting: 'discovery', on: false });

  await test.step('a national number and Enter open the chat', async () => {
    await alices.sidebar.getByRole('button', { name: 'New chat' }).click();
    const field = alices.sidebar.getByRole('searchbox');
    await field.fill('(202) 555-0199');
    await field.press('Enter');
    await expect(alices.sidebar.getByRole('alert')).toContainText('Not on Quipu');
    await checkScreen(alice.page, 'contacts-not-found');
    await field.fill(national(bob));
    await field.press('Enter');
    await expect(alices.main.getByRole('heading', { name: spaced(bob) })).toBeVisible();
    await write(alice.page, 'Hello, Bob');
  });

  await test.step('a request shows a verified number, or that it has none', async () => {
    await hide(eve);
    await eve.send(bob, 'It is me');
    await bobs.sidebar.getByRole('button', { name: 'Message requests' }).click();
    await bobs.row('~Alice').filter({ hasText: 'It is me' }).click();
    await expect(bobs.main).toContainText('No verified phone number');
    await bobs
      .row('~Alice')
      .filter({ hasText: spaced(alice) })
      .click();
    await expect(bobs.list.getByLabel('Verified phone number')).toHaveCount(1);
    await expect(bobs.main.getByLabel('Message request')).toContainText(spaced(alice));
    await checkScreen(bob.page, 'contacts-request');
    await bobs.main.getByRole('button', { name: 'Accept' }).click();
    await write(bob.page, 'Hello, Alice');
    await expect(alices.row('~Bob')).toContainText('Hello, Alice');
  });

  await test.step('two contacts have one name, and differ in number and profile', async () => {
    await bob.engine.setContact({ account: eve.id, name: 'Sam' });
    await bobs.main.getByRole('button', { name: 'Chat info' }).click();
    await expect(bobs.details).toContainText(spaced(alice));
    await bobs.details.getByRole('button', { name: 'Rename' }).click();
    await bobs.dialog.getByLabel('Name').fill('Sam');
    await bobs.answer('Save');
    await expect(bobs.row('Sam')).toHaveCount(2);
    await checkScreen(bob.page, 'contacts-contact');
    const results = bob.page.getByRole('list', { name: 'Search results' }).locator('.chats-row');
    await bobs.sidebar.getByRole('searchbox').fill(national(alice));
    await expect(results).toHaveText([/Hello, Alice/]);
    await bobs.sidebar.getByRole('searchbox').fill('alic');
    await expect(results).toHaveCount(2);
  });

  await test.step('a new device verifies the number, and hiding it takes effect', async () => {
    const [bob2, alice2] = [
      await link(bob, await newDevice()),
      await link(alice, await newDevice()),
    ];
    const numberOn = async (d: Device) => (await d.engine.getPeer({ id: alice.id })).number;
    await expect.poll(() => numberOn(bob2), POLL).toBe(alice.number);
    await screenOf(bob2.page).sidebar.getByRole('button', { name: 'New chat' }).click();
    await expect(screenOf(bob2.page).sidebar).toContainText(spaced(alice));
    await checkScreen(bob2.page, 'contacts-contacts');
    await hide(alice);
    // The linked device claims the number until the setting has reached it.
    await expect.poll(() => alice2.send(bob, 'Hi').then(() => numberOn(bob2)), POLL).toBe('');
    await expect(bobs.details).not.toContainText(spaced(alice));
  });
});

test('a terminal writes to a national number, and shows the number of a request', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob, carol] = await Promise.all([
    newUser('Alice'),
    newTerminalUser('Bob'),
    newUser('Carol'),
  ]);
  await bob.run('send', national(alice), 'From the terminal');
  await expect
    .poll(async () => (await alice.engine.getPeer({ id: bob.id })).number, POLL)
    .toBe(bob.number);
  await carol.send(bob, 'Hello');
  await expect.poll(() => bob.run('chats', '--sync'), POLL).toContain(`~Carol (${carol.number})`);
  expect(await bob.run('accept', carol.number)).toContain('can now message you');
});

test('deleted chats, marks, mentions, reactions and notes reach all devices', async ({
  newUser,
  newDevice,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newUser('Bob')]);
  await introduce(alice, bob);
  const first = screenOf(alice.page);
  const act = async (chat: string, action: string) => {
    await first.row(chat).click({ button: 'right' });
    await first.choose(action);
  };

  await test.step('a contact is no row, and a note needs no second device', async () => {
    await expect(first.sidebar).toContainText('Your chats will appear here');
    await first.sidebar.getByRole('button', { name: 'New chat' }).click();
    await first.sidebar.getByRole('button', { name: 'Note to self' }).click();
    await write(alice.page, 'Buy milk');
    await expect(first.row('Note to self').getByLabel('Sent')).toBeVisible();
  });

  const alice2 = await link(alice, await newDevice());
  const second = screenOf(alice2.page);

  await test.step('notes travel in both directions', async () => {
    await second.row('Note to self').click();
    await write(alice2.page, 'And bread');
    await write(alice.page, 'And eggs');
    for (const { main } of [first, second]) await expect(main.getByRole('article')).toHaveCount(3);
    await first.main.getByText('And eggs').click({ button: 'right' });
    await first.choose('Delete');
    await first.answer('Delete on all my devices');
    await expect(second.main).not.toContainText('And eggs');
    await first.main.getByRole('button', { name: 'Chat info' }).click();
    await checkScreen(alice.page, 'contacts-notes');
    await first.details.getByRole('button', { name: 'Close' }).click();
  });

  await test.step('the list shows a mention, a reaction and a mark', async () => {
    const group = await bob.engine.groupCreate({ title: 'Trip', members: [alice.id] });
    await bob.send(group, 'Hello');
    await expect(first.row('Trip')).toContainText('Hello');
    await expect(first.row('Trip').getByLabel('You were mentioned')).toBeHidden();
    await bob.openChat(group);
    const composer = bob.page.getByRole('textbox', { name: 'Message', exact: true });
    await composer.pressSequentially('@Al');
    await bob.page.getByRole('option', { name: /Alice/ }).click();
    await composer.press('Enter');
    await expect(first.row('Trip').getByLabel('You were mentioned')).toBeVisible();

    await alice.send(bob, 'Lunch?');
    const last = async () => (await bob.engine.getConversation({ conversation: alice.id })).last;
    await expect.poll(last, POLL).toBeTruthy();
    await bob.engine.react({ message: (await last())!.id, emoji: '👍' });
    await expect(first.row('Bob')).toContainText(/Bob. reacted .👍. to “.Lunch\?.”/);
    await act('Bob', 'Mark as unread');
    await expect(second.row('Bob').getByLabel('Marked as unread')).toBeVisible();
    await checkScreen(alice.page, 'contacts-marks');
    await second.row('Bob').click();
    await expect(first.row('Bob').getByLabel('Marked as unread')).toBeHidden();
    await alice.engine.setUnread({ conversation: bob.id, on: true });
    await expect(second.row('Bob').getByLabel('Marked as unread')).toBeVisible();
    await second.main.getByRole('textbox').pressSequentially('At noon\n');
    await expect(first.row('Bob').getByLabel('Marked as unread')).toBeHidden();
    await act('Trip', 'Mark as read');
    await expect(second.row('Trip').getByLabel('You were mentioned')).toBeHidden();
    await second.row('Note to self').click();
  });

  await test.step('a deleted chat returns with its next message only', async () => {
    for (const chat of ['Trip', 'Bob']) {
      await act(chat, 'Delete chat');
      if (chat === 'Trip') await checkScreen(alice.page, 'contacts-delete');
      await first.answer('Delete chat');
      for (const { row } of [first, second]) await expect(row(chat)).toBeHidden();
    }
    await bob.send(alice, 'Are you there?');
    await second.row('Bob').click();
    await expect(second.main.getByRole('article')).toHaveText([/Are you there/]);
  });
});

test('devices have a name, a kind and dates on every device', async ({ newUser, newDevice }) => {
  const userAgent = 'Mozilla/5.0 (Linux; Android 14) Chrome/130.0.0.0 Mobile Safari/537.36';
  const alice = await newUser('Alice');
  const phone = await link(alice, await newDevice({ userAgent }));
  const [first, second] = [screenOf(alice.page), screenOf(phone.page)];
  for (const { sidebar } of [first, second]) {
    await sidebar.getByRole('button', { name: 'Settings' }).click();
    await sidebar.getByRole('button', { name: 'Linked devices' }).click();
  }
  const device = ({ sidebar }: typeof first, kind: string) =>
    sidebar.locator('.row').filter({ has: sidebar.page().getByLabel(kind, { exact: true }) });
  await expect(device(first, 'Phone')).toContainText(/Second.*Linked on .*Last active: Today/);
  await expect(device(second, 'Computer')).toContainText(/Chrome \(Linux\).*Primary/);

  await device(second, 'Phone').getByRole('button').click();
  await expect(phone.page.getByRole('menuitem')).toHaveText(['Rename']);
  await second.choose('Rename');
  await second.dialog.getByLabel('Name').fill('My phone');
  await second.answer('Save');
  await expect(device(first, 'Phone')).toContainText('My phone');
  await checkScreen(alice.page, 'contacts-devices');
});

test('a reaction to my message notifies until its chat is opened', async ({ newUser }) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { persistent: true, permissions: ['notifications'] }),
    newUser('Bob'),
  ]);
  await introduce(alice, bob);
  await alice.page.evaluate(() => (document.hasFocus = () => false));
  await alice.send(bob, 'Lunch?');
  const last = async () => (await bob.engine.getConversation({ conversation: alice.id })).last;
  await expect.poll(last, POLL).toBeTruthy();
  // Until the worker is registered, getRegistration() returns the app's own worker, or nothing.
  const activeScope = async () => {
    const worker = await navigator.serviceWorker.getRegistration('notifications/default/');
    return worker?.active ? worker.scope : '';
  };
  await expect.poll(() => alice.page.evaluate(activeScope), POLL).toContain('/notifications/');
  // Chromium forgets a notification that the app shows during one of these calls.
  await alice.page.evaluate(async () => {
    const worker = (await navigator.serviceWorker.getRegistration('notifications/default/'))!;
    const list = () => navigator.locks.request(worker.scope, () => worker.getNotifications());
    const repeat = () => void list().then((shown) => shown.length || repeat());
    repeat();
  });
  await bob.engine.react({ message: (await last())!.id, emoji: '👍' });
  const shown = () => notificationsOf(alice.page);
  await expect.poll(shown, POLL).toEqual([expect.stringMatching(/^Bob: .*reacted .*👍.*Lunch/)]);
  // This stands for a suspended tab, which never releases the lock.
  const worker = await alice.page.evaluateHandle(async () => {
    const worker = (await navigator.serviceWorker.getRegistration('notifications/default/'))!;
    await new Promise((held) =>
      navigator.locks.request(worker.scope, () => new Promise(() => held(null))),
    );
    return worker;
  });
  await screenOf(alice.page).row('Bob').click();
  const count = () => worker.evaluate(async (worker) => (await worker.getNotifications()).length);
  await expect.poll(count, POLL).toBe(0);
});
