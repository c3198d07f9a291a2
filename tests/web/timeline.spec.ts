// The conversation view and the composer.
import type { Locator, Page } from '@playwright/test';
import { appOf, checkScreen, expect, introduce, PHONE, test, type Device } from './lib';
import { message, timeline as log, write } from './lib';
import { screenOf } from './lib/chats';

const input = (page: Page) => page.getByRole('textbox', { name: 'Message', exact: true });
const button = (scope: Page | Locator, name: string) =>
  scope.getByRole('button', { name, exact: true });
const header = (page: Page) => page.getByRole('main').locator('header');

async function choose(target: Locator, action: string) {
  await target.getByRole('time').click({ button: 'right' });
  await target.page().getByRole('menuitem', { name: action, exact: true }).click();
}

/** Queues many messages in one round trip, and returns their IDs. */
async function sendAll(from: Device, to: { id: string }, texts: string[]): Promise<number[]> {
  return (await appOf(from.page)).evaluate(
    ({ engine }, { conversation, texts }) =>
      Promise.all(texts.map((text) => engine.send({ conversation, text }))),
    { conversation: to.id, texts },
  );
}

const unreadOf = async (user: Device, peer: { id: string }) =>
  (await user.engine.getConversation({ conversation: peer.id })).unread;

test('two people write, reply, react, edit, forward and delete', async ({ newUser }) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { permissions: ['clipboard-read', 'clipboard-write'] }),
    newUser('Bob', { viewport: PHONE, hasTouch: true, isMobile: true }),
  ]);
  await introduce(alice, bob);
  const [a, b] = [alice.page, bob.page];
  const question = 'Are we still on for the hike on Saturday?';

  await test.step('ticks go from delivered to read', async () => {
    await alice.openChat(bob);
    await expect(log(a)).toContainText('end-to-end encrypted');
    await expect(input(a)).toBeFocused();
    await checkScreen(a, 'timeline-empty');
    await write(a, question);
    await expect(input(a)).toHaveValue('');
    await expect(message(a, question).getByRole('img', { name: 'Delivered' })).toBeVisible();
    // The receipt can precede the page's update, and a message to an open chat gets no marker.
    await expect(screenOf(b).row('Alice')).toContainText(question);
    await bob.openChat(alice);
    await expect(log(b).getByText('1 unread message')).toBeVisible();
    await expect(log(b).getByText('Today')).toBeVisible();
    await expect(message(a, question).getByRole('img', { name: 'Read' })).toBeVisible();
    await expect(header(a)).toContainText('online');
  });

  await test.step('a phone replies by long press, and its Enter key adds a line', async () => {
    const { x, y } = (await message(b, question).getByText(question).boundingBox())!;
    const touch = await bob.context.newCDPSession(b);
    const touchPoints = [{ x: x + 20, y: y + 10 }];
    await touch.send('Input.dispatchTouchEvent', { type: 'touchStart', touchPoints });
    await expect(b.getByRole('menu')).toBeVisible();
    await touch.send('Input.dispatchTouchEvent', { type: 'touchEnd', touchPoints: [] });
    await b.getByRole('menuitem', { name: 'Reply' }).tap();
    await expect(input(b)).toBeFocused();
    await b.keyboard.type('Yes!\nAt nine');
    await expect(input(b)).toHaveValue('Yes!\nAt nine');
    await expect(header(a)).toContainText('typing…');
    await checkScreen(b, 'timeline-reply');
    await button(b, 'Send').tap();
    await expect(message(a, 'At nine').getByRole('button', { name: question })).toBeVisible();
    await expect(a.getByText(/New message from .?Bob.?: Yes! At nine/)).toBeAttached();
    await expect(header(a)).not.toContainText('typing…');
  });

  await test.step('Enter does not send during IME composition', async () => {
    const ime = await alice.context.newCDPSession(a);
    await input(a).focus();
    await ime.send('Input.imeSetComposition', { text: 'ni', selectionStart: 2, selectionEnd: 2 });
    await ime.send('Input.dispatchKeyEvent', { type: 'rawKeyDown', key: 'Enter' });
    await ime.send('Input.insertText', { text: '你好' });
    await input(a).dispatchEvent('keydown', { key: 'Enter', keyCode: 229 }); // as Safari does
    await expect(input(a)).toHaveValue('你好');
    await a.keyboard.press('Shift+Enter');
    await a.keyboard.type('*Bring* _warm_ ~shoes~ `boots`');
    await a.keyboard.press('Enter');
    const formatted = message(b, '你好');
    await expect(formatted.getByRole('strong')).toHaveText('Bring');
    await expect(formatted.getByRole('emphasis')).toHaveText('warm');
    await expect(formatted.locator('s')).toHaveText('shoes');
    await expect(formatted.getByRole('code')).toHaveText('boots');
  });

  await test.step('Up edits the last message, and Escape cancels', async () => {
    await write(a, 'Meet at the nort gate');
    await expect(message(b, 'nort gate')).toBeVisible();
    for (const key of ['Escape', 'Enter']) {
      await a.keyboard.press('ArrowUp');
      await expect(input(a)).toHaveValue('Meet at the nort gate');
      await input(a).fill('Meet at the north gate');
      await a.keyboard.press(key);
      await expect(input(a)).toHaveValue('');
    }
    await expect(message(b, 'north gate')).toContainText('edited');
  });

  await test.step('the keyboard reaches a message and reacts to it', async () => {
    await log(a).focus();
    for (const text of ['north gate', '你好', 'At nine']) {
      await a.keyboard.press('ArrowUp');
      await expect(message(a, text)).toBeFocused();
    }
    await a.keyboard.press('Enter');
    await expect(a.getByRole('menuitemcheckbox', { name: '👍' })).toBeFocused();
    await checkScreen(a, 'timeline-menu');
    await a.keyboard.press('ArrowRight');
    await a.keyboard.press('Enter');
    await expect(message(a, 'At nine')).toBeFocused();
    await button(b, 'Reactions: ❤️ 1').tap();
    await expect(b.getByRole('dialog')).toContainText('Alice');
    await checkScreen(b, 'timeline-reactions');
    await button(b.getByRole('dialog'), 'Close').tap();
  });

  await test.step('the emoji picker reacts and writes', async () => {
    await message(a, 'At nine').hover();
    await button(message(a, 'At nine'), 'React').click();
    await a.getByRole('menuitem', { name: 'More emoji' }).click();
    await a.getByRole('searchbox', { name: 'Search emoji' }).fill('party popper');
    await a.getByRole('gridcell', { name: 'Party popper' }).click();
    await expect(button(b, 'Reactions: 🎉 1')).toBeVisible();
    await button(a, 'Emoji').click();
    await expect(a.getByRole('gridcell').first()).toBeVisible();
    await checkScreen(a, 'timeline-emoji');
    await a.getByRole('searchbox', { name: 'Search emoji' }).fill('hiking boot');
    await a.getByRole('gridcell', { name: 'Hiking boot' }).click();
    await expect(input(a)).toBeFocused();
    await a.keyboard.press('Enter');
    await expect(message(b, '🥾').getByText('🥾')).toHaveCSS('font-size', '44px');
  });

  await test.step('copy, forward and delete', async () => {
    await choose(message(a, 'north gate'), 'Copy');
    await expect
      .poll(() => a.evaluate(() => navigator.clipboard.readText()))
      .toBe('Meet at the north gate');
    await choose(message(a, 'north gate'), 'Forward');
    await a.getByRole('dialog').getByRole('checkbox', { name: 'Bob' }).check();
    await button(a.getByRole('dialog'), 'Forward').click();
    await expect(message(b, 'Forwarded')).toContainText('north gate');
    await checkScreen(a, 'timeline-chat');

    await choose(message(a, question).first(), 'Delete');
    await checkScreen(a, 'timeline-delete');
    await button(a, 'Delete for everyone').click();
    await expect(message(b, 'This message was deleted')).toBeVisible();
    await expect(log(b)).not.toContainText(question); // not even in the reply
    await choose(message(a, '你好'), 'Delete');
    await button(a, 'Delete for me').click();
    await expect(message(a, '你好')).toHaveCount(0);
    await expect(message(b, '你好')).toBeVisible();
  });

  await test.step('pasted and dropped files take the draft as their caption', async () => {
    for (const event of ['paste', 'drop']) {
      await input(a).fill(`A ${event}`);
      await input(a).evaluate((field, name) => {
        const data = new DataTransfer();
        data.items.add(new File(['route'], `${name}.txt`));
        const init = { bubbles: true, cancelable: true, clipboardData: data, dataTransfer: data };
        field.dispatchEvent(new (name === 'paste' ? ClipboardEvent : DragEvent)(name, init));
      }, event);
      await button(a.getByRole('dialog'), 'Send').click();
      await expect(message(b, `A ${event}`)).toContainText(`${event}.txt`);
      await expect(input(a)).toHaveValue('');
    }
  });

  await test.step('text survives a reload, the length limit and a failure', async () => {
    await input(a).fill('Unfinished thought');
    await expect
      .poll(async () => JSON.stringify(await alice.engine.getValues({ prefix: 'draft/' })))
      .toContain('Unfinished thought');
    await a.reload();
    await expect(input(a)).toHaveValue('Unfinished thought');

    await write(a, 'é'.repeat(16_400));
    await expect(a.getByRole('alert')).toContainText('too long');
    await expect(button(a, 'Send')).toBeDisabled();
    await input(a).fill('');

    const obsolete = await alice.send(bob, 'Obsolete');
    await expect(message(a, 'Obsolete').getByRole('img', { name: 'Read' })).toBeVisible();
    await choose(message(a, 'Obsolete'), 'Edit');
    await expect(input(a)).toHaveValue('Obsolete');
    await alice.engine.deleteLocally({ message: obsolete });
    await write(a, 'Worth keeping');
    await expect(a.getByRole('alert')).toBeVisible();
    await expect(input(a)).toHaveValue('Worth keeping');
    await button(a, 'Cancel editing').click();
  });

  await test.step('messages disappear', async () => {
    await alice.engine.setTimer({ account: bob.id, seconds: 3 });
    await expect(message(b, /Alice.? set messages to disappear after 3 seconds/)).toBeVisible();
    await expect(header(b).getByRole('img', { name: /disappear after/ })).toBeVisible();
    await b.goBack(); // The timer starts when Bob reads the message.
    await write(a, 'Secret');
    await expect.poll(() => unreadOf(bob, alice)).toBe(1);
    await bob.openChat(alice);
    await expect(message(b, 'Secret').getByRole('img', { name: 'Disappearing' })).toBeVisible();
    for (const page of [a, b]) await expect(message(page, 'Secret')).toHaveCount(0);
    await expect(message(b, 'Obsolete')).toBeInViewport();
  });
});

