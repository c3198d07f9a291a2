// Input that is meant to freeze, blank or mislead the app, and data that must not remain in it.
import type { Page } from '@playwright/test';
import { execFileSync } from 'node:child_process';
import fs from 'node:fs';
import path from 'node:path';
import {
  appOf,
  breakRendering,
  Device,
  expect,
  introduce,
  message,
  POLL,
  test,
  write,
} from './lib';

const input = (page: Page) => page.getByRole('textbox', { name: 'Message', exact: true });
const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const chatList = (page: Page) => page.getByRole('list', { name: 'Chat list' });
const storedDrafts = async ({ engine }: Device) =>
  JSON.stringify(await engine.getValues({ prefix: 'draft/' }));

/** Returns a PNG file of one color, which is tiny whatever its size in pixels. */
function blankPicture(edge: number): string {
  const script = `import sys\nfrom PIL import Image
Image.new('1', (${edge}, ${edge})).save(sys.stdout.buffer, 'png', optimize=True)`;
  return execFileSync('/usr/bin/python3', ['-c', script]).toString('base64');
}

/** Stands in for a bug: rendering any text that contains "poison" throws. */
function poisonRendering() {
  const replace = RegExp.prototype[Symbol.replace];
  RegExp.prototype[Symbol.replace] = function (this: RegExp, text: string, by: never) {
    if (text.includes('poison')) throw new Error('cannot render');
    return replace.call(this, text, by);
  };
  // If its second attempt to render succeeds, React reports the error as the cause of another.
  addEventListener('error', (event) => {
    if (event.error?.cause?.message === 'cannot render') event.preventDefault();
  });
}

test('a hostile contact cannot freeze, blank or mislead the app', async ({ newUser }) => {
  const permissions = ['microphone'];
  const [alice, eve] = await Promise.all([
    newUser('Alice', { permissions }),
    newUser('Eve', { permissions }),
  ]);
  const { page } = alice;
  await introduce(alice, eve);
  await alice.openChat(eve);

  await test.step('chains of joined emoji do not block the page', async () => {
    // With exponential backtracking, these take minutes to render.
    const chain = Array(24).fill('\u231a').join('\u200d');
    for (const end of 'abcdefghijkl') await eve.send(alice, chain + end);
    await expect(message(page, `${chain}l`)).toBeVisible();
  });

  await test.step('a profile picture with too many pixels is not decoded', async () => {
    const avatar = chatList(page).locator('.avatar img');
    await eve.engine.setProfile({ picture: blankPicture(64) });
    await eve.send(alice, 'A small picture');
    await expect(avatar).toHaveCount(1);
    await eve.engine.setProfile({ picture: blankPicture(9000) });
    await eve.send(alice, 'A huge picture');
    await expect(avatar).toHaveCount(0);
  });

  await test.step('a name cannot replace another part of a notice', async () => {
    await alice.engine.setContact({ account: eve.id, name: '{{period}}' });
    await eve.engine.setTimer({ account: alice.id, seconds: 3600 });
    await expect(message(page, 'disappear after 1 hour')).toBeVisible();
    await alice.addContact(eve);
  });

  await test.step('a message that fails to render affects only itself', async () => {
    await page.evaluate(poisonRendering);
    await eve.send(alice, 'poison');
    await expect(message(page, 'cannot show this message')).toBeVisible();
    await expect(chatList(page)).toContainText('cannot show this message');
    await eve.send(alice, 'Harmless');
    await expect(message(page, 'Harmless')).toBeVisible();
    await expect(chatList(page)).toContainText('Harmless');
  });

  await test.step('a failed recording releases the microphone', async () => {
    const failing = await page.evaluateHandle(() => {
      const seen: { track?: MediaStreamTrack } = {};
      const { getUserMedia } = MediaDevices.prototype;
      MediaDevices.prototype.getUserMedia = async function (constraints) {
        const stream = await getUserMedia.call(this, constraints);
        seen.track ??= stream.getTracks()[0];
        return stream;
      };
      MediaRecorder.prototype.start = () => {
        throw new Error('cannot record');
      };
      return seen;
    });
    await button(page, 'Record a voice message').click();
    await expect.poll(() => failing.evaluate((seen) => seen.track?.readyState), POLL).toBe('ended');
  });

  await test.step('an offer with extra tracks is ignored', async () => {
    const accepted = await page.evaluateHandle(() => {
      const sections: number[] = [];
      const apply = RTCPeerConnection.prototype.setRemoteDescription as Function;
      RTCPeerConnection.prototype.setRemoteDescription = function (offer: { sdp?: string }) {
        sections.push(offer.sdp!.match(/^m=/gm)!.length);
        return apply.call(this, offer);
      };
      return sections;
    });
    await eve.openChat(alice);
    await button(eve.page, 'Voice call').click();
    await button(page, 'Answer').click();
    await expect(page.getByRole('dialog').getByRole('timer')).toBeVisible({ timeout: 30_000 });
    const { items } = await eve.engine.getMessages({ conversation: alice.id });
    const signals = [
      { type: 'offer', sdp: `v=0\r\n${'m=video 9 UDP/TLS/RTP/SAVPF 96\r\n'.repeat(50)}` },
      { type: 'media', muted: true },
    ];
    await eve.engine.sendCallData({ id: items.at(-1)!.id, text: JSON.stringify(signals) });
    await expect(page.getByRole('dialog')).toContainText('is muted');
    expect(Math.max(...(await accepted.jsonValue()))).toBe(2);
  });

  await test.step('a call keeps its controls when the rest of the app fails', async () => {
    await breakRendering(page);
    await expect(page.getByText('Something went wrong')).toBeAttached();
    await button(page, 'End call').click();
    await expect(button(eve.page, 'End call')).toBeHidden();
  });
});

