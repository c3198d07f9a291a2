// The chat list, contacts, message requests, search and the details of a contact.
import { appOf, checkScreen, expect, introduce, PHONE, test, type Device } from './lib';
import { MARKUP, REVERSED, screenOf } from './lib/chats';

/** Uses up the account's daily lookups, 200 copies of the ristretto255 generator at a time. */
async function exhaustDiscovery(user: Device) {
  const generator = '4vKuCmq8TnGohKlhxQBRX1jjC2qlgt2NtqZZReCNLXY';
  const headers = { authorization: `Bearer ${await user.engine.accessToken()}` };
  for (let size = 200; size > 1;) {
    const data = { elements: Array(size).fill(generator) };
    const response = await user.context.request.post('/v1/discovery/evaluate', { headers, data });
    expect([200, 429]).toContain(response.status());
    if (!response.ok()) size >>= 1;
  }
}

test('contacts, message requests and safety numbers', async ({ newUser, newDevice, server }) => {
  const [alice, bob, mallory] = await Promise.all(
    ['Alice', 'Bob', MARKUP].map((name) => newUser(name)),
  );
  const { page } = alice;
  const { dialog, sidebar, details, main, row, answer, expectInert } = screenOf(page);
  const find = async (text: string) => {
    await dialog.getByLabel('Phone numbers').fill(text);
    await answer('Find');
  };

  await test.step('discovery explains each number of a list', async () => {
    await expect(sidebar).toContainText('Your chats will appear here');
    await checkScreen(page, 'chats-empty');
    await sidebar.getByRole('button', { name: 'Start a chat' }).click();
    await expect(sidebar).toContainText('No contacts yet');
    await checkScreen(page, 'chats-new');
    await sidebar.getByRole('button', { name: 'Find by phone number' }).click();
    await find(`${alice.number}\n+1 202 555 0199; ${REVERSED}\n555012\nBobby, ${bob.number}`);
    await expect(dialog.getByRole('listitem')).toHaveText([
      /This is your own number/,
      /Bobby.*Uses Quipu/,
      /Not on Quipu/,
      /Not a phone number/,
    ]);
    expect(await dialog.getByRole('list').textContent()).not.toContain('\u202e');
    await checkScreen(page, 'chats-find');
    await answer('Close');
  });

  await test.step('a number in the search field opens its chat', async () => {
    await sidebar.getByRole('searchbox').fill(bob.number);
    await sidebar.getByRole('button', { name: 'Message' }).click();
    await main.getByRole('button', { name: 'Chat info' }).click();
    await details.getByRole('button', { name: 'Add', exact: true }).click();
    await dialog.getByLabel('Name').fill('Bobby');
    await answer('Save');
    await details.getByRole('button', { name: 'Close' }).click();
    await expect(row('Bobby')).toHaveAttribute('aria-current', 'true');
    await alice.send(bob, 'Hi, this is Alice');
  });

  await test.step('the recipient accepts the request', async () => {
    const other = screenOf(bob.page);
    await other.sidebar.getByRole('button', { name: 'Message requests' }).click();
    await other.row('~Alice').click();
    await expect(other.main).toContainText('is not in your contacts');
    await checkScreen(bob.page, 'chats-request');
    await other.main.getByRole('button', { name: 'Accept' }).click();
    await expect(other.main.getByRole('textbox')).toBeVisible();
    await bob.send(alice, 'Hello Alice');
  });

  await test.step("a stranger's name is inert", async () => {
    await mallory.send(alice, REVERSED);
    await sidebar.getByRole('button', { name: 'Message requests' }).click();
    await row(`~${MARKUP}`).click();
    await expect(page).toHaveTitle('Quipu');
    await expect(main).toContainText('is not in your contacts');
    await page.keyboard.press('Control+i');
    await expect(details).toContainText('This person chose this name');
    await expectInert();
    await details.getByRole('button', { name: 'Close' }).click();
  });

  await test.step('a request is blocked, unblocked and deleted', async () => {
    await main.getByRole('button', { name: 'Block' }).click();
    await expectInert();
    await answer('Block');
    await expect(sidebar).toContainText('No requests');
    await checkScreen(page, 'chats-blocked');
    await main.getByRole('button', { name: 'Unblock' }).click();
    await expect(row(MARKUP)).toBeVisible();
    await main.getByRole('button', { name: 'Delete', exact: true }).click();
    await answer('Delete');
    await expect(sidebar).toContainText('No requests');
    expect((await alice.engine.getMessages({ conversation: mallory.id })).items).toEqual([]);
    await sidebar.getByRole('button', { name: 'Back' }).click();
  });

  await test.step('the details rename, mute, set the timer and block', async () => {
    await row('Bobby').click();
    await main.getByRole('button', { name: 'Chat info' }).click();
    await expect(details).toContainText(/Profile name: .Bob./);
    await details.getByRole('button', { name: 'Rename' }).click();
    await dialog.getByLabel('Name').fill(REVERSED);
    await answer('Save');
    await expect(row(MARKUP)).toBeVisible();
    await expectInert();
    await details.getByRole('button', { name: 'Rename' }).click();
    await dialog.getByLabel('Name').fill('Bob Stone');
    await answer('Save');
    await details.getByRole('button', { name: 'Mute' }).click();
    await answer('Mute');
    await expect(details).toContainText('Muted until');
    await details.getByRole('button', { name: 'Unmute' }).click();
    await expect(details).not.toContainText('Muted until');
    await details.getByRole('button', { name: 'Disappearing messages' }).click();
    await dialog.getByLabel('1 week').check();
    await checkScreen(page, 'details-timer');
    await answer('Save');
    await expect(details.getByRole('button', { name: 'Disappearing' })).toContainText('1 week');
    await checkScreen(page, 'details-contact');
    await details.getByRole('button', { name: 'Block' }).click();
    await answer('Block');
    await expect(row('Bob Stone').getByLabel('Blocked')).toBeVisible();
    await details.getByRole('button', { name: 'Unblock' }).click();
    await expect(row('Bob Stone').getByLabel('Blocked')).toBeHidden();
  });

  await test.step("only the contact's own code verifies the safety number", async () => {
    const scan = async (code: string) => {
      await answer('Scan code');
      await dialog.getByRole('textbox').fill(code);
      await answer('Next');
    };
    const theirs = await bob.engine.getSafetyNumber({ account: alice.id });
    await details.getByRole('button', { name: 'Safety number Not verified' }).click();
    await expect(dialog).toContainText(theirs.digits.match(/\d{5}/g)!.join(' '));
    await checkScreen(page, 'details-safety');
    await scan((await mallory.engine.getSafetyNumber({ account: alice.id })).code);
    await expect(dialog.getByRole('alert')).toBeVisible();
    await expect(dialog.getByRole('status')).toContainText('Not verified');
    await scan(theirs.code);
    await expect(dialog.getByRole('status')).toContainText('You confirmed');
    await answer('Done');
  });

  await test.step('a new identity key must be verified again', async () => {
    await (await newDevice()).register('Bob', bob.number);
    await details.getByRole('button', { name: 'Safety number' }).click();
    await expect(dialog.getByRole('status')).toContainText('You cannot send messages until');
    await checkScreen(page, 'details-safety-changed');
    await expect(page.getByText('Security notice')).toBeVisible();
    await answer('Mark as verified');
    await answer('Done');
    await expect(page.getByText('Security notice')).toBeHidden();
    await expect(details.getByRole('button', { name: 'Safety number Verified' })).toBeVisible();
    await expect(main.getByRole('textbox')).toBeVisible();
  });

  await test.step('removing a contact keeps the chat', async () => {
    await details.getByRole('button', { name: 'Remove from contacts' }).click();
    await answer('Remove from contacts');
    await expect(details).toContainText('Not in your contacts');
    await expect(main.getByRole('log')).toContainText('Hello Alice');
  });

  await test.step('discovery reports the rate limit and an outage', async () => {
    await exhaustDiscovery(alice);
    await sidebar.getByRole('button', { name: 'New chat' }).click();
    await sidebar.getByRole('button', { name: 'Find by phone number' }).click();
    await find(Array.from({ length: 20 }, (_, i) => `+1202555${2000 + i}`).join(', '));
    await expect(dialog.getByRole('alert')).toContainText('Too many');
    await server.stop();
    await find(mallory.number);
    await expect(dialog.getByRole('alert')).toContainText(/offline|connection/);
    await checkScreen(page, 'chats-find-offline');
  });
});