test('groups, hostile text and warnings', async ({ newUser, newDevice, newTerminalUser }) => {
  const [alice, bob, carol] = await Promise.all([
    newUser('Alice'),
    newUser('Bob'),
    newTerminalUser('Carol'),
  ]);
  await introduce(alice, bob, carol);
  const [a, b] = [alice.page, bob.page];
  const group = await alice.engine.groupCreate({ title: 'Hikers', members: [bob.id, carol.id] });

  await test.step('mentions and receipts', async () => {
    await Promise.all([alice.openChat(group), bob.openChat(group)]);
    await expect(message(a, 'You created the group')).toBeVisible();
    await expect(header(a)).toContainText(/Bob.*Carol.*You|Carol.*Bob.*You/);
    await bob.send(group, 'The forecast looks great: https://example.org/forecast');
    await bob.send(group, 'الطقس رائع يوم السبت، لا تنسوا الماء!');
    await expect(message(a, 'forecast')).toContainText('Bob');
    await input(a).pressSequentially('Can you drive, @');
    await expect(a.getByRole('option')).toHaveText([/Bob/, /Carol/]);
    await checkScreen(a, 'timeline-mentions');
    await a.keyboard.type('b\n?\n');
    await expect(message(b, 'Can you drive').locator('mark')).toHaveText('@Bob');
    await choose(message(a, 'Can you drive'), 'Message info');
    await expect(a.getByRole('dialog')).toContainText(/Read by.*Bob/);
    await checkScreen(a, 'timeline-info');
    await a.keyboard.press('Escape');
  });

  await test.step('a notice replaces the composer', async () => {
    await alice.engine.groupSetRule({ group, rule: 'send', adminsOnly: true });
    await expect(b.getByText('Only admins can send messages.')).toBeVisible();
    await expect(input(b)).toHaveCount(0);
    await checkScreen(b, 'timeline-group');
    await alice.engine.groupRemove({ group, accounts: [bob.id] });
    await expect(message(b, /Alice.? removed you/)).toBeVisible();
    await expect(b.getByText('no longer a member of this group')).toBeVisible();
  });

  await test.step('markup, unsafe links and bidi overrides are inert', async () => {
    await alice.openChat(bob);
    const markup = '<img src=x onerror=alert(1)><script>alert(2)</script><b>x</b>';
    const links = 'javascript:alert(1) javascript://a.org/%0aalert(1) ftp://a.org data:text/html,x';
    await sendAll(bob, alice, [
      markup,
      `${links} https://bank.com@evil.org`,
      'See example.org/a_b_c or write to bob@example.org',
      'invoice\u202egpj.exe',
    ]);
    await expect(message(a, 'invoicegpj.exe')).toBeVisible();
    await expect(log(a).getByText(markup)).toBeVisible();
    await expect(log(a).locator('img, script, b')).toHaveCount(0);
    const found = await log(a)
      .getByRole('link')
      .evaluateAll((all: HTMLAnchorElement[]) => all.map(({ href, rel }) => `${href} ${rel}`));
    expect(found).toEqual([
      'https://example.org/a_b_c noopener noreferrer',
      'mailto:bob@example.org noopener noreferrer',
    ]);
  });

  await test.step('huge messages are clipped', async () => {
    const texts = {
      lines: 'a\n'.repeat(16_000),
      marks: 'e' + '\u0301'.repeat(16_000),
      markers: '*_~`@.'.repeat(5000),
      letters: 'W'.repeat(32_000),
    };
    for (const [name, text] of Object.entries(texts)) {
      await bob.send(alice, `${name} ${text}`);
      await expect(button(message(a, name), 'Read more')).toBeInViewport();
      expect((await message(a, name).boundingBox())!.height).toBeLessThan(600);
    }
    expect((await message(a, 'marks').innerText()).length).toBeLessThan(100);
    const { y } = (await message(a, 'letters').boundingBox())!;
    await button(message(a, 'letters'), 'Read more').click();
    await expect(message(a, 'letters')).toContainText('W'.repeat(3000));
    await expect(button(a, 'Go to the newest message')).toBeVisible();
    expect((await message(a, 'letters').boundingBox())!.y).toBeCloseTo(y, -0.5);
  });

  await test.step('a rejected message shows the reason and can be sent again', async () => {
    await alice.openChat('0123456789abcdef');
    await expect(header(a)).toContainText('Unknown contact');
    await write(a, 'Anyone there?');
    await expect(message(a, 'Anyone there?')).toContainText('Not sent.');
    await checkScreen(a, 'timeline-rejected');
    const first = await message(a, 'Anyone there?').getAttribute('data-message');
    await button(log(a), 'Try again').click();
    await expect(a.locator(`[data-message="${first}"]`)).toHaveCount(0);
    await expect(message(a, 'Anyone there?')).toContainText('Not sent.');
    await expect(log(a)).not.toContainText('Forwarded');
  });

  await test.step('an undecryptable message is replaced when it is sent again', async () => {
    // No client produces one on request, so the worker reports the two states of a real message.
    await alice.openChat(bob);
    const real = await alice.engine.getMessage({ message: await alice.send(bob, 'Recovered') });
    await expect(message(a, 'Recovered').getByRole('img', { name: 'Delivered' })).toBeVisible();
    const worker = a.workers().find((w) => /\/worker-/.test(w.url()))!;
    const row = a.locator(`[data-message="${real.id}"]`);
    for (const [change, text] of [
      [{ kind: 'undecryptable', text: '' }, /Waiting for this message/],
      [{}, /Recovered/],
    ] as const) {
      const event = { type: 'messages', added: [], updated: [{ ...real, ...change }] };
      await worker.evaluate((event) => postMessage([{ event }]), event);
      await expect(row).toContainText(text);
    }
  });

  await test.step('a changed key of a verified contact blocks the composer', async () => {
    await alice.engine.verify({ account: bob.id });
    await alice.openChat(bob);
    const replacement = await (await newDevice()).register('Bob', bob.number);
    await replacement.send(alice, 'New phone');
    await expect(a.getByText('Verify it again to send messages')).toBeVisible();
    await checkScreen(a, 'timeline-key-changed');
    await button(log(a), 'View safety number').click();
    await button(a.getByRole('dialog'), 'Mark as verified').click();
    await a.keyboard.press('Escape');
    await expect(input(a)).toBeVisible();
  });
});

