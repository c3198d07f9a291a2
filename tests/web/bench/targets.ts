// Measures the web app against its targets (docs/internals/benchmarks.md). Alice's browser is linked
// to a device with a large history, and Bob's is new. Both have their profiles on disk.
import type { Page } from '@playwright/test';
import crypto from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import { appOf, expect, introduce, POLL, ROOT, test, type Device, type Server } from '../lib';
import { heapMeter, installProbe, longestTask } from './probe';

const MESSAGES = Number(process.env.QUIPU_BENCH_MESSAGES ?? 100_000);
const SEARCH_ONLY = process.env.QUIPU_BENCH_SEARCH_ONLY === '1';
// An account can accept 4,500 contacts, and the sender of the backlog must be one of them.
const CHATS = Math.min(4000, Math.max(10, Math.round(MESSAGES / 200)));
const BACKLOG = Math.ceil(MESSAGES / 50);
const CORPUS = path.resolve(ROOT, process.env.CORPUS ?? '');
// The server accepts about one upload a second, so smaller files would only prolong the set-up.
const BACKUP_FILES = Math.min(200, Math.ceil(MESSAGES / 500));
const FILE_BYTES = 5e6;
const PHOTOS = 8;
const PATIENTLY = { intervals: [250], timeout: Math.max(600_000, 3 * MESSAGES) };
test.setTimeout(2 * PATIENTLY.timeout);

const UNLIMITED = Object.fromEntries(
  ['sends.burst', 'sends.non_contact_burst', 'quota.write_rate', 'quota.storage']
    .concat('quota.request_percent', 'quota.upload_rate')
    .map((name) => [name, 0]),
);

let missed = 0;

/** A missed target is reported, but does not fail the run. */
function report(name: string, value: number, target?: number) {
  const met = target === undefined || value < target;
  const verdict = `target under ${String(target).padEnd(6)} ${met ? 'met' : 'MISSED'}`;
  const text = Number.isInteger(value) || value >= 100 ? value.toFixed(0) : value.toFixed(1);
  missed += Number(!met);
  console.log(`${name.padEnd(30)} ${text.padEnd(10)} ${target === undefined ? '' : verdict}`);
}

/** Returns a function for the share of CPU time that the hypervisor has withheld since this call. */
function stealMeter(): () => number {
  // The columns from "user" to "steal"; see proc_stat(5).
  const read = () => fs.readFileSync('/proc/stat', 'utf8').split(/\s+/).slice(1, 9).map(Number);
  const before = read();
  return () => {
    const ticks = read().map((value, i) => value - before[i]);
    return (100 * ticks[7]) / ticks.reduce((sum, value) => sum + value);
  };
}

/** Reports the median of `count` measurements against the target, and also their maximum. */
async function sample(
  name: string,
  count: number,
  target: number,
  f: (i: number) => Promise<number>,
) {
  const values: number[] = [];
  const stealPercent = stealMeter();
  for (let i = 0; i < count; i++) {
    values.push(await f(i));
    expect(values[i], `sample ${i} of ${name}`).toBeLessThan(Infinity);
  }
  values.sort((a, b) => a - b);
  report(`${name}_ms`, values[count >> 1], target);
  report(`${name}_max_ms`, values[count - 1]);
  report(`${name}_steal_pct`, stealPercent());
}

const chatRows = (page: Page) =>
  page.getByRole('list', { name: 'Chat list' }).getByRole('listitem');
const composer = (page: Page) => page.getByRole('textbox', { name: 'Message', exact: true });

/** Returns the directory of a terminal profile that has the history. */
async function createHistory(server: Server): Promise<string> {
  const { data, url } = server.nodes[0];
  const output = await server
    .spawn('quipu-harness', [
      ...['--json', 'history', '--gateway', new URL(url).host, '--data', data],
      ...['--admin', `${data}/admin.sock`, '--token-key', `${data}/token.key`],
      ...['--messages', `${MESSAGES}`, '--connections', `${CHATS}`],
      ...(fs.statSync(CORPUS, { throwIfNoEntry: false })?.isFile() ? [CORPUS] : []),
    ])
    .finish();
  const { messages, chats, seconds } = JSON.parse(output);
  report('messages', messages);
  report('chats', chats);
  report('setup_s', seconds);
  return `${data}/history/0`;
}

/** Counts all responses until the first screen works, except the service worker's downloads. */
async function measureFirstLoad({ page, context }: Device) {
  const sizes = new Map<string, number>();
  context.on('response', (response) => {
    const size = Number(response.headers()['content-length'] ?? 0);
    if (!response.request().serviceWorker()) sizes.set(response.url(), size);
  });
  await page.goto('/');
  await expect(page.getByRole('button').first()).toBeVisible();
  await page.evaluate(() => document.fonts.ready);
  expect([...sizes].find(([url]) => url.endsWith('.wasm'))?.[1]).toBeGreaterThan(0);
  report('first_load_kb', [...sizes.values()].reduce((sum, size) => sum + size) / 1000, 1000);
}

