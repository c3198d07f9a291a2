// The bad days of the storage in IndexedDB, in a Chromium whose file system API has been removed.
import type { Page } from '@playwright/test';
import { createHash } from 'node:crypto';
import { appOf, checkScreen, engineOf, expect, introduce, message, POLL } from './lib';
import { test as base, write, type Device, type DeviceOptions } from './lib';

const NO_FILE_SYSTEM = 'delete WorkerNavigator.prototype.storage';
const COUNT_FRAMES = `self.frames = 0;
  self.WebSocket = class extends WebSocket {
    constructor(...args) { super(...args); this.addEventListener('message', () => frames++); }
  }`;
/** Once a block of a file has not fit, nothing else that this worker writes does. */
const STAY_FULL = `{
  let full = false;
  for (const method of ['put', 'delete']) {
    const original = IDBObjectStore.prototype[method];
    IDBObjectStore.prototype[method] = function (value, ...rest) {
      if (full) throw new DOMException('full', 'QuotaExceededError');
      if (value?.size > 100000) this.transaction.addEventListener('abort', () => (full = true));
      return original.call(this, value, ...rest);
    };
  }
}`;
// Chromium does not count a patched script as local, and would block its WebSocket.
const OPTIONS = {
  path: null,
  persistent: true,
  serviceWorkers: 'block',
  permissions: ['local-network-access'],
} satisfies DeviceOptions;

/** Runs `script` at the start of each later worker, which addInitScript() does not reach. */
async function patchWorker({ context }: Device, script: string) {
  await context.unrouteAll();
  await context.route('**/assets/worker-*.js', async (route) => {
    const response = await route.fetch();
    await route.fulfill({ response, body: `${script};\n${await response.text()}` });
  });
}

const test = base.extend<{ quota: number | undefined; alice: Device; bob: Device }>({
  quota: undefined,
  alice: async ({ newDevice, server, quota }, use) => {
    const alice = await newDevice(OPTIONS);
    await patchWorker(alice, `${NO_FILE_SYSTEM}; ${COUNT_FRAMES}`);
    // IndexedDB remembers the free space for a while, so the limit must exist before it is used.
    const session = await alice.context.newCDPSession(alice.page);
    await session.send('Storage.overrideQuotaForOrigin', { origin: server.url, quotaSize: quota });
    await alice.page.goto('/');
    await use(await alice.register('Alice'));
  },
  bob: async ({ newUser, alice }, use) => {
    const bob = await newUser('Bob');
    await introduce(alice, bob);
    await use(bob);
  },
});

async function textsOf(page: Page, peer: Device): Promise<string[]> {
  const { items } = await engineOf(page).getMessages({ conversation: peer.id, limit: 1000 });
  return items.map(({ text }) => text.split(' ')[0]);
}

/** A call fails if the engine restarts meanwhile. */
const expectTexts = (page: Page, peer: Device, texts: string[]) =>
  expect.poll(() => textsOf(page, peer).catch(String), { ...POLL, timeout: 40_000 }).toEqual(texts);

/** A file that has filled the quota may have restarted the engine, which then waits for space. */
const sendWhenPossible = (from: Device, to: Device, text: string) =>
  expect(() => from.send(to, text)).toPass({ timeout: 40_000 });

async function openTab({ context }: Device): Promise<Page> {
  const page = await context.newPage();
  await page.goto('/');
  return page;
}

async function crash(page: Page) {
  const session = await page.context().newCDPSession(page);
  session.send('Page.crash').catch(() => {}); // It never responds.
  await page.waitForEvent('crash');
}

const databaseOf = (page: Page) =>
  page.evaluateHandle(() => {
    const request = indexedDB.open('quipu/default/device');
    return new Promise<IDBDatabase>((done) => (request.onsuccess = () => done(request.result)));
  });

/** Stalls the worker's writes with a transaction that lasts until the page ends. */
async function stallWrites(page: Page) {
  await (
    await databaseOf(page)
  ).evaluate((db) => {
    const store = db.transaction('database', 'readwrite').objectStore('database');
    return new Promise<void>(function spin(started) {
      store.get('').onsuccess = () => (started(), spin(started));
    });
  });
}

/** Sends generated content, and returns the error code of the call, or null. */
async function sendFile(page: Page, peer: Device, size: number) {
  return (await appOf(page)).evaluate(
    ({ engine }, { conversation, size }) => {
      const data = new Blob([new Uint8Array(size).map((_, i) => i % 251)]);
      const files = [{ name: 'file.bin', mediaType: 'application/octet-stream', data } as any];
      return engine.sendFiles({ conversation, text: 'file', files }).then(
        () => null,
        (error) => error.problem.code,
      );
    },
    { conversation: peer.id, size },
  );
}

async function expectLastFile(page: Page, peer: Device, size: number) {
  const { items } = await engineOf(page).getMessages({ conversation: peer.id });
  const digest = await (
    await appOf(page)
  ).evaluate(async ({ engine }, attachment) => {
    const content = await (await engine.download({ attachment })).arrayBuffer();
    return [...new Uint8Array(await crypto.subtle.digest('SHA-256', content))];
  }, items.at(-1)!.attachments[0].id);
  const expected = new Uint8Array(size).map((_, i) => i % 251);
  expect(digest).toEqual([...createHash('sha256').update(expected).digest()]);
}