/**
 * Scrolls by `step` pixels at a time until the list ends. Returns the largest distance between
 * where a message should have been and where it was, and the largest number of rendered messages.
 */
function scrollThrough(page: Page, step: number) {
  return log(page).evaluate(async (list, step) => {
    const frame = () => new Promise(requestAnimationFrame);
    const top = (element: Element) => element.getBoundingClientRect().top;
    const ended = () =>
      step < 0
        ? list.scrollTop === 0 && list.textContent!.includes('end-to-end encrypted')
        : list.scrollHeight - list.scrollTop - list.clientHeight < 1 &&
          list.querySelector('.timeline-end');
    const result = { jump: 0, rendered: 0, clickable: true };
    while (!ended()) {
      // A user pauses between turns of the wheel, which the list takes for the end of a scroll.
      if (step > 0) await new Promise((resume) => setTimeout(resume, 170));
      const rows = [...list.querySelectorAll('article')];
      const visible = rows.filter((row) => top(row) > top(list) && top(row) < list.clientHeight);
      const tracked = visible.at(step < 0 ? 0 : -1)!;
      list.scrollTop += step;
      const expected = top(tracked);
      for (let i = 0; i < 3; i++) await frame();
      const jump = tracked.isConnected ? Math.abs(top(tracked) - expected) : Infinity;
      // At the end, the list follows the last rows while they are measured.
      if (step < 0 || !ended()) result.jump = Math.max(result.jump, jump);
      result.clickable &&= getComputedStyle(tracked).pointerEvents !== 'none';
      result.rendered = Math.max(result.rendered, rows.length);
    }
    return result;
  }, step);
}

