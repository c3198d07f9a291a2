// The engine's bad days: several tabs, a killed page, a crashed worker, and full or deleted storage.
import type { Page } from '@playwright/test';
import { appOf, checkScreen, Device, engineOf, expect, introduce, POLL, test } from './lib';

const runtimeOf = async (page: Page) =>
  (await appOf(page)).evaluate((app) => app.useRuntime.getState());

const expectPhase = (page: Page, phase: string) =>
  expect.poll(async () => (await runtimeOf(page)).phase, POLL).toBe(phase);

async function textsOf(page: Page, peer: { id: string }): Promise<string[]> {
  const { items } = await engineOf(page).getMessages({ conversation: peer.id, limit: 1000 });
  return items.map(({ text }) => text);
}

const expectTexts = (page: Page, peer: { id: string }, texts: string[]) =>
  expect.poll(() => textsOf(page, peer), { ...POLL, timeout: 30_000 }).toEqual(texts);

/** Returns the error code of the call, or null if it succeeds. */
const trySend = async (page: Page, conversation: string, text: string) =>
  (await appOf(page)).evaluate(
    ({ engine }, draft) =>
      engine.send(draft).then(
        () => null,
        (error) => error.problem.code,
      ),
    { conversation, text },
  );

async function openTab(device: Device, path = '/'): Promise<Page> {
  const page = await device.context.newPage();
  await page.goto(path);
  return page;
}

const engineWorker = (page: Page) => page.workers().find((w) => /\/worker-/.test(w.url()))!;

test('a script cannot export the key that protects the database key', async ({ newUser }) => {
  const { page } = await newUser('Alice');
  const outcome = await page.evaluate(async () => {
    const resultOf = <T>(request: IDBRequest<T>) =>
      new Promise<T>((resolve) => (request.onsuccess = () => resolve(request.result)));
    const { name } = (await indexedDB.databases()).find((db) => db.name!.endsWith('device'))!;
    const store = (await resultOf(indexedDB.open(name!))).transaction('keys').objectStore('keys');
    const { wrappingKey } = (await resultOf(store.get('database'))).key;
    return crypto.subtle.exportKey('raw', wrappingKey).then(
      () => 'exported',
      (error) => error.name,
    );
  });
  expect(outcome).toBe('InvalidAccessError');
});

test('one tab at a time runs a profile', async ({ newUser }) => {
  const alice = await newUser('Alice');
  const first = alice.page;
  const bob = await new Device(alice.server, await openTab(alice, '/?profile=bob')).register('Bob');
  await introduce(alice, bob);
  const second = await openTab(alice);
  const useHere = (page: Page) => page.getByRole('button', { name: 'Use here' });

  await test.step('a second tab waits, and can take over', async () => {
    await expect(useHere(second)).toBeVisible();
    await checkScreen(second, 'other-tab');
    await alice.send(bob, 'one');
    await useHere(second).click();
    await expect(useHere(first)).toBeVisible();
    await engineOf(second).send({ conversation: bob.id, text: 'two' });
    await expectTexts(bob.page, alice, ['one', 'two']);
  });

  await test.step('a waiting call can be canceled', async () => {
    const app = await appOf(first);
    const code = await app.evaluate(({ engine }) =>
      engine.getPrivacy(undefined, AbortSignal.timeout(1)).catch((error) => error.problem.code),
    );
    expect(code).toBe('canceled');
  });

  await test.step('the waiting tab starts when the owner closes', async () => {
    await second.close();
    await expectPhase(first, 'ready');
    await bob.send(alice, 'three');
    await expectTexts(first, bob, ['one', 'two', 'three']);
  });

  await test.step('quick reloads do not lock the profile out', async () => {
    // Chromium can refuse a reload just after a commit. Any other error fails the test.
    async function reload(waitUntil: 'commit' | 'load', retries = 20) {
      try {
        await first.reload({ waitUntil });
      } catch (error) {
        if (!retries || !String(error).includes('Not attached to an active page')) throw error;
        await reload(waitUntil, retries - 1);
      }
    }
    for (const waitUntil of ['commit', 'load', 'load'] as const) await reload(waitUntil);
    await alice.waitUntilOnline();
  });

  await test.step('a frozen page lets another tab run, and queues when it resumes', async () => {
    // Chromium does not freeze a page under automation, so the test dispatches the events.
    await first.evaluate(() => document.dispatchEvent(new Event('freeze')));
    const third = await openTab(alice);
    await expectPhase(third, 'ready');
    await first.evaluate(() => document.dispatchEvent(new Event('resume')));
    await expect(useHere(first)).toBeVisible();
    await third.close();
    await alice.waitUntilOnline();
  });

  await test.step('a hidden tab starts and receives without animation frames', async () => {
    await first.addInitScript(() => {
      Object.defineProperty(document, 'hidden', { value: true });
      Object.defineProperty(document, 'visibilityState', { value: 'hidden' });
      window.requestAnimationFrame = () => 0;
    });
    await first.reload();
    await bob.send(alice, 'four');
    await expectTexts(first, bob, ['one', 'two', 'three', 'four']);
  });

  await test.step('an invalid profile name opens no storage', async () => {
    const page = await openTab(alice, '/?profile=../default');
    await expectPhase(page, 'failed');
    expect((await runtimeOf(page)).problem?.name).toBe('profile-name');
    expect(page.workers()).toEqual([]);
  });
});

