// The parts of the user interface that most tests need.
import type { Page } from '@playwright/test';

/** Real photos, from the `media-tests` packages of tools/dev/packages. */
export const PHOTOS = [
  '/usr/share/matplotlib/mpl-data/sample_data/grace_hopper.jpg',
  '/usr/share/xplanet/images/earth.jpg',
  '/usr/share/xplanet/images/night.jpg',
  '/usr/share/xplanet/images/sun.jpg',
];

export const timeline = (page: Page) => page.getByRole('log', { name: 'Messages' });

export const message = (page: Page, text: string | RegExp) =>
  timeline(page).getByRole('article').filter({ hasText: text });

/** Sends a message through the composer of the open chat. */
export async function write(page: Page, text: string): Promise<void> {
  const composer = page.getByRole('textbox', { name: 'Message', exact: true });
  // See core.spec.ts.
  if (page.context().browser()?.browserType().name() === 'firefox')
    await composer.pressSequentially(text);
  else await composer.fill(text);
  await composer.press('Enter');
}