/**
 * Opens a chat, and scrolls up as soon as `text` is painted. Each frame takes at least `frameMs`, as
 * on a slow device. Returns the largest unrequested movement of that message.
 */
async function openAndScroll(page: Page, conversation: string, text: string, frameMs: number) {
  return (await appOf(page)).evaluate(
    async ({ openConversation }, { conversation, text, frameMs }) => {
      async function painted() {
        await new Promise(requestAnimationFrame);
        for (const end = performance.now() + frameMs; performance.now() < end;);
        await new Promise((done) => setTimeout(done));
      }
      const find = () =>
        [...document.querySelectorAll('article')].find((row) => row.innerText.includes(text));
      openConversation(conversation);
      while (!find()) await painted();
      const [list, row] = [document.querySelector('[role=log]')!, find()!];
      let jump = 0;
      for (let i = 0; i < 3; i++) {
        const expected = row.getBoundingClientRect().top + 90;
        list.scrollTop -= 90;
        await painted();
        jump = Math.max(jump, Math.abs(row.getBoundingClientRect().top - expected));
      }
      return jump;
    },
    { conversation, text, frameMs },
  );
}

test('a long timeline keeps its position', async ({ startServer, newUser }) => {
  // Concurrent messages are in the order of their arrival only if one shard timestamps them all.
  const server = await startServer({ 'shards.count': 1 });
  const [alice, bob] = await Promise.all(['Alice', 'Bob'].map((name) => newUser(name, { server })));
  await introduce(alice, bob);
  const a = alice.page;
  const numbered = (n: number) => message(a, `[${n}]`);
  const texts = Array.from({ length: 420 }, (_, i) => `[${i}]` + '\nmore'.repeat(i % 7 ? 0 : 3));
  const toEnd = button(a, 'Go to the newest message');
  await sendAll(bob, alice, texts.slice(0, 300));
  await expect.poll(() => unreadOf(alice, bob)).toBe(300);
  await alice.engine.markRead({ conversation: bob.id });
  await sendAll(bob, alice, texts.slice(300));
  await expect.poll(() => unreadOf(alice, bob)).toBe(120);

  await test.step('it opens at the unread marker, and only the visible part is read', async () => {
    await alice.openChat(bob);
    await expect(log(a).getByText('120 unread messages')).toBeInViewport();
    await expect(numbered(300)).toBeInViewport();
    await expect(toEnd).toBeVisible();
    await checkScreen(a, 'timeline-unread');
    await expect.poll(() => unreadOf(alice, bob)).toBeLessThan(120);
    const { firstUnread } = await alice.engine.getConversation({ conversation: bob.id });
    await expect(log(a).locator(`[data-message="${firstUnread - 1}"]`)).toBeInViewport();
    await toEnd.click();
    await expect(numbered(419)).toBeInViewport();
    await expect.poll(() => unreadOf(alice, bob)).toBe(0);
  });

  await test.step('pages load in both directions without a jump', async () => {
    for (const step of [-450, 450]) {
      const { jump, rendered, clickable } = await scrollThrough(a, step);
      expect(jump).toBeLessThan(2);
      expect(clickable).toBe(true);
      expect(rendered).toBeLessThan(60);
      await expect(numbered(step < 0 ? 0 : 419)).toBeInViewport();
    }
  });

  for (const frameMs of [0, 160, 200, 300, 400]) {
    await test.step(`a chat that has just opened does not jump (${frameMs} ms frames)`, async () => {
      await a.goBack();
      await expect(log(a)).toBeHidden();
      expect(await openAndScroll(a, bob.id, '[410]', frameMs)).toBeLessThan(2);
      await toEnd.click();
    });
  }

  const find = async (search: string) => (await alice.engine.getMessages({ search })).items[0].id;

  const distanceToEnd = () =>
    log(a).evaluate(async (list) => {
      for (let i = 0; i < 3; i++) await new Promise(requestAnimationFrame);
      return list.scrollHeight - list.scrollTop - list.clientHeight;
    });

  await test.step('a small scroll up lasts when rows above it grow', async () => {
    await expect.poll(distanceToEnd).toBeLessThan(2);
    await log(a).evaluate((list) => (list.scrollTop -= 20));
    expect(await distanceToEnd()).toBeCloseTo(20, -0.5);
    const row = await log(a).getByRole('article').first().elementHandle();
    // A row that kept its padding would shrink whenever the list renders it again.
    for (const padding of ['30px', '60px', '']) {
      await row!.evaluate((row, padding) => (row.style.paddingTop = padding), padding);
      expect(await distanceToEnd()).toBeCloseTo(20, -0.5);
    }
  });

  await test.step('and when a message changes before the scroll event', async () => {
    await log(a).press('End');
    await expect.poll(distanceToEnd).toBeLessThan(2);
    const delay = await log(a).evaluateHandle((list) => {
      const delay = new AbortController();
      const options = { capture: true, signal: delay.signal };
      addEventListener('scroll', (event) => event.isTrusted && event.stopPropagation(), options);
      list.scrollTop -= 20;
      return delay;
    });
    await bob.engine.edit({
      message: (await bob.engine.getMessages({ search: '[418]' })).items[0].id,
      text: '[418] again',
    });
    await expect(numbered(418)).toContainText('again');
    expect(await distanceToEnd()).toBeGreaterThan(18);
    await delay.evaluate((delay) => delay.abort());
    await log(a).press('End');
  });

  await test.step('a quotation jumps to its message, which then stays in place', async () => {
    await alice.engine.send({ conversation: bob.id, text: 'Re', replyTo: await find('[100]') });
    await log(a).getByRole('button', { name: '[100]' }).click();
    await expect(a.locator('.timeline-flash')).toContainText('[100]');
    await expect(numbered(100)).toBeInViewport();
    await expect(toEnd).toBeVisible();
    const { y } = (await numbered(100).boundingBox())!;
    await bob.send(alice, 'Meanwhile');
    await expect(a.getByRole('main').getByRole('img', { name: '1 unread message' })).toBeVisible();
    for (const gone of ['[70]', '[107]']) {
      await alice.engine.deleteLocally({ message: await find(gone) });
    }
    await expect(numbered(107)).toHaveCount(0);
    await expect.poll(async () => (await numbered(100).boundingBox())!.y).toBeCloseTo(y, -0.5);
  });

  await test.step('a queued message moves behind those that the server had first', async () => {
    await alice.context.setOffline(true);
    await alice.server.restart();
    await bob.engine.connect();
    await bob.send(alice, 'First');
    await expect.poll(() => bob.engine.pendingCount()).toBe(0);
    await write(a, 'Second');
    await expect(message(a, 'Second').getByRole('img', { name: 'Sending' })).toBeInViewport();
    await alice.context.setOffline(false);
    await expect(message(a, 'Second').getByRole('img', { name: 'Delivered' })).toBeInViewport();
    await expect(message(a, /First|Second/)).toHaveText([/First/, /Second/]);
  });
});

