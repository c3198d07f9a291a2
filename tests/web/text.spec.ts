// Formatting, mentions and search.
import type { Page } from '@playwright/test';
import { checkScreen, expect, introduce, message, test, timeline, write } from './lib';
import type { Device, Terminal } from './lib';

const input = (page: Page) => page.getByRole('textbox', { name: 'Message', exact: true });
const lastText = (page: Page) => timeline(page).locator('.timeline-text').last();
const chatList = (page: Page) => page.getByRole('list', { name: 'Chat list' });

async function choose(page: Page, text: string, action: string) {
  await message(page, text).first().getByRole('time').click({ button: 'right' });
  await page.getByRole('menuitem', { name: action, exact: true }).click();
}

test('what was written is what arrives', async ({ newUser }) => {
  const [alice, ann] = await Promise.all([newUser('Alice'), newUser('Ann')]);
  const [a, b] = [alice.page, ann.page];
  await introduce(alice, ann);
  await alice.engine.setContact({ account: ann.id, name: 'Annie' });
  const group = await alice.engine.groupCreate({ title: 'Trip', members: [ann.id] });
  await Promise.all([alice.openChat(group), ann.openChat(group)]);

  await test.step('punctuation, and a text from the API, are not formatted', async () => {
    await write(a, '好的~明天见~ ^_^ отчёт_за_май ^_^ \\*stars*');
    await expect(lastText(b)).toHaveText('好的~明天见~ ^_^ отчёт_за_май ^_^ *stars*');
    await alice.send(group, '*verbatim*');
    await expect(lastText(b)).toHaveText('*verbatim*');
  });

  await test.step('only the mention that was picked is one, wherever it moves', async () => {
    await input(a).pressSequentially('@An\nor office@Annie.example');
    await input(a).press('Home');
    await input(a).pressSequentially('@Annie 😀 *ask ');
    await input(a).press('End');
    await input(a).pressSequentially(' today* \\_ok_');
    await expect
      .poll(async () => JSON.stringify(await alice.engine.getValues({ prefix: 'draft/' })))
      .toContain('_ok_');
    await a.reload();
    await expect(input(a)).toHaveValue(/_ok_$/);
    await input(a).press('Enter');
    await expect(lastText(b)).toHaveText('@Annie 😀 ask @Ann or office@Annie.example today _ok_');
    await expect(lastText(b).locator('strong mark')).toHaveText('@Ann');
    await expect(chatList(b)).toContainText('ask @Ann or');
  });

  await test.step('an edit starts with the markers and keeps the mention', async () => {
    await input(a).press('ArrowUp');
    await expect(input(a)).toHaveValue(
      '@Annie 😀 *ask @Annie or office@Annie.example today* \\_ok_',
    );
    await input(a).pressSequentially(' `now`\n');
    await expect(lastText(b).getByRole('code')).toHaveText('now');
    await expect(lastText(b).locator('strong mark')).toHaveText('@Ann');
  });

  await test.step('a quote and a forwarded copy show the name', async () => {
    await choose(b, 'office', 'Reply');
    await write(b, 'Will do');
    await expect(message(a, 'Will do')).toContainText('ask @Annie or');
    await choose(a, 'office@Annie.example today _ok_ now', 'Edit');
    await expect(input(a)).toHaveValue(/now`$/);
    await input(a).press('Home');
    await input(a).pressSequentially('Hey \n');
    await expect(message(b, 'Will do')).toContainText('Hey @Annie 😀 ask @Ann or');
    await checkScreen(a, 'text-formatting');
    const { items } = await alice.engine.getMessages({ search: 'office' });
    await alice.engine.forward({ message: items[0].id, conversation: group });
    await expect(message(b, 'Forwarded').locator('strong mark')).toHaveText('@Ann');
  });

  await test.step('a mention whose name is changed becomes text', async () => {
    await input(a).pressSequentially('@An\n');
    for (const key of ['Backspace', 'Backspace', 'x', 'Enter']) await input(a).press(key);
    await expect(lastText(b)).toHaveText('@Annix');
  });

  await test.step('an edit keeps formatting that markers cannot express', async () => {
    const ranges = [{ style: 'bold' as const, start: 2, length: 6, account: null }];
    await alice.engine.send({ conversation: group, text: 'unbelievable', ranges });
    await expect(lastText(a)).toHaveText('unbelievable');
    await input(a).press('ArrowUp');
    await expect(input(a)).toHaveValue('unbelievable');
    await input(a).press('Home');
    await input(a).pressSequentially('So \n');
    await expect(lastText(b)).toHaveText('So unbelievable');
    await expect(lastText(b).getByRole('strong')).toHaveText('believ');
  });
});

test('a search finds its words in any order, also in indexed messages', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  await introduce(alice, bob);
  const sender = bob.spawn('send', 'Alice');
  sender.writeLine('Hi, Bob here, is this you? 明天见');
  for (let i = 0; i < 300; i++) sender.writeLine(`Thank you ${i}`);
  await sender.finish();
  await expect(chatList(page)).toContainText('Thank you 299');
  await alice.engine.updateSearchIndex();
  await page.getByRole('searchbox').fill('天 you  BOB');
  const results = page.getByRole('list', { name: 'Search results' }).getByRole('listitem');
  await expect(results).toHaveCount(1);
  await expect(results.locator('mark')).toHaveText(['Bob', 'you', '天']);
  await alice.engine.setContact({ account: bob.id, name: 'Robert van Dijk' });
  await page.getByRole('searchbox').fill('dijk rob');
  await expect(results).toHaveText([/Robert van Dijk/]);
});

/** Opens a group of Alice and Bob in Alice's browser. */
async function openGroup(alice: Device, bob: Terminal) {
  await introduce(alice, bob);
  const group = await alice.engine.groupCreate({ title: 'Trip', members: [bob.id] });
  await alice.openChat(group);
  await expect(alice.page.getByRole('main')).toContainText('Bob');
  return group;
}

test('a draft becomes a caption, which an edit can remove', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  await openGroup(alice, bob);
  await input(page).pressSequentially('For @Bo\n');
  await page
    .locator('.composer input[type=file]')
    .setInputFiles({ name: 'plan.txt', mimeType: 'text/plain', buffer: Buffer.from('plan') });
  await page.getByRole('dialog').getByRole('button', { name: 'Send' }).click();
  await expect(lastText(page).getByRole('button')).toHaveText('@Bob');
  await expect(input(page)).toHaveValue('');

  await choose(page, 'For @Bob', 'Edit');
  await expect(input(page)).toHaveValue('For @Bob');
  await write(page, '');
  await expect(message(page, 'plan')).toContainText('edited');
  await expect(message(page, 'plan')).not.toContainText('For');
});

test('a caption completes mentions and emoji', async ({ newUser, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  await openGroup(alice, bob);
  await page
    .locator('.composer input[type=file]')
    .setInputFiles({ name: 'plan.txt', mimeType: 'text/plain', buffer: Buffer.from('plan') });
  const caption = page.getByRole('textbox', { name: 'Add a caption' });
  await caption.pressSequentially('For @Bo');
  await checkScreen(page, 'caption-mention');
  await caption.press('Escape');
  await expect(page.getByRole('listbox')).toBeHidden();
  await caption.pressSequentially('b\n:thumbs');
  await page.getByRole('option', { name: /Thumbs up/ }).click();
  await caption.press('Enter');
  await expect(lastText(page)).toContainText('For @Bob 👍');
  await expect(lastText(page).getByRole('button')).toHaveText('@Bob');
});

test('a full-width at sign starts a mention', async ({ newUser, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  await openGroup(alice, bob);
  await input(alice.page).pressSequentially('明日＠ｂｏ\n\n');
  await expect(lastText(alice.page)).toHaveText('明日@Bob');
});

test('an edit keeps a mention that follows a carriage return', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  const conversation = await openGroup(alice, bob);
  const ranges = [{ style: 'mention' as const, start: 4, length: 2, account: bob.id }];
  await alice.engine.send({ conversation, text: 'Hi\r\n@B there', ranges });
  await choose(page, 'there', 'Edit');
  await expect(input(page)).toHaveValue('Hi\n@Bob there');
  await input(page).pressSequentially('!\n');
  await expect(lastText(page)).toContainText('there!');
  await expect(lastText(page).getByRole('button')).toHaveText('@Bob');
});

test('a search ignores accents, and shows the part that matches', async ({ newUser }) => {
  const alice = await newUser('Alice');
  const { page } = alice;
  const marks = page.getByRole('list', { name: 'Search results' }).locator('mark');
  await alice.engine.groupCreate({ title: 'Οδοστρωτήρας Işık', members: [] });
  await alice.send(alice, `${'Lorem ipsum. '.repeat(30)}Lucía, İzmir, Straße, مَرْحَبًا, ﾃﾞｰﾀ`);
  await page.getByRole('searchbox').fill('lucia izmir strasse مرحبا データ');
  await expect(marks).toHaveText(['Lucía', 'İzmir', 'Straße', 'مَرْحَبًا', 'ﾃﾞｰﾀ']);
  await page.getByRole('searchbox').fill('ΟΔΟΣ ışık');
  await expect(marks).toHaveText(['Οδοσ', 'Işık']);
});