async function measureLinking(alice: Device, home: string) {
  const primary = alice.server.spawn('quipu', ['--home', home, '--json', 'devices', 'add']);
  const transfer = await (
    await appOf(alice.page)
  ).evaluateHandle(({ onEvent }) => {
    const latest = { done: 0, complete: false };
    onEvent('history', (event) => Object.assign(latest, event));
    return latest;
  });
  primary.writeLine(await alice.engine.linkRequest({ deviceName: 'Laptop' }));
  primary.writeLine('yes');
  const begin = Date.now();
  await alice.engine.linkAwait();
  await alice.engine.linkAccept();
  await expect(chatRows(alice.page).first()).toBeVisible();
  const task = await longestTask(alice.page, () =>
    expect
      .poll(() => transfer.jsonValue(), PATIENTLY)
      .toMatchObject({ done: MESSAGES, complete: true }),
  );
  report('history_transfer_s', (Date.now() - begin) / 1000);
  report('history_longest_task_ms', task, 100);
  await primary.finish();
  Object.assign(alice, { name: 'Alice', id: (await alice.engine.getStatus()).account });
}

async function measureSwitching({ page }: Device) {
  const list = page.getByRole('list', { name: 'Chat list' });
  const { x, y } = (await list.boundingBox())!;
  const { height } = (await chatRows(page).first().boundingBox())!;
  // The first click must not hit the open chat.
  await page.evaluate(() => history.replaceState(null, ''));
  await page.reload();
  await sample('chat_switch', 21, 100, async (i) => {
    // A list ignores clicks while it scrolls, and a locator's retries would scroll it further.
    await list.evaluate((list, top) => list.scrollTo(0, top), Math.floor(i / 7) * 7 * height);
    await page.evaluate(() => probe.afterPaint().then(probe.afterPaint));
    await expect(chatRows(page).first()).toHaveCSS('pointer-events', 'auto');
    const shown = await page.evaluateHandle(() => {
      const previous = probe.log();
      const isNew = () => probe.log() !== previous && probe.visibleMessages().length;
      return { time: probe.whenPainted(isNew) };
    });
    await page.mouse.click(x + 150, y + ((i % 7) + 0.5) * height);
    return shown.evaluate(async ({ time }) => (await time) - probe.lastInput);
  });
}

/** Reports the slowest of several queries, after any indexing that is left has finished. */
async function measureSearch({ engine, page }: Device) {
  const queries = ['Zwölf Boxkämpfer', 'e', 'you the', 'tomorrow sorry call', 'theandyou'].concat(
    '鑫',
    '明天 见面',
    'привет',
    'مرحبا',
  );
  const begin = Date.now();
  await engine.updateSearchIndex();
  report('search_index_s', (Date.now() - begin) / 1000);
  const app = await appOf(page);
  await sample('search', 5, 200, () =>
    app.evaluate(async ({ engine }, queries) => {
      let slowest = 0;
      for (const search of queries) {
        const start = performance.now();
        await engine.getMessages({ search, limit: 40 });
        slowest = Math.max(slowest, performance.now() - start);
      }
      return slowest;
    }, queries),
  );
}

async function openAtEnd(device: Device, id: string) {
  await device.openChat(id);
  await device.page.getByRole('log').press('End');
  await device.engine.markRead({ conversation: id });
  await device.page.reload();
  await device.page.evaluate(() => probe.usable);
}

async function measureScrolling({ page }: Device, name: string, frames: number, step: number) {
  let jump = 0;
  const task = await longestTask(page, async () => {
    jump = await page.evaluate(([frames, step]) => probe.scrollUp(frames, step), [frames, step]);
  });
  report(`${name}_longest_task_ms`, task, 100);
  // Scroll offsets are rounded to whole pixels, and the heights of rows are not.
  report(`${name}_jump_px`, jump, 2);
}

async function sendTexts(from: Device, to: Device, count: number) {
  await (
    await appOf(from.page)
  ).evaluate(
    async ({ engine }, { conversation, count }) => {
      for (let i = 1; i <= count; i++) await engine.send({ conversation, text: `Text ${i}` });
    },
    { conversation: to.id, count },
  );
  await expect.poll(() => from.engine.pendingCount(), PATIENTLY).toBe(0);
}