test('expired messages are reported once, and days change at midnight', async ({
  startServer,
  newUser,
  newTerminalUser,
}) => {
  const server = await startServer({
    'shards.count': 1,
    'store.segment_size': '64KiB',
    'journal.file_size': '1MiB',
    'checkpoint.age': '1s',
    'retain.period': '1s',
    'retain.roll_age': '1s',
  });
  const [alice, bob] = await Promise.all([
    newUser('Alice', { server }),
    newTerminalUser('Bob', server),
  ]);
  const { page } = alice;
  const [node] = server.nodes;
  const notice = page.getByText('expired on the server');
  await introduce(alice, bob);
  await alice.openChat(bob);
  await bob.run('send', 'Alice', 'Seen');
  await expect(message(page, 'Seen')).toBeVisible();
  await page.goto('about:blank');
  // The worker outlives its page for a moment, and would still receive the next message.
  await expect.poll(async () => (await node.ctl('stats')).stats.sessions).toBe(0);

  await node.ctl('retention', 'ttl', '1s');
  const [{ offset }] = await bob.json('send', 'Alice', 'Missed');
  for (let i = 0; i < 6; i++) await bob.run('send', 'Alice', 'x'.repeat(30_000));
  const oldest = async () => (await node.ctl('retention', 'status')).shards[0].oldest;
  await expect.poll(oldest, { timeout: 60_000 }).toBeGreaterThan(offset);
  await page.clock.install();
  await page.goBack();
  await expect(notice).toBeVisible();
  await page.reload();
  await expect(log(page).getByRole('article').first()).toBeAttached();
  await expect(notice).toHaveCount(1);
  await expect(page.getByText('Messages are missing.')).toBeVisible();
  await expect(log(page)).not.toContainText(/expired|Missed/);
  await checkScreen(page, 'timeline-gap');

  await expect(log(page).getByText('Today')).toBeAttached();
  await page.getByRole('searchbox').fill('Seen');
  const match = page.getByRole('list', { name: 'Search results' }).getByRole('button');
  await expect(match).toContainText(/\d:\d\d/);
  await page.clock.fastForward(24 * 3_600_000);
  await expect(log(page).getByText('Yesterday')).toBeAttached();
  await expect(match).toContainText('Yesterday');
});
