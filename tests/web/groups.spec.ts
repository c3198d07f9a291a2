// Creating, joining, managing and leaving groups.
import { appOf, checkScreen, expect, introduce, POLL, test } from './lib';
import { MARKUP, REVERSED, screenOf } from './lib/chats';

test('the life of a group', async ({ newUser, newDevice }) => {
  const [alice, bob, carol] = await Promise.all([
    newUser('Alice', { permissions: ['clipboard-read', 'clipboard-write'] }),
    newUser('Bob'),
    newUser('Carol'),
  ]);
  await introduce(alice, bob);
  await alice.addContact(carol);
  const { page } = alice;
  const { dialog, sidebar, details, main, row, answer, choose, expectInert } = screenOf(page);
  const [bobs, carols] = [screenOf(bob.page), screenOf(carol.page)];
  const members = details.getByRole('list', { name: 'Members' });
  const manage = async (name: string, action: string) => {
    await members.getByRole('button', { name }).click();
    await choose(action);
  };
  const inviteLink = async () => {
    await expect(dialog.getByLabel('Link', { exact: true })).toHaveValue(/#join=quipu:group/);
    return dialog.getByLabel('Link', { exact: true }).inputValue();
  };

  await test.step('create it with members, a title and a picture', async () => {
    await sidebar.getByRole('button', { name: 'New chat' }).click();
    await sidebar.getByRole('button', { name: 'New group' }).click();
    await expect(sidebar.getByRole('button', { name: 'Create group' })).toBeDisabled();
    await sidebar.getByLabel('Group name').fill('Book club');
    const buffer = await page.screenshot({ clip: { x: 0, y: 0, width: 200, height: 200 } });
    const chooser = page.waitForEvent('filechooser');
    await sidebar.getByRole('button', { name: 'Choose a picture' }).click();
    await (await chooser).setFiles({ name: 'picture.png', mimeType: 'image/png', buffer });
    await expect(sidebar.getByLabel('Choose a picture').locator('img')).toBeVisible();
    await sidebar.getByRole('checkbox', { name: 'Bob' }).check();
    await checkScreen(page, 'groups-new');
    await sidebar.getByRole('button', { name: 'Create group' }).click();
    await expect(bobs.row('Book club').locator('img')).toBeVisible();
    expect((await alice.engine.getMessages({})).items).toMatchObject([
      { change: { action: 'create' } },
    ]);
    await main.getByRole('button', { name: 'Chat info' }).click();
    await expect(members.getByRole('listitem')).toHaveText([/You.*Admin/, /Bob/]);
  });
  const group = (await alice.engine.getConversations()).find((c) => c.isGroup)!.id;

  await test.step('a non-contact declines one invitation and accepts the next', async () => {
    const invite = async () => {
      await details.getByRole('button', { name: 'Add members' }).click();
      await expect(dialog.getByRole('checkbox')).toHaveCount(1);
      await dialog.getByRole('checkbox', { name: 'Carol' }).check();
      await checkScreen(page, 'groups-add');
      await answer('Add');
      await carols.sidebar.getByRole('button', { name: 'Message requests' }).click();
      await carols.row('Book club').click();
    };
    await invite();
    await expect(carols.main).toContainText('Alice');
    await checkScreen(carol.page, 'groups-invitation');
    await carols.main.getByRole('button', { name: 'Decline' }).click();
    await carols.answer('Decline');
    await expect(details).toContainText('2 members');
    await carols.sidebar.getByRole('button', { name: 'Back' }).click();
    await expect(carols.sidebar).toContainText('Your chats will appear here');
    await invite();
    await carols.main.getByRole('button', { name: 'Accept' }).click();
    await expect(carols.main.getByRole('textbox')).toBeVisible();
    await carol.send(group, 'Thanks for having me');
    await expect(bobs.row('Book club')).toContainText(/~Carol.*Thanks for having me/);
  });

  await test.step('rules and roles decide what a member is offered', async () => {
    await bobs.row('Book club').click();
    await bobs.main.getByRole('button', { name: 'Chat info' }).click();
    const rename = bobs.details.getByRole('button', { name: 'Rename' });
    await expect(rename).toBeVisible();
    await details.getByRole('switch', { name: 'Only admins edit' }).check();
    await expect(rename).toBeHidden();
    for (const [name, control] of [
      ['Only admins send', bobs.main.getByRole('textbox')],
      ['Only admins add', bobs.details.getByRole('button', { name: 'Add members' })],
    ] as const) {
      await details.getByRole('switch', { name }).check();
      await expect(control).toBeHidden();
      await details.getByRole('switch', { name }).uncheck();
      await expect(control).toBeVisible();
    }
    // The second click arrives while the first change is in progress.
    const notices = bobs.main.getByText('changed the group permissions');
    await expect(notices).toHaveCount(5);
    await details.getByRole('switch', { name: 'Only admins send' }).dblclick();
    await expect(notices).toHaveCount(7);
    await expect(bobs.main.getByRole('textbox')).toBeVisible();
    await expect(bobs.details.getByRole('switch')).toHaveCount(0);
    await manage('Bob', 'Make admin');
    await expect(members.getByRole('button', { name: 'Bob' })).toContainText('Admin');
    await checkScreen(page, 'groups-members');
    await bobs.details.getByRole('button', { name: 'Disappearing messages' }).click();
    await bobs.dialog.getByLabel('1 day').check();
    await bobs.answer('Save');
    await expect(details.getByRole('button', { name: 'Disappearing' })).toContainText('1 day');
    await checkScreen(bob.page, 'groups-info');
    await rename.click();
    await bobs.dialog.getByLabel('Group name').fill('Readers');
    await bobs.answer('Save');
    await expect(row('Readers')).toBeVisible();
    await manage('Bob', 'Dismiss as admin');
    await expect(rename).toBeHidden();
    await details.getByRole('button', { name: 'Change group picture' }).click();
    await choose('Remove picture');
    await expect(bobs.row('Readers').locator('img')).toBeHidden();
  });

  await test.step('a removed member comes back through the current link only', async () => {
    await manage('Carol', 'Remove from group');
    await answer('Remove from group');
    await carols.main.getByRole('button', { name: 'Chat info' }).click();
    await expect(carols.details).toContainText('no longer a member');
    await details.getByRole('button', { name: 'Invite link' }).click();
    await answer('Create link');
    const old = await inviteLink();
    await checkScreen(page, 'groups-link');
    await answer('Reset link');
    await answer('Reset link');
    await expect.poll(inviteLink).not.toBe(old);
    await answer('Copy link');
    expect(await page.evaluate(() => navigator.clipboard.readText())).toBe(await inviteLink());

    await carol.page.goto(old);
    await carols.answer('Join group');
    await expect(carols.dialog.getByRole('alert')).toContainText('no longer valid');
    expect(carol.page.url()).not.toContain('join');
    await checkScreen(carol.page, 'groups-join');
    await carols.answer('Cancel');
    await carols.sidebar.getByRole('button', { name: 'Main menu' }).click();
    await carols.choose('Join with a link');
    await carols.dialog.getByLabel('Link').fill(old.slice(0, 70));
    await carols.answer('Next');
    await expect(carols.dialog.getByRole('alert')).toContainText('copied all of it');
    await carols.dialog.getByLabel('Link').fill(old.replace('group/1/', 'group/2/'));
    await carols.answer('Next');
    await expect(carols.dialog.getByRole('alert')).toContainText('version');
    await carols.dialog.getByLabel('Link').fill(encodeURIComponent(await inviteLink()));
    await carols.answer('Next');
    await carols.answer('Join group');
    await expect(carols.main.getByRole('textbox')).toBeVisible();
  });

  await test.step('a hostile title is inert, and a link waits for sign-in', async () => {
    await answer('Close');
    await details.getByRole('button', { name: 'Rename' }).click();
    await dialog.getByLabel('Group name').fill(REVERSED);
    await answer('Save');
    await expect(bobs.row(MARKUP)).toBeVisible();
    await bobs.expectInert();
    await details.getByRole('button', { name: 'Invite link' }).click();
    const link = await inviteLink();
    // The title at the end of a link is not authenticated, and the engine has not checked it.
    const forged = link.replace(/[\w-]+$/, (code) => {
      const key = Buffer.from(code, 'base64url').subarray(0, 56);
      return Buffer.concat([key, Buffer.from(REVERSED)]).toString('base64url');
    });
    const mallory = await newUser(MARKUP, { path: forged });
    const mallorys = screenOf(mallory.page);
    await expect(mallorys.dialog).toContainText(MARKUP);
    await mallorys.expectInert();
    expect(mallory.page.url()).not.toContain('join');
    await mallorys.answer('Join group');
    await expect(mallorys.main.getByRole('textbox')).toBeVisible();
    await mallory.send(group, link);

    await bobs.main.getByRole('link').click();
    await bobs.answer('Join group');
    await expect(bobs.dialog).toBeHidden();
    expect(bob.context.pages()).toHaveLength(1);

    await answer('Revoke link');
    await answer('Revoke link');
    await expect(dialog.getByRole('button', { name: 'Create link' })).toBeVisible();
    expect((await alice.engine.getGroup({ group })).hasInvitation).toBe(false);
    await answer('Close');
    await expect(members).toContainText(`~${MARKUP}`);
    await expectInert();
  });

  await test.step('a re-registered member needs approval', async () => {
    await (await newDevice()).register('Carol', carol.number);
    await expect(members.getByRole('button', { name: 'Carol' })).toContainText('Needs approval');
    await manage('Carol', 'Safety number');
    await answer('Mark as verified');
    await answer('Done');
    await manage('Carol', 'Approve');
    await answer('Approve');
    await expect(members).not.toContainText('Needs approval');
  });

  await test.step('the creator hands the group over and leaves', async () => {
    await manage('Bob', 'Message');
    await main.getByRole('button', { name: 'Chat info' }).click();
    await details.getByRole('button', { name: '4 members' }).click();
    await main.getByRole('button', { name: 'Chat info' }).click();
    await manage('Bob', 'Make admin');
    await expect(members.getByRole('button', { name: 'Bob' })).toContainText('Admin');
    await manage('You', 'Step down as admin');
    await answer('Step down as admin');
    await expect(details.getByRole('switch')).toHaveCount(0);
    await details.getByRole('button', { name: 'Leave group' }).click();
    await expectInert();
    await answer('Leave group');
    await expect(details).toContainText('no longer a member');
    await details.getByRole('button', { name: 'Clear chat' }).click();
    await answer('Clear chat');
    await expect(row(MARKUP)).toBeHidden();
  });
});

test('members who do not know each other see their names', async ({ newUser }) => {
  const [alice, ...friends] = await Promise.all(
    ['Alice', 'Bob', 'Carol', 'Dan'].map((name) => newUser(name)),
  );
  for (const friend of friends) await introduce(alice, friend);
  await alice.engine.groupCreate({ title: 'Trip', members: friends.map((friend) => friend.id) });
  const { page } = friends[0];
  await screenOf(page).row('Trip').click();
  await page.getByRole('textbox', { name: 'Message' }).pressSequentially('@');
  for (const name of ['Carol', 'Dan'])
    await expect(page.getByRole('option', { name })).toBeVisible();
});

test('a description is shown as plain text, and follows the rule for the info', async ({
  newUser,
}) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newUser('Bob')]);
  await introduce(alice, bob);
  const group = await alice.engine.groupCreate({ title: 'Hikers', members: [bob.id] });
  const [alices, bobs] = [screenOf(alice.page), screenOf(bob.page)];
  for (const screen of [alices, bobs]) {
    await screen.row('Hikers').click();
    await screen.main.getByRole('button', { name: 'Chat info' }).click();
  }
  await alices.details.getByRole('button', { name: 'Add a description' }).click();
  await alices.dialog.getByRole('textbox').fill('x'.repeat(2049));
  await alices.answer('Save');
  await expect(alices.dialog.getByRole('alert')).toHaveText('The description is too long.');
  await alices.dialog.getByRole('textbox').fill(`Sundays at nine\n${MARKUP}`);
  await expect(alices.dialog).not.toContainText('too long');
  await checkScreen(alice.page, 'groups-description-edit');
  await alices.answer('Save');
  await expect(bobs.details).toContainText('Sundays at nine');
  await bobs.expectInert();
  await expect(bobs.main).toContainText('changed the group name, picture or description');
  await checkScreen(bob.page, 'groups-description');

  await alice.engine.groupSetRule({ group, rule: 'info', adminsOnly: true });
  await expect(bobs.details.getByRole('button', { name: 'Edit description' })).toBeHidden();
  await alices.details.getByRole('button', { name: 'Edit description' }).click();
  await alices.dialog.getByRole('textbox').fill('');
  await alices.answer('Save');
  await expect(bobs.details).not.toContainText('Description');
});