async function measureBacklog(alice: Device, bob: Device) {
  await alice.openChat(bob);
  await alice.page.goto('about:blank');
  await sendTexts(bob, alice, BACKLOG);
  await alice.page.goBack();
  await alice.page.evaluate(() => probe.usable);
  const newest = async () =>
    (await alice.engine.getConversation({ conversation: bob.id })).last?.text;
  const task = await longestTask(alice.page, () =>
    expect.poll(newest, PATIENTLY).toBe(`Text ${BACKLOG}`),
  );
  report('backlog_longest_task_ms', task, 100);
}

/** Alice's browser does not download the photos until she scrolls to them. */
async function sendPhotos(bob: Device, alice: Device) {
  const { page } = bob;
  for (let i = 0; i < PHOTOS; i++) {
    const clip = { x: 0, y: 0, width: 1200 - 100 * i, height: 300 + 70 * i };
    const buffer = await page.screenshot({ type: 'jpeg', clip });
    const chooser = page.waitForEvent('filechooser');
    await page.getByRole('button', { name: 'Attach files' }).click();
    await (await chooser).setFiles({ name: `photo-${i}.jpg`, mimeType: 'image/jpeg', buffer });
    await page.getByRole('dialog').getByRole('button', { name: 'Send', exact: true }).click();
    await expect(
      page.getByRole('button', { name: new RegExp(`^Photo: .*photo-${i}`) }),
    ).toBeVisible();
    await sendTexts(bob, alice, i + 1 < PHOTOS ? 10 : 40);
  }
}

async function measureDelivery(users: Device[]) {
  await sample('send_to_display', 41, 100, async (i) => {
    const [from, to] = i % 2 ? users : [...users].reverse();
    const text = `Latency ${i}.`;
    await composer(from.page).fill(text);
    const shown = await to.page.evaluateHandle((text) => {
      const isShown = () => probe.visibleMessages().at(-1)?.textContent?.includes(text);
      return { time: probe.whenPainted(isShown) };
    }, text);
    await from.page.keyboard.press('Enter');
    const end = await shown.evaluate(({ time }) => time);
    await expect(
      from.page.getByRole('article').last().getByRole('img', { name: 'Read' }),
    ).toBeVisible();
    return end - (await from.page.evaluate(() => probe.lastInput));
  });
}

async function measureCalls(caller: Page, callee: Page) {
  const pages = [caller, callee];
  await sample('call_connect', 5, 2000, async () => {
    for (const page of pages) await page.evaluate(() => (probe.callConnected = 0));
    await caller.getByRole('button', { name: 'Video call', exact: true }).click();
    await callee.getByRole('button', { name: 'Answer', exact: true }).click();
    const connected = () => Promise.all(pages.map((p) => p.evaluate(() => probe.callConnected)));
    await expect.poll(connected, POLL).not.toContain(0);
    const ms = Math.max(...(await connected())) - (await callee.evaluate(() => probe.lastInput));
    await caller.getByRole('button', { name: 'End call' }).click();
    for (const page of pages) await expect(page.getByRole('dialog')).toBeHidden();
    return ms;
  });
}

test('targets', async ({ startServer, newDevice }) => {
  const server = await startServer(UNLIMITED);
  const home = await createHistory(server);
  const options = { server, path: null, persistent: true, permissions: ['camera', 'microphone'] };
  const alice = await newDevice(options);
  const { page } = alice;
  let heap = 0;
  const heapBytes = await heapMeter(page);
  const noteHeap = async () => (heap = Math.max(heap, await heapBytes()));

  await installProbe(page);
  await measureFirstLoad(alice);
  await measureLinking(alice, home);
  await measureSearch(alice);
  if (SEARCH_ONLY) return report('targets_missed', missed);
  await noteHeap();

  const chats = await alice.engine.getConversations();
  await openAtEnd(alice, chats.find((chat) => chat.contactName === 'Contact 1')!.id);
  await sample('usable_after_reload', 5, 1000, async () => {
    await page.reload();
    return page.evaluate(() => probe.usable);
  });
  await measureScrolling(alice, 'older_pages', 600, 100);
  await noteHeap();
  await measureSwitching(alice);
  await noteHeap();

  const bob = await newDevice(options);
  await installProbe(bob.page);
  await bob.page.goto('/');
  await introduce(alice, await bob.register('Bob'));
  await Promise.all([alice.openChat(bob), bob.openChat(alice)]);
  await measureDelivery([alice, bob]);
  await measureBacklog(alice, bob);
  await noteHeap();

  await alice.openChat(chats[0].id);
  await sendPhotos(bob, alice);
  await openAtEnd(alice, bob.id);
  await measureScrolling(alice, 'photos', 300, 20);
  await noteHeap();
  await measureCalls(bob.page, page);
  report('heap_peak_mb', heap / 1e6, 150);
  report('targets_missed', missed);
});

