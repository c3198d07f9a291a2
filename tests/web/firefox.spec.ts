// What Firefox adds to the core flow: a push service that can be configured, and another WebRTC
// implementation.
import { appOf, Device, expect, introduce, message, POLL, test } from './lib';
import { FirefoxPushService, notificationsOf } from './lib/push';

test('a message wakes the closed app through its push subscription', async ({
  server: shared,
  startServer,
  newDevice,
  newTerminalUser,
}) => {
  const service = new FirefoxPushService();
  const server = await startServer(await service.start(shared.dir));
  const [alice, bob] = await Promise.all([
    newDevice({ server, persistent: true, firefoxUserPrefs: service.preferences }),
    newTerminalUser('Bob', server),
  ]);
  const { page } = alice;
  const expectSubscribed = async () => {
    await (
      await appOf(page)
    ).evaluate((app) => app.navigate({ sidebar: 'settings/notifications' }));
    await expect(page.getByText('You are also notified while Quipu is closed')).toBeVisible();
    expect(service.subscriptions.size).toBe(1);
  };
  await expect.poll(() => service.connected, POLL).toBe(true);
  await alice.register('Alice');
  await introduce(alice, bob);
  await expectSubscribed();

  await test.step('the service worker shows a notification without the content', async () => {
    await page.goto('/icon.svg');
    expect(await notificationsOf(page)).toEqual([]);
    await bob.run('send', 'Alice', 'A secret');
    await expect.poll(() => notificationsOf(page), POLL).toEqual(['Quipu: You have new messages']);
  });

  await test.step('the opened app has the message, and keeps the subscription', async () => {
    const before = [...service.subscriptions];
    await page.goto('/');
    await alice.openChat(bob);
    await expect(message(page, 'A secret')).toBeVisible();
    await expect.poll(() => notificationsOf(page), POLL).toEqual([]);
    await expectSubscribed();
    expect([...service.subscriptions]).toEqual(before);
  });

  await test.step('turning notifications off ends the subscription', async () => {
    await page.getByRole('switch', { name: /^Show notifications/ }).uncheck();
    await expect.poll(() => service.subscriptions.size, POLL).toBe(0);
  });
});

test('Firefox and Chromium call each other', async ({ playwright, newUser, server, problems }) => {
  const { launchOptions } = test.info().config.projects[0].use;
  const chromium = await playwright.chromium.launch({ ...launchOptions, channel: undefined });
  const context = await chromium.newContext({ permissions: ['camera', 'microphone'] });
  problems.watch(context);
  const bob = new Device(server, await context.newPage());
  await bob.page.goto(server.url);
  const firefoxUserPrefs = {
    'media.navigator.streams.fake': true,
    'media.navigator.permission.disabled': true,
    'media.peerconnection.ice.loopback': true,
  };
  const alice = await newUser('Alice', { persistent: true, firefoxUserPrefs });
  await introduce(alice, await bob.register('Bob'));

  const screen = ({ page }: Device) => page.getByRole('dialog', { name: /^Call with/ });
  /** Counts the videos that have shown a second: the local one and the remote one. */
  const playing = (device: Device) =>
    screen(device)
      .locator('video')
      .evaluateAll(
        (all: HTMLVideoElement[]) => all.filter((v) => v.videoWidth && v.currentTime > 1).length,
      );
  for (const [caller, callee] of [
    [alice, bob],
    [bob, alice],
  ]) {
    await caller.openChat(callee);
    await caller.page.getByRole('button', { name: 'Video call', exact: true }).click();
    await screen(callee).getByRole('button', { name: 'Answer', exact: true }).click();
    for (const device of [caller, callee]) {
      await expect(screen(device).getByRole('timer')).toBeVisible({ timeout: 30_000 });
      await expect.poll(() => playing(device), POLL).toBe(2);
    }
    await screen(caller).getByRole('button', { name: 'End call' }).click();
    for (const device of [caller, callee]) await expect(screen(device)).toBeHidden();
  }
  await chromium.close();
});
