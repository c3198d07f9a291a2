// The back button, changes of the system under an open page, and what survives a change of chat.
import type { Locator, Page } from '@playwright/test';
import { appOf, checkScreen, expect, introduce, message, PHONE, PHOTOS, POLL } from './lib';
import { test, timeline } from './lib';
import { screenOf } from './lib/chats';

const input = (page: Page) => page.getByRole('textbox', { name: 'Message', exact: true });
const button = (scope: Page | Locator, name: string | RegExp) =>
  scope.getByRole('button', { name, exact: true });

test('the back button closes the topmost layer, and replays nothing', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { viewport: PHONE, hasTouch: true, isMobile: true }),
    newTerminalUser('Bob'),
  ]);
  const { page } = alice;
  const { row, list, details, dialog, sidebar } = screenOf(page);
  async function back(closes: Locator, remains: Locator) {
    await expect(closes).toBeVisible();
    await page.goBack();
    await expect(closes).toBeHidden();
    await expect(remains).toBeVisible();
  }
  await introduce(alice, bob);
  await bob.run('send', '--file', PHOTOS[0], 'Alice', 'Grace');

  await test.step('a menu, the viewer, two pages of details, and the chat', async () => {
    await row('Bob').tap();
    await button(page, 'Chat options').tap();
    await back(page.getByRole('menu'), timeline(page));
    await button(page.getByRole('main'), 'Bob').tap();
    await button(details, 'Media and files').tap();
    await page.reload();
    await button(details, /^Photo/).tap();
    await back(dialog, button(details, /^Photo/));
    await back(button(details, /^Photo/), button(details, 'Block'));
    await button(details, 'Block').tap();
    await back(dialog, details);
    await back(details, timeline(page));
    await back(timeline(page), list);
  });

  await test.step('a search outlasts the chat that it has opened', async () => {
    const results = page.getByRole('list', { name: 'Search results' });
    await sidebar.getByRole('searchbox').fill('Grace');
    await results.getByRole('button').tap();
    await back(timeline(page), results);
    await back(results, list);
  });

  await test.step('on the chat list, back leaves the app', async () => {
    for (let i = 0; i < 3; i++) {
      await row('Bob').tap();
      await button(page, 'Back').tap();
    }
    await expect.poll(() => page.evaluate('history.state.depth')).toBe(0);
    await page.goBack();
    await expect(page).toHaveURL('about:blank');
  });
});

test('an open page follows the time zone and the language', async ({ newUser }) => {
  // Playwright's own overrides could not be replaced.
  const { page, context, engine } = await newUser('Alice', { timezoneId: '' });
  const cdp = await context.newCDPSession(page);
  const group = await engine.groupCreate({ title: 'Zones', members: [] });
  const id = await engine.send({ conversation: group, text: 'When?' });
  await expect.poll(() => engine.pendingCount(), POLL).toBe(0);
  const { timeMs } = await engine.getMessage({ message: id });
  await screenOf(page).row('Zones').click();
  await input(page).fill('A draft');
  for (const timeZone of ['Asia/Kathmandu', 'America/Lima']) {
    await cdp.send('Emulation.setTimezoneOverride', { timezoneId: timeZone });
    const time = new Date(timeMs).toLocaleTimeString('en-GB', { timeZone, timeStyle: 'short' });
    const hour = Number(time.slice(0, 2)) % 12 || 12;
    await expect(message(page, 'When?').getByRole('time')).toContainText(hour + time.slice(2));
  }
  await page.evaluate(() => {
    Object.defineProperty(navigator, 'languages', { value: ['es-ES'] });
    dispatchEvent(new Event('languagechange'));
  });
  await expect(page.getByRole('textbox', { name: 'Mensaje', exact: true })).toHaveValue('A draft');
});