test('nothing leaves the worker before its writes are durable', async ({ alice, bob }) => {
  await alice.send(bob, 'before');
  await expectTexts(bob.page, alice, ['before']);
  await stallWrites(alice.page);
  const outputs = await (
    await appOf(alice.page)
  ).evaluateHandle((app, conversation) => {
    const seen: unknown[] = [];
    app.engine.send({ conversation, text: 'stalled' }).then(() => seen.push('result'));
    app.onEvent('messages', ({ added }) => seen.push(...added));
    return seen;
  }, bob.id);
  const [worker] = alice.page.workers();
  const frames = await worker.evaluate<number>('frames');
  await bob.send(alice, 'incoming');
  await expect.poll(() => worker.evaluate('frames'), POLL).toBeGreaterThan(frames);
  // Bob's round trip to the server follows whatever Alice's engine might have transmitted.
  await bob.engine.refreshKeys({ account: alice.id });
  expect(await outputs.jsonValue()).toEqual([]);
  expect(await textsOf(bob.page, alice)).toEqual(['before', 'incoming']);
  await crash(alice.page);

  // The incoming message was not acknowledged, and no ratchet key has been used twice.
  const page = await openTab(alice);
  await expect.poll(() => textsOf(page, bob), POLL).toContain('incoming');
  await engineOf(page).send({ conversation: bob.id, text: 'after' });
  const texts = (await textsOf(page, bob)).sort();
  await expect.poll(async () => (await textsOf(bob.page, alice)).sort(), POLL).toEqual(texts);
});

test('a kill or a take-over amid writes loses no confirmed message', async ({ alice, bob }) => {
  const confirmed: string[] = [];
  await alice.context.exposeFunction('onConfirmed', (text: string) => confirmed.push(text));
  let page = alice.page;
  for (const [round, ending] of ['kill', 'take-over', 'kill', 'take-over'].entries()) {
    const next = ending === 'take-over' ? await openTab(alice) : null;
    const wanted = confirmed.length + 5 + round;
    await (
      await appOf(page)
    ).evaluate(
      ({ engine }, [conversation, prefix]) => {
        const flood = async () => {
          for (let i = 0; i < 150; i++) {
            await engine.send({ conversation, text: prefix + i });
            await (window as any).onConfirmed(prefix + i);
          }
        };
        flood().catch(() => {});
      },
      [bob.id, `${round}.`],
    );
    await expect.poll(() => confirmed.length, POLL).toBeGreaterThan(wanted);
    if (next) {
      await next.getByRole('button', { name: 'Use here' }).click();
      await expect(page.getByRole('button', { name: 'Use here' })).toBeVisible();
      await page.close();
    } else {
      await crash(page);
    }
    page = next ?? (await openTab(alice));
    expect(await textsOf(page, bob)).toEqual(expect.arrayContaining(confirmed));
  }
  await expectTexts(bob.page, alice, await textsOf(page, bob));
});

test('a worker does not overwrite the transaction of another', async ({ alice, bob }) => {
  const [worker] = alice.page.workers();
  const replaced = new Promise((resolve) => worker.once('close', resolve));
  await (
    await databaseOf(alice.page)
  ).evaluate((db) => {
    const store = db.transaction('database', 'readwrite').objectStore('database');
    return new Promise((resolve) => (store.put(1e6, 'version').onsuccess = resolve));
  });
  await bob.send(alice, 'one');
  await replaced;
  await expectTexts(alice.page, bob, ['one']);
});

test('attachments of several blocks are sent, received and deleted', async ({ alice, bob }) => {
  const { page } = alice;
  const countBlocks = async () =>
    (await databaseOf(page)).evaluate((db) => {
      const range = IDBKeyRange.bound(['attachments/'], ['attachments0']);
      const request = db.transaction('files').objectStore('files').count(range);
      return new Promise((resolve) => (request.onsuccess = () => resolve(request.result)));
    });
  expect(await sendFile(page, bob, 9_000_000)).toBe(null);
  await expectTexts(bob.page, alice, ['file']);
  await expectLastFile(bob.page, alice, 9_000_000);
  expect(await sendFile(bob.page, alice, 5_000_000)).toBe(null);
  await expectTexts(page, bob, ['file', 'file']);
  await expectLastFile(page, bob, 5_000_000);

  await page.reload();
  await alice.waitUntilOnline();
  await alice.context.setOffline(true);
  await expectLastFile(page, bob, 5_000_000);
  expect(await countBlocks()).toBeGreaterThanOrEqual(14);
  await alice.engine.clearConversation({ conversation: bob.id });
  await expect.poll(countBlocks, POLL).toBe(0);
});

