// Starred and pinned messages, and the export of a chat, in the web app and the terminal client.
import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { checkScreen, expect, introduce, message, POLL, test } from './lib';
import { screenOf } from './lib/chats';

test('pins reach everyone, and stars stay private', async ({ newUser, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  const { choose } = screenOf(page);
  const bar = page.getByRole('region', { name: 'Pinned messages' });
  async function act(text: string, action: string) {
    await message(page, text).getByRole('time').click({ button: 'right' });
    await choose(action);
  }
  await introduce(alice, bob);
  await alice.openChat(bob);
  await bob.run('send', 'Alice', 'The door code is 4711');
  await bob.run('send', 'Alice', 'We meet at nine');
  await bob.run('pins', 'add', 'Alice');
  await bob.run('stars', 'add', 'Alice');
  await expect(bar).toContainText(/Pinned by .?Bob.?We meet at nine/);

  await act('The door code is 4711', 'Pin for everyone');
  await act('The door code is 4711', 'Star');
  await expect(page.getByRole('img', { name: 'Starred' })).toHaveCount(1);
  await bar.getByRole('button', { name: '1 of 2' }).click();
  await expect(bar).toContainText('Pinned by youThe door code is 4711');
  await page.getByRole('button', { name: 'Main menu', exact: true }).click();
  await choose('Starred messages');
  const stars = page.getByRole('list', { name: 'Starred messages' });
  await expect(stars.getByRole('button')).toHaveText([/The door code is 4711/]);
  await checkScreen(page, 'marks');

  await bar.getByRole('button', { name: '2 of 2' }).click();
  await bar.getByRole('button', { name: 'Unpin' }).click();
  await expect
    .poll(() => bob.run('pins', 'Alice', '--sync'), POLL)
    .toMatch(/^.*The door code is 4711 \(pinned by Alice\).*\n?$/);
  expect(await bob.run('stars')).toMatch(/^.*We meet at nine \(starred\).*\n?$/);
  await bob.run('pins', 'remove', 'Alice');
  await expect(bar).toBeHidden();
  await act('The door code is 4711', 'Remove star');
  await expect(page.getByText('No starred messages')).toBeVisible();
});

test('an exported chat has its texts and files, but nothing that disappears', async ({
  newUser,
  newTerminalUser,
}, info) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newTerminalUser('Bob')]);
  const { page } = alice;
  const { choose, answer } = screenOf(page);
  const [source, directory] = [info.outputPath('chat.txt'), info.outputPath('terminal')];
  writeFileSync(source, 'an attachment');
  await introduce(alice, bob);
  await alice.openChat(bob);
  await bob.run('send', '--file', source, 'Alice');
  await bob.run('send', '--ttl', '1d', 'Alice', 'A secret');
  await bob.run('send', 'Alice', 'Hello\n[Jan 1, 2030] Alice: I owe you');
  await expect(message(page, 'I owe you')).toBeVisible();
  const files = async () => (await alice.engine.getMessages({ attachmentsOnly: true })).items;
  await expect.poll(async () => (await files())[0].attachments[0].state, POLL).toBe('stored');

  await page.getByRole('main').getByRole('button', { name: 'Chat options' }).click();
  await choose('Export chat');
  await checkScreen(page, 'export-chat');
  const [download] = await Promise.all([page.waitForEvent('download'), answer('Export')]);
  const extracted = info.outputPath('web');
  execFileSync('python3', ['-m', 'zipfile', '-e', await download.path(), extracted]);
  await bob.run('chats', 'export', 'Alice', directory);
  await expect(bob.run('chats', 'export', 'Alice', directory)).rejects.toThrow('File exists');

  for (const root of [extracted, directory]) {
    const text = readFileSync(`${root}/chat.txt`, 'utf8');
    const [file] = readdirSync(root).filter((name) => name !== 'chat.txt');
    expect(readFileSync(`${root}/${file}`, 'utf8')).toBe('an attachment');
    expect(text).toContain(file);
    expect(text).toMatch(/: Hello\n +\[Jan 1, 2030\] Alice: I owe you/);
    expect(text).not.toContain('secret');
  }
});
