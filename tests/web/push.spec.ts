// Web Push from end to end, with a subscription that the browser creates. It runs only in Firefox,
// whose push service can be configured.
import { appOf, expect, introduce, message, POLL, test } from './lib';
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
    await page.getByRole('switch').uncheck();
    await expect.poll(() => service.subscriptions.size, POLL).toBe(0);
  });
});
