// Locators and steps for the chat list and the details pane.
import { expect, type Page } from '@playwright/test';

/** A name with markup and script. */
export const MARKUP = '<img src=x onerror=alert(1)>gpj.exe';
/** The same with a right-to-left override, which the engine accepts in messages but not in names. */
export const REVERSED = MARKUP.replace('gpj', '\u202egpj');

export function screenOf(page: Page) {
  const dialog = page.getByRole('dialog').last();
  const list = page.getByRole('list', { name: 'Chat list' });
  const sidebar = page.getByRole('navigation');
  const details = page.getByRole('complementary');
  const row = (name: string) =>
    list.getByRole('button').filter({ has: page.locator('.chats-name', { hasText: name }) });
  return {
    dialog,
    list,
    sidebar,
    details,
    row,
    main: page.getByRole('main'),
    /** Clicks a button of the topmost dialog. */
    answer: (name: string) => dialog.getByRole('button', { name, exact: true }).click(),
    choose: (name: string) => page.getByRole('menuitem', { name, exact: true }).click(),

    /** Checks that MARKUP is on the screen, and only as plain text. */
    async expectInert() {
      await expect(page.locator('body')).toContainText(MARKUP);
      await expect(page.locator('img[src="x"]')).toHaveCount(0);
      expect(await page.content()).not.toContain('\u202e');
    },
  };
}