test('a slow grant of the lock is not mistaken for another tab', async ({ newDevice }) => {
  const { page } = await newDevice({ path: null });
  await page.clock.install();
  await page.addInitScript(() => {
    const request = navigator.locks.request.bind(navigator.locks) as (...args: unknown[]) => never;
    const released = new Promise((resolve) => addEventListener('release-locks', resolve));
    navigator.locks.request = (...args: unknown[]) => released.then(() => request(...args));
  });
  await page.goto('/');
  await appOf(page);
  await page.clock.runFor(5000);
  expect((await runtimeOf(page)).phase).toBe('starting');
  await page.evaluate(() => dispatchEvent(new Event('release-locks')));
  await expectPhase(page, 'ready');
});

test('a page returns from the back/forward cache', async ({ newUser }) => {
  const cache = { persistent: true, ignoreDefaultArgs: ['--disable-back-forward-cache'] };
  const [alice, bob] = await Promise.all([newUser('Alice', cache), newUser('Bob')]);
  await introduce(alice, bob);
  const { page } = alice;
  await alice.openChat(bob);
  await page.getByRole('textbox').fill('A draft');
  await page.evaluate('window.restored = true');
  await page.goto('/readyz');

  const other = await openTab(alice);
  await bob.send(alice, 'While away');
  await expectTexts(other, bob, ['While away']);
  await (await appOf(other)).evaluate((app) => app.usePreferences.setState({ theme: 'dark' }));
  // goBack() would wait for a "load" event, which a restored page does not fire. The navigation
  // may destroy the script's context before it has returned.
  await page.evaluate('history.back()').catch(() => {});
  await expect(page.getByRole('button', { name: 'Use here' })).toBeVisible();
  await other.close();

  await expect(page.getByRole('log')).toContainText('While away');
  await expect(page.locator('html')).toHaveAttribute('data-theme', 'dark');
  await expect(page.getByRole('textbox')).toHaveValue('A draft');
  await page.getByRole('textbox').press('Enter');
  await expectTexts(bob.page, alice, ['While away', 'A draft']);
  expect(await page.evaluate('window.restored')).toBe(true);
});