test('a joiner waits until an admin answers', async ({ newUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice'), newUser('Bob')]);
  const group = await alice.engine.groupCreate({ title: 'Hikers', members: [] });
  const code = await alice.engine.groupInvite({ group, replace: false });
  const [alices, bobs] = [screenOf(alice.page), screenOf(bob.page)];
  await alices.row('Hikers').click();
  await alices.main.getByRole('button', { name: 'Chat info' }).click();
  await alices.details.getByRole('switch', { name: 'Admins approve who joins by link' }).check();
  await expect(alices.main).toContainText('You changed');
  const withdraw = bobs.main.getByRole('button', { name: 'Withdraw request' });
  const ask = async () => {
    await bob.page.evaluate((code) => (location.hash = `#join=${code}`), code);
    await bobs.dialog.getByRole('button', { name: /^Join/ }).click();
    await expect(withdraw).toBeVisible();
    await expect(alices.main).toContainText('Requests to join: 1');
  };

  await ask();
  await checkScreen(bob.page, 'groups-waiting');
  await withdraw.click();
  await expect(alices.main).toContainText('withdrew the request to join');
  await expect(alices.details).not.toContainText('Requests to join');

  await ask();
  await expect(alices.details.getByRole('button', { name: /Approve .*Bob/ })).toBeVisible();
  await expect(alices.row('Hikers').getByLabel('Requests to join')).toBeVisible();
  await alices.details.getByRole('button', { name: /Approve .*Bob/ }).scrollIntoViewIfNeeded();
  await checkScreen(alice.page, 'groups-requests');
  await alices.details.getByRole('button', { name: /Deny .*Bob/ }).click();
  await expect(bobs.main).toContainText('An admin denied your request');
  await expect(alices.row('Hikers').getByLabel('Requests to join')).toBeHidden();

  await ask();
  // The engine gets both calls before the server can accept the message.
  const refusal = await (
    await appOf(alice.page)
  ).evaluate(
    ({ engine }, { group, account }) => {
      void engine.send({ conversation: group, text: 'Too early' });
      return engine.groupAnswerRequest({ group, account, approve: true }).catch(String);
    },
    { group, account: bob.id },
  );
  expect(refusal).toContain('your unsent messages');
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await alices.details.getByRole('button', { name: /Approve .*Bob/ }).click();
  await expect(bobs.main.getByRole('textbox')).toBeVisible();
  await alice.send(group, 'Welcome');
  await expect(bobs.main).toContainText('Welcome');
  const { items } = await bob.engine.getMessages({ conversation: group });
  expect(items.filter((m) => !m.change).map((m) => m.text)).toEqual(['Welcome']);
});

test('no member is added while a voice note is being prepared', async ({ newUser }) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { permissions: ['microphone'] }),
    newUser('Bob'),
  ]);
  await introduce(alice, bob);
  const group = await alice.engine.groupCreate({ title: 'Hikers', members: [] });
  const { main, details, dialog, row, answer } = screenOf(alice.page);
  await row('Hikers').click();
  await main.getByRole('button', { name: 'Chat info' }).click();
  await main.getByRole('button', { name: /^Record/ }).click();
  await expect(main.getByRole('timer')).toHaveText(/0:(?!00)/);
  // The preparation waits for an event of the recorder, which then never arrives.
  await alice.page.evaluate(() => {
    MediaRecorder.prototype.addEventListener = () => {};
  });
  await main.getByRole('button', { name: 'Send the voice message' }).click();

  await details.getByRole('button', { name: 'Add members' }).click();
  await dialog.getByRole('checkbox', { name: 'Bob' }).check();
  await answer('Add');
  await expect(alice.page.getByText('New members would see your unsent messages')).toBeVisible();
  expect((await alice.engine.getGroup({ group })).members).toHaveLength(1);
});

test('a group that the user has left keeps its title on a new device', async ({
  newUser,
  newDevice,
}) => {
  const [alice, laptop] = await Promise.all([newUser('Alice'), newDevice()]);
  const group = await alice.engine.groupCreate({ title: 'Old flat', members: [] });
  await alice.send(group, 'Goodbye');
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await alice.engine.groupLeave({ group });
  await laptop.linkTo(alice);
  await expect(laptop.page.getByRole('list', { name: 'Chat list' })).toContainText('Old flat');
});
