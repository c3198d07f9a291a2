// The app in Arabic on a phone. Unlike the translated screenshots of the other tests, this uses the
// browser's language, and therefore the formats of Intl.
import { checkScreen, expect, introduce, PHONE, test } from './lib';

test('an Arabic browser gets a mirrored layout, Arabic dates and plurals', async ({
  newUser,
  newTerminalUser,
}) => {
  const [layla, omar] = await Promise.all([
    newUser('ليلى', { locale: 'ar-EG', viewport: PHONE, hasTouch: true, isMobile: true }),
    newTerminalUser('عمر'),
  ]);
  const { page } = layla;
  await introduce(layla, omar);
  await layla.send(omar, 'هل نلتقي غدًا؟');
  await expect.poll(() => layla.engine.pendingCount()).toBe(0);
  await omar.run('send', layla.id, 'نعم، في Café Central عند 9:30!');
  await omar.run('send', layla.id, 'See you (soon)!');
  const row = page.getByRole('button', { name: /See you/ });
  await expect(row).toContainText(/[٠-٩]:[٠-٩]{2}/);
  await checkScreen(page, 'arabic-chats');

  await row.tap();
  const messages = page.getByRole('log').getByRole('article');
  await expect(page.getByRole('log')).toContainText('رسالتان غير مقروءتين');
  const sent = (await messages.getByText('هل نلتقي').boundingBox())!;
  const received = (await messages.getByText('See you').boundingBox())!;
  expect(sent.x).toBeLessThan(received.x);
  await checkScreen(page, 'arabic-chat');

  await test.step('a menu fits on the screen at both edges', async () => {
    for (const text of ['هل نلتقي', 'See you']) {
      await messages.getByText(text).click({ button: 'right' });
      await expect(page.getByRole('menu')).toBeInViewport({ ratio: 1 });
      await page.keyboard.press('Escape');
    }
  });
});

test('a browser downloads only its own language, and marks it as not reviewed', async ({
  newDevice,
}) => {
  const { page } = await newDevice({ locale: 'ur-PK', viewport: PHONE });
  await expect(page.locator('html')).toHaveAttribute('dir', 'rtl');
  await expect(page.getByText('اہل زبان نے اس ترجمے کا جائزہ نہیں لیا ہے۔')).toBeVisible();
  await checkScreen(page, 'urdu-welcome');
  const loaded = () =>
    page.evaluate(() =>
      performance
        .getEntriesByType('resource')
        .flatMap(({ name }) => name.match(/assets\/(\w\w)-[\w-]+\.js$/)?.[1] ?? []),
    );
  expect(await loaded()).toEqual(['ur']);

  await page.getByRole('combobox').selectOption('de');
  await expect(page.getByText('nicht von Muttersprachlern geprüft')).toBeVisible();
  await page.getByRole('combobox').selectOption('en');
  await expect(page.getByText('Stay close. Stay private.')).toBeAttached();
  await expect(page.getByText('native speakers')).toHaveCount(0);
  expect(await loaded()).toEqual(['ur', 'de', 'en']);
});
