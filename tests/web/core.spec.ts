// The core flow, entirely through the user interface. It runs in Chromium and in Firefox.
// In Firefox, fill() assigns the value by script, which React ignores, so these tests press keys.
import type { Page } from '@playwright/test';
import { expect, message, PHOTOS, test, timeline, type Device, write } from './lib';

async function register({ page, server }: Device, name: string): Promise<string> {
  const number = server.newNumber();
  await page.getByRole('button', { name: 'Continue with phone number' }).click();
  await page.getByRole('textbox', { name: 'Phone number' }).pressSequentially(number);
  await page.getByRole('button', { name: 'Send code' }).click();
  await page.getByRole('textbox', { name: 'Your name' }).pressSequentially(name);
  await page.getByRole('button', { name: 'Next' }).click();
  await page
    .getByRole('textbox', { name: /code/i })
    .pressSequentially(await server.smsCode(number));
  // The offers of a PIN, a backup and notifications.
  await expect(async () => {
    const decline = page.getByRole('button', { name: 'Not now' });
    if (await decline.isVisible()) await decline.click({ timeout: 2000 });
    await expect(page.getByRole('button', { name: 'New chat' })).toBeVisible({ timeout: 300 });
  }).toPass({ timeout: 30_000, intervals: [0] });
  return number;
}

async function expectPhoto(page: Page): Promise<void> {
  const tile = timeline(page).getByRole('button', { name: /^Photo: .*grace_hopper/ });
  // Loading can remove the tile's preview in the middle of a click.
  const preview = await tile.evaluateHandle((button) =>
    button.appendChild(Object.assign(document.createElement('canvas'), { className: 'cover' })),
  );
  await tile.hover({ position: { x: 20, y: 100 } });
  await page.mouse.down();
  await preview.evaluate((canvas) => canvas.remove());
  await page.mouse.up();
  const widths = () =>
    page
      .getByRole('dialog')
      .locator('img')
      .evaluateAll((images: HTMLImageElement[]) => images.map((image) => image.naturalWidth));
  await expect.poll(widths).toContain(512);
  await page.keyboard.press('Escape');
  await expect(page.getByRole('dialog')).toBeHidden();
}

test('two people register, find each other and exchange text and a photo', async ({
  newDevice,
}) => {
  const devices = await Promise.all([newDevice(), newDevice()]);
  const [alice, bob] = devices.map((device) => device.page);
  const ticks = (text: string, name: string | RegExp) =>
    message(alice, text).getByRole('img', { name, exact: true });

  const bobNumber = await test.step('register', async () => {
    await register(devices[0], 'Alice');
    return register(devices[1], 'Bob');
  });

  await test.step('Alice finds Bob and writes', async () => {
    await alice.getByRole('button', { name: 'New chat' }).click();
    await alice.getByRole('searchbox').pressSequentially(bobNumber);
    await alice.getByRole('searchbox').press('Enter');
    await write(alice, 'Hello, Bob');
    await expect(ticks('Hello, Bob', /^(Sent|Delivered)$/)).toBeVisible();
  });

  await test.step('Bob accepts the request and replies', async () => {
    await bob.getByRole('button', { name: /Message requests/ }).click();
    await bob.getByRole('button', { name: /Hello, Bob/ }).click();
    await bob.getByRole('button', { name: 'Accept' }).click();
    await write(bob, 'Hi, Alice');
    await expect(message(alice, 'Hi, Alice')).toBeVisible();
  });

  await test.step('the ticks follow delivery and reading', async () => {
    await bob.keyboard.press('Escape');
    await expect(timeline(bob)).toBeHidden();
    await write(alice, 'Are you there?');
    await expect(ticks('Are you there?', 'Delivered')).toBeVisible();
    await bob.bringToFront();
    await bob.getByRole('button', { name: /Are you there/ }).click();
    await expect(ticks('Are you there?', 'Read')).toBeVisible();
  });

  await test.step('Alice sends a photo', async () => {
    const chooser = alice.waitForEvent('filechooser');
    await alice.getByRole('button', { name: 'Attach files' }).click();
    await (await chooser).setFiles(PHOTOS[0]);
    await alice.getByRole('dialog').getByRole('button', { name: 'Send', exact: true }).click();
    await expectPhoto(bob);
  });

  await test.step('a reload keeps everything', async () => {
    for (const page of [alice, bob]) {
      await page.reload();
      await expect(message(page, 'Hello, Bob')).toBeVisible();
      await expectPhoto(page);
    }
    await expect(ticks('Are you there?', 'Read')).toBeVisible();
    await write(bob, 'Nice photo');
    await expect(message(alice, 'Nice photo')).toBeVisible();
  });
});
