// Checks that the fixtures notice the problems for which they fail other tests.
import { clippedInPseudoLocale, expect, test } from './lib';

test('errors, policy violations and third-party requests are noticed', async ({
  newDevice,
  problems,
}) => {
  const { page } = await newDevice();
  await page.evaluate(() => {
    void Promise.reject(new Error('on purpose'));
    void fetch('https://example.org/').catch(() => {});
  });
  const markup = page.evaluate(() => (document.body.innerHTML = '<b>markup</b>'));
  await expect(markup).rejects.toThrow(/TrustedHTML/);
  await page.route('https://example.net/', (route) => route.fulfill({ body: '' }));
  await page.goto('https://example.net/');
  for (const pattern of [/^uncaught.*purpose/, /^policy.*connect-src/, /^third party.*net/]) {
    await expect.poll(() => problems.found).toContainEqual(expect.stringMatching(pattern));
  }
  problems.allow(/./);
});

test('a local image that starts to load as the page is left is no violation', async ({
  newDevice,
}) => {
  const { page } = await newDevice();
  await page.evaluate(() => {
    const urls = [URL.createObjectURL(new Blob(['x'])), 'data:image/webp;base64,AA'];
    addEventListener('beforeunload', () => urls.forEach((url) => (new Image().src = url)));
  });
  await page.reload();
});

test('the pseudo-locale finds a button that only fits English', async ({ newDevice }) => {
  const { page } = await newDevice();
  const button = page.getByRole('button').filter({ hasText: /\w/ }).first();
  await expect(button).toBeVisible();
  expect(await clippedInPseudoLocale(page)).toEqual([]);
  await button.evaluate(({ style }) => (style.width = 'max-content'));
  await button.evaluate((e: HTMLElement) => {
    Object.assign(e.style, { width: `${e.offsetWidth}px`, whiteSpace: 'nowrap' });
  });
  expect(await clippedInPseudoLocale(page)).toHaveLength(1);
});
