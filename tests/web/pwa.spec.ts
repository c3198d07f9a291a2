// Installation, offline use, updates and notifications.
import type { Page } from '@playwright/test';
import fs from 'node:fs';
import path from 'node:path';
import { appOf, checkScreen, Device, expect, introduce, POLL, ROOT, test } from './lib';
import { ChromiumPushService, notificationsOf } from './lib/push';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const composer = (page: Page) => page.getByRole('textbox', { name: 'Message', exact: true });
const timeline = (page: Page) => page.getByRole('log', { name: 'Messages' });
const banners = (page: Page) => page.getByRole('region', { name: 'Notices' });
const show = async (page: Page, sidebar: string) =>
  (await appOf(page)).evaluate((app, sidebar) => app.navigate({ sidebar }), sidebar);

/** Returns the paths in each version's cache. */
const cachedFiles = (page: Page) =>
  page.evaluate(async () => {
    const names = (await caches.keys()).filter((name) => name.startsWith('quipu-app '));
    const requests = await Promise.all(names.map(async (name) => (await caches.open(name)).keys()));
    return requests.map((list) => list.map(({ url }) => new URL(url).pathname));
  });

/** Skips the delay after which the app asks the service worker to download and clean up. */
const completeCache = (page: Page) =>
  page.evaluate(() => navigator.serviceWorker.controller!.postMessage('complete'));

/** Publishes a copy of the build. With a suffix, its scripts have new names, as in a release. */
function deploy(root: string, suffix = '') {
  const build = path.join(ROOT, 'build/web');
  fs.cpSync(build, `${root}.new`, { recursive: true, filter: (file) => !/\.(br|gz)$/.test(file) });
  const scripts = fs.readdirSync(`${root}.new/assets`).filter((name) => name.endsWith('.js'));
  const rename = (text: string) =>
    scripts.reduce((text, name) => text.replaceAll(name, name.replace(/js$/, `${suffix}js`)), text);
  for (const file of ['index.html', 'sw.js', ...scripts.map((name) => `assets/${name}`)]) {
    const text = rename(fs.readFileSync(`${root}.new/${file}`, 'utf8'));
    fs.rmSync(`${root}.new/${file}`);
    fs.writeFileSync(
      `${root}.new/${rename(file)}`,
      text.replace('BUILD = {"version":"', `$&${suffix}`),
    );
  }
  fs.rmSync(root, { recursive: true, force: true });
  fs.renameSync(`${root}.new`, root);
}

