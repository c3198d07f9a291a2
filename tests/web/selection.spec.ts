// Selecting several messages, going to a date, and finding an emoji.
import type { Page } from '@playwright/test';
import { appOf, checkScreen, expect, introduce, message, POLL, test, timeline } from './lib';
import { screenOf } from './lib/chats';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });

test('several messages are copied, forwarded and deleted', async ({ newUser, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { permissions: ['clipboard-read', 'clipboard-write'] }),
    newTerminalUser('Bob'),
  ]);
  const { page } = alice;
  const { dialog, answer, choose, main } = screenOf(page);
  async function select(first: string, ...others: string[]) {
    await message(page, first).getByRole('time').click({ button: 'right' });
    await choose('Select');
    for (const text of others) await message(page, text).click();
    await expect(main.getByRole('heading')).toHaveText(`Selected: ${others.length + 1}`);
  }
  await introduce(alice, bob);
  const group = await alice.engine.groupCreate({ title: 'Notes', members: [] });
  await alice.openChat(bob);
  await bob.run('send', 'Alice', 'One');
  await expect(message(page, 'One')).toBeVisible();
  const ids = [];
  for (const text of ['Two', 'Three', 'Four']) ids.push(await alice.send(bob, text));
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);

  await select('Three', 'One', 'Four');
  await checkScreen(page, 'timeline-selection');
  await alice.engine.deleteLocally({ message: ids[2] });
  await alice.openChat(group);
  await alice.openChat(bob);
  await expect(main.getByRole('heading')).toHaveText('Selected: 2');
  await button(page, 'Copy').click();
  await expect
    .poll(() => page.evaluate(() => navigator.clipboard.readText()))
    .toMatch(/^\[.+\] Bob: One\n\[.+\] Alice: Three$/);

  await select('Two', 'One');
  await button(page, 'Forward').click();
  await dialog.getByRole('checkbox', { name: 'Notes' }).check();
  await answer('Forward');
  await expect(page.getByText('Messages forwarded')).toBeVisible();
  const { items } = await alice.engine.getMessages({ conversation: group });
  expect(items.filter((m) => m.forwarded).map((m) => m.text)).toEqual(['One', 'Two']);

  await select('Two', 'One');
  await button(page, 'Delete').click();
  await expect(dialog.getByRole('button', { name: /^Delete/ })).toHaveText(['Delete for me']);
  await answer('Cancel');
  await page.keyboard.press('Escape');
  await select('Two', 'Three');
  await button(page, 'Delete').click();
  await expect(dialog).toContainText('Delete 2 messages?');
  await answer('Delete for everyone');
  await expect(message(page, 'You deleted this message')).toHaveCount(2);
});

test('a date leads to its first message, and emoji are quick to find', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  const { dialog, answer, choose } = screenOf(page);
  const input = page.getByRole('textbox', { name: 'Message', exact: true });
  await introduce(alice, bob);
  await (
    await appOf(page)
  ).evaluate(
    ({ engine }, conversation) =>
      Promise.all(
        Array.from({ length: 70 }, (_, i) => engine.send({ conversation, text: `[${i}]` })),
      ),
    bob.id,
  );
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await alice.openChat(bob);

  await test.step('in the browser and in the terminal', async () => {
    await expect(message(page, '[69]')).toBeInViewport();
    await button(page, 'Chat options').click();
    await choose('Go to date');
    await dialog.getByLabel('Date').fill('2020-02-29');
    await checkScreen(page, 'timeline-date');
    await answer('Go');
    await expect(timeline(page).locator('.timeline-flash')).toContainText('[0]');
    await expect(message(page, '[0]')).toBeInViewport();
    const since = (date: string) => bob.json('history', '--sync', '--since', date, '--count', '2');
    expect((await since('2020-02-29')).flatMap((line) => line.text ?? [])).toEqual(['[0]', '[1]']);
    expect((await since('2999-01-01')).flatMap((line) => line.text ?? [])).toEqual([]);
  });

  await test.step('a name after a colon is completed', async () => {
    await input.pressSequentially('Good :thumbs');
    await expect(page.getByRole('option')).toHaveText([/Thumbs up/, /Thumbs down/]);
    await checkScreen(page, 'composer-emoji-completion');
    await input.press('Enter');
    await expect(input).toHaveValue(/^Good 👍\ufe0f?$/);
    await input.fill('Re:thumbs');
    await expect(page.getByRole('option')).toHaveCount(0);
    await input.clear();
  });

  await test.step('the picker has tabs, and remembers what was used', async () => {
    await button(page, 'Emoji').click();
    await expect(page.getByRole('gridcell').first()).toBeVisible();
    await button(page, 'Food and drink').click();
    await expect(button(page, 'Food and drink')).toHaveAttribute('aria-current', 'true');
    await page.getByRole('gridcell', { name: 'Grapes' }).click();
    await expect(input).toHaveValue('🍇');
    await alice.engine.getStatus(); // The list has been stored by then.
    await page.reload();
    await button(page, 'Emoji').click();
    const recent = page.getByRole('group', { name: 'Recently used' }).getByRole('button');
    await expect(recent).toHaveText([/🍇/, /👍/]);
    await expect(page.getByRole('gridcell').first()).toBeVisible();
    await checkScreen(page, 'composer-emoji-recent');
  });
});
