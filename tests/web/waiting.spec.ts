// Messages that cannot be sent yet.
import { checkScreen, expect, introduce, message, POLL, test, write } from './lib';

test('a waiting message shows its reason, and can be cancelled', async ({
  startServer,
  newUser,
  newTerminalUser,
}) => {
  const server = await startServer({ 'sends.burst': 2, 'sends.refill': '1h' });
  const [alice, bob] = await Promise.all([
    newUser('Alice', { server }),
    newTerminalUser('Bob', server),
  ]);
  const { page } = alice;
  const confirm = () => page.getByRole('dialog').getByRole('button', { name: 'Delete' }).click();
  await introduce(alice, bob);
  await alice.openChat(bob);

  await test.step('one that was written offline never leaves', async () => {
    await server.stop();
    await expect.poll(async () => (await alice.engine.getStatus()).state, POLL).not.toBe('online');
    await write(page, 'Meant for someone else');
    await message(page, 'Meant for').getByRole('button', { name: 'Cancel sending' }).click();
    await page.getByRole('button', { name: 'Keep message' }).click();
    await message(page, 'Meant for').getByRole('time').click({ button: 'right' });
    await page.getByRole('menuitem', { name: 'Cancel sending' }).click();
    await confirm();
    await expect(message(page, /Meant for|deleted/)).toHaveCount(0);
    await server.start();
    await alice.engine.connect();
  });

  await test.step('one that the server delays is explained', async () => {
    for (const text of ['One', 'Two', 'Three']) await write(page, text);
    await expect(message(page, 'Three')).toContainText('limits how fast you can write');
    await checkScreen(page, 'timeline-waiting');
    await message(page, 'Three').getByRole('button', { name: 'Cancel sending' }).click();
    await confirm();
    await expect(message(page, 'Three')).toHaveCount(0);
    await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  });

  const history = await bob.json('history', '--sync', '--all');
  expect(history.map(({ text }) => text)).toEqual(['One', 'Two']);
});