test('queued messages survive a crash', async ({ newUser, server, problems }) => {
  const [alice, bob] = await Promise.all([newUser('Alice', { persistent: true }), newUser('Bob')]);
  await introduce(alice, bob);
  const texts = Array.from({ length: 20 }, (_, i) => `message ${i}`);
  let page = alice.page;

  await test.step('the page is killed while the server is down', async () => {
    await server.stop();
    for (const text of texts.slice(0, 10)) await alice.send(bob, text);
    const session = await alice.context.newCDPSession(page);
    session.send('Page.crash').catch(() => {}); // It never responds.
    await page.waitForEvent('crash');
    await server.start();
    page = await openTab(alice);
    expect(await textsOf(page, bob)).toEqual(texts.slice(0, 10));
  });

  await test.step('the worker crashes, which fails the calls in progress', async () => {
    problems.allow(/injected crash/);
    await server.stop();
    for (const text of texts.slice(10)) await engineOf(page).send({ conversation: bob.id, text });
    const call = await (
      await appOf(page)
    ).evaluateHandle(({ engine }, account) => {
      return { name: engine.refreshKeys({ account }).catch((error) => error.problem.name) };
    }, bob.id);
    await engineWorker(page).evaluate(`setTimeout(() => { throw new Error('injected crash') })`);
    expect(await call.evaluate(({ name }) => name)).toBe('crashed');
    expect(await trySend(page, bob.id, 'refused')).toBe('stopped');
    await expectPhase(page, 'failed');
    await checkScreen(page, 'engine-failed');
    await server.start();
    await Promise.all([
      page.waitForEvent('load'),
      page.getByText('Reload', { exact: true }).click(),
    ]);
  });

  await test.step('each message arrives once when the network returns', async () => {
    await bob.page.evaluate(() => dispatchEvent(new Event('online')));
    await expectTexts(bob.page, alice, texts);
  });
});

test('full and deleted storage lose nothing silently', async ({ newUser, server }) => {
  const [alice, bob] = await Promise.all([newUser('Alice', { persistent: true }), newUser('Bob')]);
  await introduce(alice, bob);
  const { page } = alice;
  const origin = server.url;
  const session = await alice.context.newCDPSession(page);
  const large = (label: string) => `${label} `.padEnd(30_000, 'x');
  const labelsOf = async (p: Page, peer: Device) =>
    (await textsOf(p, peer)).map((text) => text.split(' ')[0]).sort();
  const expected: string[] = [];

  await test.step('sending fails when the storage is full', async () => {
    await session.send('Storage.overrideQuotaForOrigin', { origin, quotaSize: 1 });
    // The browser reserves space for an open file in advance, so some writes still succeed.
    let code;
    while (!(code = await trySend(page, bob.id, large(`a${expected.length}`)))) {
      expect(expected.push(`a${expected.length}`)).toBeLessThan(500);
    }
    expect(code).toBe('storage');
  });

  await test.step('the history stays readable after a reload', async () => {
    await page.reload();
    expect(await labelsOf(page, bob)).toEqual([...expected].sort());
    for (let i = 0; i < 5; i++) await bob.send(alice, large(`b${i}`));
    expected.push('b0', 'b1', 'b2', 'b3', 'b4');
    await expect(page.getByRole('alert').filter({ hasText: /storage/i })).toBeVisible();
    await checkScreen(page, 'storage-full');
  });

  await test.step('both sides converge when space returns', async () => {
    await session.send('Storage.overrideQuotaForOrigin', { origin });
    expected.sort();
    const patiently = { ...POLL, timeout: 40_000 };
    await expect.poll(() => labelsOf(page, bob), patiently).toEqual(expected);
    await expect.poll(() => labelsOf(bob.page, alice), patiently).toEqual(expected);
  });

  await test.step('deleting the storage stops the running engine', async () => {
    const storageTypes = 'file_systems,indexeddb,cache_storage,local_storage';
    await session.send('Storage.clearDataForOrigin', { origin, storageTypes });
    await expectPhase(page, 'evicted');
    expect(await trySend(page, bob.id, 'refused')).toBe('storage');
    await page.reload();
    await expectPhase(page, 'evicted');
    await checkScreen(page, 'evicted');
  });

  await test.step('starting again deletes all data of this profile only', async () => {
    const other = await new Device(server, await openTab(alice, '/?profile=b')).register('Other');
    await page.evaluate(async () => {
      localStorage.setItem('quipu/default/leftover', '1');
      await caches.open('quipu/default/leftover');
    });
    await Promise.all([
      page.waitForEvent('load'),
      page.getByRole('main').getByRole('button').first().click(),
    ]);
    expect((await alice.engine.getStatus()).state).toBe('no_account');
    const names = await page.evaluate(async () => [
      ...Object.keys(localStorage),
      ...(await caches.keys()),
    ]);
    expect(names).not.toContain('quipu/default/leftover');
    await other.page.reload();
    expect((await other.engine.getStatus()).account).toBe(other.id);
  });
});