test('the app installs, works offline and updates', async ({
  server: shared,
  startServer,
  newUser,
  newTerminalUser,
}) => {
  const root = path.join(shared.dir, 'web');
  deploy(root);
  const server = await startServer({ 'web.root': root });
  const [alice, bob] = await Promise.all([
    newUser('Alice', { server, persistent: true }),
    newTerminalUser('Bob', server),
  ]);
  const { page } = alice;
  await introduce(alice, bob);
  await bob.run('send', 'Alice', 'Before the outage');
  await alice.openChat(bob);
  await expect(timeline(page)).toContainText('Before the outage');
  const office = await alice.context.newPage();

  await test.step('each profile is installable as an app that opens that profile', async () => {
    await office.goto('/?profile=office');
    for (const [tab, start] of [
      [page, '/'],
      [office, '/?profile=office'],
    ] as const) {
      await expect(tab.locator('link[rel=manifest]')).toBeAttached();
      const cdp = await alice.context.newCDPSession(tab);
      const { errors, manifest } = await cdp.send('Page.getAppManifest');
      expect(errors).toEqual([]);
      expect(manifest).toMatchObject({ id: server.url + start, startUrl: server.url + start });
      expect(await cdp.send('Page.getInstallabilityErrors')).toEqual({ installabilityErrors: [] });
    }
    await page.bringToFront();
  });

  await test.step('it opens offline, and a queued message is delivered once', async () => {
    await expect.poll(async () => (await cachedFiles(page)).join(), POLL).toContain('/assets/en-');
    await server.stop();
    await (await alice.context.newCDPSession(page)).send('Network.clearBrowserCache');
    await page.reload();
    await expect(timeline(page)).toContainText('Before the outage');
    await composer(page).fill('Written offline');
    await composer(page).press('Enter');
    await expect(banners(page)).toContainText('You are offline. 1 message will be sent');
    await checkScreen(page, 'pwa-offline');
    await page.reload();
    await expect(banners(page)).toContainText('1 message will be sent');

    await server.start();
    await expect(banners(page)).toBeHidden({ timeout: 60_000 });
    await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
    expect((await bob.run('history', '--sync', 'Alice')).match(/Written offline/g)).toHaveLength(1);
  });

  await test.step('the cache holds the whole build and nothing else', async () => {
    await completeCache(page);
    const built = (fs.readdirSync(root, { recursive: true }) as string[])
      .filter((file) => file.includes('.') && !['sw.js', 'notifications.js'].includes(file))
      .map((file) => `/${file.replace('index.html', '')}`);
    await expect
      .poll(async () => (await cachedFiles(page)).flat().sort(), POLL)
      .toEqual(built.sort());
  });

  const entryOf = (tab: Page) => tab.locator('script[type=module]').getAttribute('src');
  await test.step('an update waits for the user, and keeps the draft and the queue', async () => {
    await server.stop();
    deploy(root, 'v2.');
    await server.start();
    await alice.engine.connect();
    await expect(banners(page)).toContainText('A new version');
    await checkScreen(page, 'pwa-update');
    await page.reload();
    expect(await entryOf(page)).not.toContain('v2.');

    await server.stop();
    await composer(page).fill('Queued across the update');
    await composer(page).press('Enter');
    await expect(timeline(page)).toContainText('Queued across the update');
    await composer(page).fill('A draft');
    await Promise.all([page.waitForEvent('load'), button(page, 'Update').click()]);
    expect(await entryOf(page)).toContain('v2.');
    await expect(composer(page)).toHaveValue('A draft');
    await server.start();
    await page.evaluate(() => dispatchEvent(new Event('online')));
    await expect(banners(page)).toBeHidden();
    await expect
      .poll(() => bob.run('history', '--sync', 'Alice'))
      .toContain('Queued across the update');
  });

  await test.step('the old version remains for as long as a tab uses it', async () => {
    await completeCache(page);
    await office.bringToFront();
    await button(office, 'Continue with phone number').click();
    await expect(office.getByLabel('Country or region')).toBeVisible();
    expect(await entryOf(office)).not.toContain('v2.');
    expect(await cachedFiles(page)).toHaveLength(2);
    await office.close();
    await expect
      .poll(() => completeCache(page).then(() => cachedFiles(page)), POLL)
      .toHaveLength(1);
  });
});