test('what the user was doing survives a look at another chat', async ({ newUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newUser('Bob')]);
  const { page } = alice;
  const { row, dialog, choose } = screenOf(page);
  await introduce(alice, bob);
  const group = await alice.engine.groupCreate({ title: 'Elsewhere', members: [] });
  async function lookAway() {
    await alice.openChat(group);
    await expect(timeline(page)).toContainText('You created the group');
    await expect(dialog).toBeHidden();
    await row('Bob').click();
  }
  await (
    await appOf(page)
  ).evaluate(
    ({ engine }, conversation) =>
      Promise.all(
        Array.from({ length: 80 }, (_, i) => engine.send({ conversation, text: `[${i}]` })),
      ),
    bob.id,
  );
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await row('Bob').click();

  await test.step('the scroll position and a reply, even if a message arrives', async () => {
    await message(page, '[79]').hover();
    await page.mouse.wheel(0, -1013);
    await expect(page.locator('.timeline-floating-day')).toBeVisible();
    await expect(page.locator('.timeline-floating-day')).toBeHidden();
    await message(page, '[42]').getByRole('time').click({ button: 'right' });
    await choose('Reply');
    const top = async () => (await message(page, '[42]').boundingBox())!.y;
    const before = await top();
    await alice.openChat(group);
    await bob.send(alice, 'Meanwhile');
    await expect(row('Bob')).toContainText('Meanwhile');
    await row('Bob').click();
    await expect.poll(top).toBeCloseTo(before, -0.5);
    await button(page, 'Cancel reply').click();
  });

  await test.step('an edit, and the end of the chat', async () => {
    await button(page, 'Go to the newest message').click();
    await expect(message(page, 'Meanwhile')).toBeInViewport();
    await input(page).press('ArrowUp');
    await expect(input(page)).toHaveValue('[79]');
    await lookAway();
    await expect(message(page, 'Meanwhile')).toBeInViewport();
    await expect(input(page)).toHaveValue('[79]');
    await button(page, 'Cancel editing').click();
  });

  await test.step('files that are about to be sent', async () => {
    await page.locator('.composer input[type=file]').setInputFiles(PHOTOS[0]);
    await dialog.getByRole('textbox').fill('A caption');
    await lookAway();
    await expect(dialog.getByRole('textbox')).toHaveValue('A caption');
    await expect(dialog.getByRole('img', { name: /grace/ })).toBeVisible();
    await button(dialog, 'Close').click();
  });

  await test.step('typing after a click on the timeline reaches the input', async () => {
    await message(page, 'Meanwhile').getByText('Meanwhile').click();
    await expect(input(page)).not.toBeFocused();
    await page.keyboard.type('Hi there');
    await expect(input(page)).toHaveValue('Hi there');
  });

  await test.step('a file that misses the chat does not replace the app', async () => {
    const handled = await row('Elsewhere').evaluate((target) => {
      const dataTransfer = new DataTransfer();
      dataTransfer.items.add(new File(['x'], 'x.txt'));
      const init = { bubbles: true, cancelable: true, dataTransfer };
      return ['dragover', 'drop'].map((type) => !target.dispatchEvent(new DragEvent(type, init)));
    });
    expect(handled).toEqual([true, true]);
  });
});

test('a message elsewhere makes a sound, and shows in the tab', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob, stranger] = await Promise.all([
    newUser('Alice'),
    newTerminalUser('Bob'),
    newTerminalUser('Carol'),
  ]);
  const { page } = alice;
  const { row } = screenOf(page);
  const icon = page.locator('link[rel=icon]');
  const sounds = await page.evaluateHandle(() => {
    const contexts: BaseAudioContext[] = [];
    const { start } = AudioBufferSourceNode.prototype;
    AudioBufferSourceNode.prototype.start = function () {
      contexts.push(this.context);
      start.call(this);
    };
    return contexts;
  });
  const states = () => sounds.evaluate((all) => all.map(({ state }) => state));
  async function receive(text: string) {
    await bob.run('send', 'Alice', text);
    await expect(row('Bob')).toContainText(text);
    await alice.engine.getStatus(); // The page's own calls have returned by then.
  }
  await introduce(alice, bob);
  await stranger.addContact(alice);

  await test.step('a request counts once, and is silent', async () => {
    for (const text of ['Hello', 'Hello?']) await stranger.run('send', 'Alice', text);
    const request = () => alice.engine.getConversation({ conversation: stranger.id });
    await expect.poll(async () => (await request()).unread, POLL).toBe(2);
    await expect(page).toHaveTitle('(1) Quipu');
    await expect(icon).toHaveAttribute('href', /^data:image\/svg.*%3E1%3C/);
    await alice.engine.markRead({ conversation: stranger.id });
    await expect(icon).toHaveAttribute('href', /icon\.svg$/);
  });

  await test.step('the open chat and a muted one are silent', async () => {
    await alice.openChat(bob);
    await receive('Open');
    await page.keyboard.press('Escape');
    await alice.engine.setMuted({ conversation: bob.id, untilMs: Date.now() + 3_600_000 });
    await receive('Muted');
    await alice.engine.setMuted({ conversation: bob.id, untilMs: 0 });
    expect(await states()).toEqual([]);
  });

  await test.step('another chat is audible, until the switch is off', async () => {
    await receive('Audible');
    await expect.poll(states).toEqual(['closed']);
    await button(page, 'Settings').click();
    await button(page, 'Notifications').click();
    await page.getByRole('switch', { name: /^Message sounds/ }).uncheck();
    await checkScreen(page, 'settings-sounds');
    for (let i = 0; i < 2; i++) await button(page, 'Back').click();
    await receive('Switched off');
    expect(await states()).toHaveLength(1);
  });
});