test('expired, sent and logged-out data does not remain in a tab', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob, carol] = await Promise.all([
    newUser('Alice'),
    newTerminalUser('Bob'),
    newTerminalUser('Carol'),
  ]);
  const first = alice.page;
  await introduce(alice, bob);
  await alice.openChat(bob);

  await test.step('an edit disappears with its message', async () => {
    await alice.engine.setTimer({ account: bob.id, seconds: 3600 });
    const id = await alice.send(bob, 'Ephemeral');
    await expect(message(first, 'Ephemeral').getByRole('img', { name: 'Sent' })).toBeVisible();
    await input(first).press('ArrowUp');
    await expect.poll(() => storedDrafts(alice), POLL).toContain('Ephemeral');
    // To the app, this is the same as an expiry, but it does not depend on timing.
    await alice.engine.deleteLocally({ message: id });
    await expect(input(first)).toHaveValue('');
    await expect.poll(() => storedDrafts(alice), POLL).toBe('{}');
  });

  const second = new Device(alice.server, await alice.context.newPage());
  await second.page.goto('/');

  await test.step('a tab that hands over closes its dialogs', async () => {
    await alice.send(carol, 'Cleared elsewhere');
    await expect(chatList(first).getByRole('img', { name: 'Sent' })).toBeVisible();
    await input(first).fill('Sent elsewhere');
    await expect.poll(() => storedDrafts(alice), POLL).toContain('Sent elsewhere');
    const file = { name: 'notes.txt', mimeType: 'text/plain', buffer: Buffer.from('notes') };
    await first.locator('input[type=file]').setInputFiles(file);
    await expect(first.getByRole('dialog')).toBeVisible();
    await button(second.page, 'Use here').click();
    await expect(first.getByRole('alert')).toContainText('stopped in this tab');
    await expect(first.getByRole('dialog')).toBeHidden();
  });

  await test.step('a draft or a preview that another tab removed does not return', async () => {
    await second.engine.clearConversation({ conversation: carol.id });
    await second.openChat(bob);
    await expect(input(second.page)).toHaveValue('Sent elsewhere');
    await input(second.page).press('Enter');
    await expect.poll(() => storedDrafts(second), POLL).toBe('{}');
    await button(first, 'Use here').click();
    await expect(message(first, 'Sent elsewhere')).toHaveCount(1);
    await expect(input(first)).toHaveValue('');
    await expect(chatList(first)).not.toContainText('Cleared elsewhere');
  });

  await test.step('after a logout in another tab, the next account sees nothing', async () => {
    await write(first, 'Private');
    await expect(chatList(first)).toContainText('Private');
    await button(second.page, 'Use here').click();
    await expect(button(first, 'Use here')).toBeVisible();
    await button(second.page, 'Settings').click();
    await button(second.page, 'Log out').click();
    const reloads = [first, second.page].map((page) => page.waitForEvent('load'));
    await second.page.getByRole('dialog').getByRole('button', { name: 'Log out' }).click();
    await Promise.all(reloads);
    await second.page.close();
    await alice.register('Dora');
    await expect(button(first, 'Settings')).toBeVisible();
    await expect(first.getByText('Private', { exact: true })).toHaveCount(0);
  });
});

test('the search index leaves no words in the profile of a browser', async ({ newUser }) => {
  const alice = await newUser('Alice', { persistent: true });
  const words = ['cormorant', 'приветик', '我们明天见面', 'مرحبابك', 'नमस्कार'];
  await (
    await appOf(alice.page)
  ).evaluate(
    async ({ engine }, draft) => {
      for (let i = 0; i < 300; i++) await engine.send(draft);
    },
    { conversation: alice.id, text: words.join(' ') },
  );
  await expect.poll(() => alice.engine.pendingCount()).toBe(0);
  await alice.engine.updateSearchIndex();
  for (const search of words)
    expect((await alice.engine.getMessages({ search, limit: 1 })).items).toHaveLength(1);
  await alice.context.close();
  const stored = fs
    .readdirSync(alice.server.dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && /browser-.*File System/.test(entry.parentPath))
    .map((entry) => fs.readFileSync(path.join(entry.parentPath, entry.name)));
  expect(stored.some((file) => file.includes('CREATE TABLE search_parts'))).toBe(true);
  // The index holds sequences of three characters. Ciphertext has short ones by chance.
  const needles = words
    .flatMap((word) => [word, ...[...word].slice(2).map((_, i) => word.slice(i, i + 3))])
    .filter((text) => Buffer.byteLength(text) >= 6);
  expect(needles.filter((text) => stored.some((file) => file.includes(text)))).toEqual([]);
});

test('the server stores no plaintext from a browser', async ({ newUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newUser('Bob')]);
  const text = 'the-cormorant-flies-at-noon';
  await introduce(alice, bob);
  await Promise.all([alice.openChat(bob), bob.openChat(alice)]);
  await write(alice.page, text);
  await expect(message(bob.page, text)).toBeVisible();
  const stored = fs
    .readdirSync(alice.server.dir, { recursive: true, withFileTypes: true })
    .filter((entry) => entry.isFile() && entry.parentPath.endsWith('journal'))
    .map((entry) => fs.readFileSync(path.join(entry.parentPath, entry.name)));
  expect(stored.some((file) => file.includes(Buffer.from(bob.id, 'hex').reverse()))).toBe(true);
  expect(stored.some((file) => file.includes(text))).toBe(false);
});
