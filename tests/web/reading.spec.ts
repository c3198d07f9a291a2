// A message is read, and its timer starts, only when it was visible.
import { expect, introduce, message, POLL, test, timeline, type Device } from './lib';

const MEDIA = { permissions: ['camera', 'microphone'] };

test('hidden messages stay unread', async ({ newUser }) => {
  const [alice, bob] = await Promise.all([newUser('Alice', MEDIA), newUser('Bob', MEDIA)]);
  const { page } = bob;
  const button = ({ page }: Device, name: string) =>
    page.getByRole('button', { name, exact: true });
  const unread = async () => (await bob.engine.getConversation({ conversation: alice.id })).unread;
  const timerRuns = async (search: string) =>
    (await bob.engine.getMessages({ search })).items[0].expiresMs > 0;
  const setFocus = (focused: boolean) =>
    page.evaluate((focused) => {
      document.hasFocus = () => focused;
      dispatchEvent(new Event(focused ? 'focus' : 'blur'));
    }, focused);

  /** The unread marker shows that the app has considered the messages and has not read them. */
  async function sendUnseen(...texts: string[]) {
    for (const text of texts) await alice.send(bob, text);
    await expect.poll(unread, POLL).toBe(texts.length);
    const row = page.locator('.timeline-column', { hasText: texts[0] });
    if (texts.length === 1) await expect(row.locator('.timeline-unread')).toBeAttached();
    expect(await timerRuns(texts[0])).toBe(false);
  }

  async function expectRead(text: string) {
    await expect.poll(() => timerRuns(text), POLL).toBe(true);
    await expect.poll(unread, POLL).toBe(0);
  }

  await introduce(alice, bob);
  await Promise.all([alice.openChat(bob), bob.openChat(alice)]);
  await alice.engine.setTimer({ account: bob.id, seconds: 3600 });
  await alice.send(bob, 'in the open');
  await expect(message(page, 'in the open')).toBeVisible();
  await expectRead('in the open');

  await test.step('behind a dialog', async () => {
    await message(page, 'in the open').getByRole('time').click({ button: 'right' });
    await page.getByRole('menuitem', { name: 'Forward' }).click();
    await expect(page.getByRole('dialog')).toBeVisible();
    await sendUnseen('behind a dialog');
    await page.keyboard.press('Escape');
    await expectRead('behind a dialog');
  });

  await test.step('behind a call', async () => {
    await button(alice, 'Voice call').click();
    await button(bob, 'Answer').click();
    await expect(page.getByRole('timer')).toBeVisible({ timeout: 30_000 });
    await sendUnseen('door code');
    await button(bob, 'Minimize call').click();
    await expectRead('door code');
    await button(alice, 'End call').click();
  });

  await test.step('more than a screenful arrives without the focus', async () => {
    const texts = Array.from({ length: 40 }, (_, i) => `line ${i}.`);
    await setFocus(false);
    await sendUnseen(...texts);
    await expect(message(page, 'line 39.')).toBeInViewport();
    await setFocus(true);
    await expect(message(page, 'line 0.')).toBeInViewport();
    await expect.poll(() => timerRuns('line 0.'), POLL).toBe(true);
    expect(await timerRuns('line 39.')).toBe(false);
    await timeline(page).press('End');
    await expect.poll(() => timerRuns('line 39.'), POLL).toBe(true);
    expect(await timerRuns('line 20.')).toBe(false);
  });
});