test('notifications appear while the app is hidden or closed', async ({
  server: shared,
  startServer,
  newDevice,
  newUser,
  newTerminalUser,
}) => {
  const service = new ChromiumPushService();
  const server = await startServer(await service.start(shared.dir));
  const [alice, bob, stranger] = await Promise.all([
    newDevice({ server, persistent: true, path: null }),
    newUser('Bob', { server, permissions: ['microphone'] }),
    newTerminalUser('Mallory', server),
  ]);
  const { page, context } = alice;
  let generation = 1;
  await context.exposeFunction('subscribe', (name: string) =>
    service.subscription(name + generation),
  );
  await context.addInitScript(`PushManager.prototype.subscribe = async () => {
    const json = await subscribe(new URLSearchParams(location.search).get('profile') ?? 'default');
    return { toJSON: () => json };
  }`);
  await page.goto('/');
  await alice.register('Alice');
  await introduce(alice, bob);
  const expectShown = (...texts: string[]) =>
    expect.poll(() => notificationsOf(page), POLL).toEqual(texts);
  const workerOf = (profile: string) =>
    context.serviceWorkers().findLast((worker) => worker.url().includes(`profile=${profile}`))!;

  await test.step('the settings follow the permission', async () => {
    await show(page, 'settings/notifications');
    await context.grantPermissions([]);
    await expect(page.getByText('Notifications are blocked')).toBeVisible();
    await checkScreen(page, 'settings-notifications-denied');
    await context.grantPermissions(['notifications']);
    await expect(page.getByText('You are also notified while Quipu is closed')).toBeVisible();
    await checkScreen(page, 'settings-notifications');
  });

  await test.step('muted chats notify only for mentions, and requests show no text', async () => {
    // Playwright makes every page believe that it is visible and has the focus.
    await page.evaluate(() => (document.hasFocus = () => false));
    const group = await bob.engine.groupCreate({ title: 'Trip', members: [alice.id] });
    await expect
      .poll(() => alice.engine.getPeer({ id: group }), POLL)
      .toMatchObject({ profileName: 'Trip' });
    await alice.engine.setMuted({ conversation: group, untilMs: Date.now() + 3_600_000 });
    await bob.send(group, 'Muted');
    const mistake = await bob.send(alice, 'Wrong chat');
    await expectShown('Bob: Wrong chat');
    await bob.engine.edit({ message: mistake, text: 'Hello' });
    await expectShown('Bob: Hello');
    await bob.engine.send({
      conversation: group,
      text: '@Alice look',
      ranges: [{ style: 'mention', start: 0, length: 6, account: alice.id }],
    });
    await stranger.run('send', alice.id, 'Buy now');
    await expectShown('Bob: Hello', 'Quipu: New message request', 'Trip: Bob: @Alice look');
    for (const conversation of [group, stranger.id]) await alice.engine.markRead({ conversation });
    await page.getByRole('radio', { name: 'Name only' }).check();
    await bob.send(alice, 'A secret');
    await expectShown('Bob: New message');
  });

  await test.step('a click opens the chat', async () => {
    await workerOf('default').evaluate(`registration.getNotifications().then(([notification]) => {
      dispatchEvent(new NotificationEvent('notificationclick', { notification }));
    })`);
    await expect(timeline(page)).toContainText('A secret');
    await expectShown();
  });

  const office = new Device(server, await context.newPage());
  await test.step('a changed subscription is registered again', async () => {
    generation = 2;
    const registered = page.waitForResponse(
      (r) => r.request().postData()?.includes('default2') ?? false,
    );
    await workerOf('default').evaluate(
      `dispatchEvent(new ExtendableEvent('pushsubscriptionchange'))`,
    );
    expect((await registered).status()).toBe(204);
  });

  await test.step('a push reaches only its profile, in its language', async () => {
    await office.page.goto('/?profile=office');
    await office.register('Alice at office');
    await introduce(office, bob);
    await show(office.page, 'settings/notifications');
    await expect(office.page.getByText('You are also notified')).toBeVisible();
    await (
      await appOf(office.page)
    ).evaluate((app) => app.usePreferences.setState({ language: 'es' }));
    const scriptOf = `navigator.serviceWorker.getRegistration('notifications/office/')
      .then(({ active }) => active.state + active.scriptURL)`;
    await expect.poll(() => page.evaluate(scriptOf), POLL).toMatch(/^activated.*lang=es/);
    await office.page.close();
    await page.goto('/icon.svg');

    const cdp = await context.newCDPSession(page);
    const ids: Record<string, string> = {};
    cdp.on('ServiceWorker.workerRegistrationUpdated', ({ registrations }) => {
      for (const { scopeURL, registrationId } of registrations) ids[scopeURL] = registrationId;
    });
    await cdp.send('ServiceWorker.enable');
    async function deliver(profile: string, content: string) {
      const find = () =>
        service.received.find((m) => m.name === `${profile}2` && m.payload.includes(content));
      await expect.poll(find, POLL).toBeDefined();
      const registrationId = ids[`${server.url}/notifications/${profile}/`];
      await cdp.send('ServiceWorker.stopAllWorkers');
      await cdp.send('ServiceWorker.deliverPushMessage', {
        origin: server.url,
        registrationId,
        data: find()!.payload,
      });
    }
    service.received.length = 0;
    await bob.send(office, 'For office');
    await deliver('office', '"badge":1');
    await expect
      .poll(() => notificationsOf(page, 'office'), POLL)
      .toEqual(['Quipu (office): Tienes mensajes nuevos']);
    await expectShown();
    await bob.openChat(alice);
    await button(bob.page, 'Voice call').click();
    await deliver('default', '"call":true');
    await expectShown('Quipu: Incoming call');
  });

  await test.step('the opened app names the caller, and then reports the missed call', async () => {
    await page.addInitScript(() => (document.hasFocus = () => false));
    await page.goto('/');
    await expectShown('Bob: Incoming call');
    await button(bob.page, 'End call').click();
    await expectShown('Bob: Missed call');
  });

  await test.step('turning notifications off removes only that subscription', async () => {
    await show(page, 'settings/notifications');
    await expect(page.getByText('You are also notified')).toBeVisible();
    const removed = page.waitForResponse((r) => r.request().method() === 'DELETE');
    await page.getByRole('switch', { name: /^Show notifications/ }).uncheck();
    expect((await removed).status()).toBe(204);
    const scopes = await page.evaluate(async () =>
      (await navigator.serviceWorker.getRegistrations()).map(
        ({ scope }) => new URL(scope).pathname,
      ),
    );
    expect(scopes.sort()).toEqual(['/', '/notifications/office/']);
  });
});