test.describe(() => {
  test.use({ quota: 14_000_000 });

  test('a restarted engine deletes the file that has filled the quota', async ({ alice, bob }) => {
    const { page } = alice;
    await patchWorker(alice, `${NO_FILE_SYSTEM}; ${STAY_FULL}`);
    await page.reload();
    await alice.send(bob, 'before');
    const restarted = page.waitForEvent('worker');
    expect(await sendFile(page, bob, 20_000_000)).toBe('storage');
    await alice.send(bob, 'lost').catch(() => {});
    await restarted;
    await sendWhenPossible(alice, bob, 'after');
    await expectTexts(bob.page, alice, ['before', 'after']);
  });

  test('a full quota is an error, and loses nothing', async ({ alice, bob, server }) => {
    const { page } = alice;
    const sent: string[] = [];
    const long = (label: string) => `${label} `.padEnd(30_000, 'x');
    const session = await alice.context.newCDPSession(page);
    const setQuota = (quotaSize: number) =>
      session.send('Storage.overrideQuotaForOrigin', { origin: server.url, quotaSize });

    await test.step('a file that does not fit leaves room for messages', async () => {
      expect(await sendFile(page, bob, 20_000_000)).toBe('storage');
      await sendWhenPossible(alice, bob, long('first'));
      sent.push('first');
    });

    await test.step('a message that does not fit is refused, and is not transmitted', async () => {
      await (
        await databaseOf(page)
      ).evaluate(async (db) => {
        for (let i = 0, fits = true; fits; i++) {
          const transaction = db.transaction('files', 'readwrite');
          const filler = () => crypto.getRandomValues(new Uint8Array(65536));
          transaction.objectStore('files').put(new Blob(Array.from({ length: 8 }, filler)), i);
          fits = await new Promise<boolean>((resolve) => {
            transaction.oncomplete = transaction.onabort = (e) => resolve(e.type === 'complete');
          });
        }
      });
      for (let error; !error;) {
        const label = `a${sent.length}`;
        expect(sent.length).toBeLessThan(200);
        await alice.send(bob, long(label)).then(
          () => sent.push(label),
          (cause) => expect((error = cause).message).toMatch(/full|space/),
        );
      }
      await setQuota(1);
      await expectTexts(page, bob, sent);
    });

    await test.step('the history stays readable, and the composer keeps its text', async () => {
      await alice.openChat(bob);
      await bob.send(alice, 'waiting');
      await expect(page.getByRole('alert').filter({ hasText: 'Storage is full' })).toBeVisible();
      await expectTexts(page, bob, sent);
      await write(page, 'refused');
      await expect(page.getByText(/can’t save data/)).toBeVisible();
      await expect(page.getByRole('textbox', { name: 'Message' })).toHaveValue('refused');
      await page.reload();
      await expect(message(page, `${sent.at(-1)} x`)).toBeVisible();
    });

    await test.step('both sides converge when space returns', async () => {
      await setQuota(1e9);
      const all = [...sent, 'waiting'].sort();
      for (const [device, peer] of [
        [alice, bob],
        [bob, alice],
      ]) {
        const sorted = () => textsOf(device.page, peer).then((texts) => texts.sort(), String);
        await expect.poll(sorted, { ...POLL, timeout: 40_000 }).toEqual(all);
      }
      await expect(page.getByText('Storage is full')).toBeHidden();
    });
  });
});

test('a profile keeps its backend when the browser changes', async ({ alice, bob, server }) => {
  const { page } = alice;
  await alice.send(bob, 'Kept');
  await alice.openChat(bob);

  await test.step('the file system appears', async () => {
    await patchWorker(alice, '');
    await page.reload();
    await expect(message(page, 'Kept')).toBeVisible();
  });

  await test.step('the file system disappears, and returns', async () => {
    await page.goto('/?profile=files');
    const { id } = await alice.register('Carol');
    await patchWorker(alice, NO_FILE_SYSTEM);
    await page.reload();
    await expect(page.getByText(/no longer gives access to the files/)).toBeVisible();
    await patchWorker(alice, '');
    await page.reload();
    expect((await alice.engine.getStatus()).account).toBe(id);
  });

  await test.step('deleted storage is reported', async () => {
    await page.goto('/');
    await expect(page.getByText('Kept')).toBeVisible();
    const session = await alice.context.newCDPSession(page);
    await session.send('Storage.clearDataForOrigin', { origin: server.url, storageTypes: 'all' });
    await expect(page.getByText('Your browser deleted Quipu’s data')).toBeVisible();
  });
});

test('a private window warns that its data will end', async ({ newDevice }) => {
  const device = await newDevice({ ...OPTIONS, persistent: false });
  const { page } = device;
  const denied = `Promise.reject(new DOMException('denied', 'SecurityError'))`;
  await patchWorker(device, `navigator.storage.getDirectory = () => ${denied}`);
  await page.goto('/');
  const warning = page.getByRole('status').filter({ hasText: 'This is a private window.' });
  await expect(warning).toBeVisible();
  await checkScreen(page, 'private-welcome');
  await device.register('Alice');
  await page.reload();
  await expect(warning.getByRole('button', { name: 'Dismiss' })).toBeVisible();
  await checkScreen(page, 'private-banner');
});