test('the chat list, by mouse, touch and keyboard', async ({ newUser }) => {
  const [alice, bob, carol] = await Promise.all([
    newUser('Alice'),
    newUser('Bob'),
    newUser('Carol', { viewport: PHONE, hasTouch: true }),
  ]);
  await introduce(alice, bob, carol);
  const { page } = alice;
  const { keyboard } = page;
  const { dialog, list, sidebar, details, main, row, answer, choose } = screenOf(page);
  const rows = list.getByRole('listitem');
  const results = page.getByRole('list', { name: 'Search results' });
  const search = sidebar.getByRole('searchbox');
  const composer = main.getByRole('textbox');
  const act = async (chat: string, action: string) => {
    await row(chat).click({ button: 'right' });
    await choose(action);
  };

  await test.step('rows show previews and unread counts, newest first', async () => {
    await page.evaluate(() => {
      navigator.setAppBadge = async (count) => void Object.assign(window, { badge: count });
    });
    await alice.engine.groupCreate({ title: 'Hiking club', members: [bob.id, carol.id] });
    await bob.send(alice, 'Is the café (the old one) open?');
    await bob.send(alice, 'Lunch tomorrow?');
    await expect(row('Bob')).toHaveAccessibleName(/Lunch tomorrow\?.*2 unread messages/);
    await carol.send(alice, 'I found the map');
    await expect(rows).toHaveText([/Carol/, /Bob/, /Hiking club/]);
    await expect(page).toHaveTitle('(3) Quipu');
    expect(await page.evaluate('window.badge')).toBe(3);
    await bob.engine.typing({ conversation: alice.id });
    await expect(row('Bob')).toContainText('typing…');
  });

  await test.step('plurals and times follow the language', async () => {
    const app = await appOf(page);
    await app.evaluate(({ usePreferences }) => usePreferences.setState({ language: 'ar' }));
    // The dual form of "2 unread messages", and a time with the Arabic AM or PM.
    await expect(sidebar).toContainText('رسالتان غير مقروءتين');
    await expect(sidebar).toContainText(/\p{Nd}:\p{Nd}{2}\s[صم]/u);
    await app.evaluate(({ usePreferences }) => usePreferences.setState({ language: '' }));
  });

  await test.step('filters', async () => {
    await sidebar.getByRole('button', { name: 'Unread', exact: true }).click();
    await expect(rows).toHaveText([/Carol/, /Bob/]);
    await sidebar.getByRole('button', { name: 'Groups' }).click();
    await expect(rows).toHaveText([/Hiking club/]);
    await sidebar.getByRole('button', { name: 'All', exact: true }).click();
  });

  await test.step('pin, mute and archive', async () => {
    await row('Hiking club').hover();
    await rows.last().getByRole('button', { name: 'Chat actions' }).click();
    await choose('Pin');
    await expect(rows).toHaveText([/Hiking club/, /Carol/, /Bob/]);
    await act('Carol', 'Mute');
    await dialog.getByLabel('Always').check();
    await answer('Mute');
    await expect(row('Carol').getByLabel('Muted')).toBeVisible();
    await expect(page).toHaveTitle('(2) Quipu');
    await row('Hiking club').click();
    await composer.fill('Shall we leave at eight?');
    await keyboard.press('Escape');
    await expect(row('Hiking club')).toContainText('Draft:');
    await row('Bob').click({ button: 'right' });
    await checkScreen(page, 'chats-list');
    await choose('Archive');
    await expect(page).toHaveTitle('Quipu');
    await page.reload();
    await expect(rows).toHaveText([/Hiking club/, /Carol/]);
    await sidebar.getByRole('button', { name: 'Archived' }).click();
    await checkScreen(page, 'chats-archive');
    await act('Bob', 'Unarchive');
    await expect(sidebar).toContainText('No archived chats');
    await keyboard.press('Escape');
    await act('Bob', 'Mark as read');
    await expect(row('Bob')).not.toHaveAccessibleName(/unread/);
  });

  await test.step('a long press opens the menu and not the chat', async () => {
    const phone = screenOf(carol.page);
    await expect(phone.row('Bob')).toHaveCount(0);
    const { x, y } = (await phone.row('Alice').boundingBox())!;
    const input = await carol.context.newCDPSession(carol.page);
    const touchPoints = [{ x: x + 30, y: y + 30 }];
    await input.send('Input.dispatchTouchEvent', { type: 'touchStart', touchPoints });
    await expect(carol.page.getByRole('menu')).toBeVisible();
    await input.send('Input.dispatchTouchEvent', { type: 'touchEnd', touchPoints: [] });
    await carol.page.getByRole('menuitem', { name: 'Clear chat' }).tap();
    await phone.answer('Clear chat');
    await expect(phone.row('Alice')).toContainText('No messages yet');
  });

  await test.step('search highlights, pages and jumps', async () => {
    await (
      await appOf(page)
    ).evaluate(async ({ engine }, conversation) => {
      for (let i = 1; i <= 45; i++) await engine.send({ conversation, text: `Carrots, box ${i}.` });
    }, bob.id);
    await search.fill('car');
    await expect(results.getByRole('listitem').first()).toContainText('Carol');
    await expect(results.locator('mark').nth(1)).toHaveText('Car');
    await checkScreen(page, 'chats-search');
    await keyboard.press('ArrowDown');
    await keyboard.press('End');
    await expect(results.getByRole('listitem').last()).toHaveAttribute('aria-setsize', '46');
    await search.fill('no such text');
    await expect(sidebar).toContainText('No results');
    await checkScreen(page, 'chats-search-empty');
    await search.fill('CAFÉ (');
    await expect(results.locator('mark')).toHaveText(['café', '(']);
    await results.getByRole('button').click();
    await expect(main.getByRole('log').getByText('the old one')).toBeInViewport();
    await search.press('Escape');
    await expect(search).toHaveValue('');
  });

  await test.step('the keyboard reaches everything', async () => {
    await keyboard.press('Escape');
    await keyboard.press('Control+k');
    await keyboard.type('carol');
    await keyboard.press('ArrowDown');
    await keyboard.press('Enter');
    await expect(composer).toBeFocused();
    await keyboard.press('Control+k');
    await keyboard.press('Escape');
    await keyboard.press('Alt+ArrowUp');
    await expect(row('Bob')).toHaveAttribute('aria-current', 'true');
    await expect(composer).toBeFocused();

    await keyboard.press('Control+Shift+F');
    await keyboard.type('box 13.');
    await expect(details.locator('mark')).toHaveText(['box', '13.']);
    await keyboard.press('ArrowDown');
    await keyboard.press('Enter');
    await expect(main.getByRole('log').getByText('box 13.')).toBeInViewport();
    await checkScreen(page, 'details-search');
    await keyboard.press('Escape');
    await expect(composer).toBeFocused();
    await keyboard.press('Escape');
    await expect(row('Bob')).toBeFocused();

    await keyboard.press('ArrowDown');
    await expect(row('Carol')).toBeFocused();
    await keyboard.press('Shift+F10');
    await expect(page.getByRole('menu')).toBeVisible();
    await keyboard.press('a');
    await expect(page.getByRole('menuitem', { name: 'Archive' })).toBeFocused();
    await keyboard.press('Enter');
    await expect(row('Bob')).toBeFocused();

    await keyboard.press('Control+/');
    await expect(dialog).toContainText('Previous chat');
    await checkScreen(page, 'chats-shortcuts');
    await keyboard.press('Escape');
    await keyboard.press('Control+Alt+n');
    await expect(sidebar.getByRole('searchbox', { name: 'Name, number' })).toBeFocused();
    await keyboard.press('ArrowDown');
    await keyboard.press('Enter');
    await expect(composer).toBeFocused();
    await expect(row('Bob')).toHaveAttribute('aria-current', 'true');
  });

  await test.step('of 500 chats, only the visible ones are rendered', async () => {
    await (
      await appOf(page)
    ).evaluate(({ engine }) =>
      Promise.all(
        Array.from({ length: 500 }, async (_, i) => {
          await engine.setContact({ account: `${1e15 + i}`, name: `Contact ${100 + i}` });
          await engine.setPinned({ conversation: `${1e15 + i}`, on: true });
        }),
      ),
    );
    await alice.engine.setPinned({ conversation: bob.id, on: true });
    await expect(rows.first()).toHaveAttribute('aria-setsize', '502');
    await expect(row('Bob').getByLabel('Pinned')).toBeVisible();
    await row('Bob').press('End');
    await expect(row('Contact 599')).toBeFocused();
    await expect(row('Contact 599')).toBeInViewport();
    expect(await rows.count()).toBeLessThan(40);
    await keyboard.press('Home');
    await expect(row('Bob')).toBeFocused();
    await act('Hiking club', 'Unpin');
    await expect(rows.nth(1)).toContainText('Contact 100');
  });

  await test.step('a setting makes Enter start a new line', async () => {
    await row('Bob').click();
    await sidebar.getByRole('button', { name: 'Settings' }).click();
    await sidebar.getByRole('button', { name: 'Appearance' }).click();
    await sidebar.getByRole('switch', { name: 'Enter sends' }).uncheck();
    await composer.pressSequentially('one\ntwo');
    await expect(composer).toHaveValue('one\ntwo');
    await composer.press('Control+Enter');
    await expect(main.getByRole('article').last()).toContainText('one\ntwo');
  });
});

test('a slow chat list leaves the engine most of its time', async ({ newUser }) => {
  const READ_MS = 400;
  const { engine, id, page } = await newUser('Alice');
  await engine.send({ conversation: id, text: 'Note' });
  const starts = await page.evaluateHandle((delay) => {
    const starts: number[] = [];
    const post: (request: unknown) => void = Worker.prototype.postMessage;
    Worker.prototype.postMessage = function (request) {
      if (request.method !== 'getConversations') return post.call(this, request);
      starts.push(performance.now());
      setTimeout(() => post.call(this, request), delay);
    };
    return starts;
  }, READ_MS);
  // Each change of a setting makes the app read the whole list.
  for (let on = true; (await starts.jsonValue()).length < 2; on = !on)
    await engine.setPinned({ conversation: id, on });
  const [first, second] = await starts.jsonValue();
  expect(second - first).toBeGreaterThan(4 * READ_MS);
});