// ---- Restoring a backup

/** Gives the terminal profile a number, files and a backup. Returns the recovery key. */
async function createBackup(server: Server, home: string, number: string): Promise<string> {
  const quipu = (...args: string[]) => server.spawn('quipu', ['--home', home, '--json', ...args]);
  const change = quipu('account', 'number', number);
  change.writeLine(await server.smsCode(number));
  await change.finish();
  for (let sent = 0; sent < BACKUP_FILES; sent += 20) {
    const count = Math.min(20, BACKUP_FILES - sent);
    const files = Array.from({ length: count }, (_, i) => path.join(server.dir, `${i}.bin`));
    for (const file of files) fs.writeFileSync(file, crypto.randomBytes(FILE_BYTES));
    await quipu('send', ...files.flatMap((file) => ['--file', file]), 'Contact 1').finish();
  }
  return JSON.parse((await quipu('backup', 'on').finish()).split('\n')[0]).key;
}

/** Returns a hash of all messages, and the number of their files that the device lacks. */
async function summarize({ page }: Device) {
  return (await appOf(page)).evaluate(async ({ engine }) => {
    const lines: string[] = [];
    let missing = 0;
    for (const { id } of await engine.getConversations()) {
      let before: string | null = null;
      do {
        const page: Awaited<ReturnType<typeof engine.getMessages>> = await engine.getMessages({
          conversation: id,
          before,
          limit: 1000,
        });
        for (const m of page.items) {
          lines.push(JSON.stringify([id, m.mid, m.timeMs, m.text, m.attachments.length]));
          missing += m.attachments.filter(({ state }) => state !== 'stored').length;
        }
        before = page.older;
      } while (before);
    }
    const hash = await self.crypto.subtle.digest(
      'SHA-256',
      new TextEncoder().encode(`${lines.sort()}`),
    );
    return { messages: lines.length, hash: `${new Uint8Array(hash)}`, missing };
  });
}

/** Returns the seconds until a chat shows messages, until all are there, and until all files are. */
async function restore(device: Device, number: string, key: string, bytes: number) {
  const { engine, page, server } = device;
  await engine.registerStart({ number });
  const params = { code: await server.smsCode(number), name: 'Alice' };
  await expect(engine.registerFinish(params)).rejects.toThrow('has a backup');
  await engine.registerRestore({ key });
  const begin = Date.now();
  const seconds = () => (Date.now() - begin) / 1000;
  await engine.registerFinish(params);
  await engine.connect();
  await chatRows(page)
    .filter({ hasText: /\.bin|Text|files/i })
    .first()
    .click(PATIENTLY);
  await expect(page.getByRole('article').first()).toBeVisible();
  const usable = seconds();
  await expect.poll(async () => (await engine.getBackup()).state, PATIENTLY).toBe('on');
  const messages = seconds();
  await expect
    .poll(async () => (await engine.getStorage()).bytes, PATIENTLY)
    .toBeGreaterThan(bytes);
  await expect.poll(async () => (await summarize(device)).missing, PATIENTLY).toBe(0);
  return { usable, messages, files: seconds() };
}

test('restore', async ({ startServer, newDevice }) => {
  test.skip(SEARCH_ONLY);
  const server = await startServer({ ...UNLIMITED, 'media.objects': 100_000 });
  const number = server.newNumber();
  const key = await createBackup(server, await createHistory(server), number);
  const lost = await newDevice({ server, persistent: true });
  await restore(lost, number, key, BACKUP_FILES * FILE_BYTES);
  await lost.engine.runBackup();

  const [{ id }] = await lost.engine.getConversations();
  await sendTexts(lost, { id } as Device, 100);
  let uploaded = 0;
  lost.context.on('request', (request) => {
    const length = request.headers()['upload-length'] ?? request.postDataBuffer()?.length ?? 0;
    if (request.method() !== 'PATCH') uploaded += Number(length);
  });
  const begin = Date.now();
  await lost.engine.runBackup();
  report('backup_s', (Date.now() - begin) / 1000);
  expect(uploaded).toBeGreaterThan(0);
  report('backup_upload_kb', uploaded / 1000, 1000);
  const expected = await summarize(lost);
  await lost.context.close();

  const fresh = await newDevice({ server, persistent: true });
  const times = await restore(fresh, number, key, BACKUP_FILES * FILE_BYTES);
  report('restore_usable_s', times.usable, 30);
  report('restore_messages_s', times.messages);
  report('restore_files_s', times.files);
  expect(await summarize(fresh)).toEqual(expected);
});
