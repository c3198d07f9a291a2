// Sharing text and files with the installed app.
import type { Page } from '@playwright/test';
import { checkScreen, expect, introduce, PHOTOS, test, type Device } from './lib';

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });

/** Submits the form that the manifest describes, as the system's share sheet does. */
async function share({ page }: Device, fields: Record<string, string>, files: string[] = []) {
  const href = await page.locator('link[rel=manifest]').evaluate((e: HTMLLinkElement) => e.href);
  await page.waitForFunction('navigator.serviceWorker.controller');
  const { action, method, enctype, params } = await page.evaluate(
    async (href) => (await (await fetch(href)).json()).share_target,
    href,
  );
  await page.goto('about:blank');
  await page.setContent(`<form action="${new URL(action, href)}" method="${method}" enctype="${enctype}">
    ${Object.entries(fields).map(([name, value]) => `<input name="${params[name]}" value="${value}">`)}
    <input type="file" multiple name="${params.files[0].name}"><button>Share</button></form>`);
  await page.locator('[type=file]').setInputFiles(files);
  await button(page, 'Share').click();
}

test('shared text and files lead to a choice of chat', async ({ newUser, newTerminalUser }) => {
  const [alice, bob] = await Promise.all([
    newUser('Alice', { path: '/?profile=work' }),
    newTerminalUser('Bob'),
  ]);
  const { page } = alice;
  const composer = page.getByRole('textbox', { name: 'Message', exact: true });
  const chooseBob = async () => {
    await page.getByRole('checkbox', { name: 'Bob' }).check();
    await button(page, 'Next').click();
  };
  await introduce(alice, bob);
  await alice.openChat(bob);
  await composer.fill('Look:');
  await alice.send(bob, 'Hello');

  await test.step('a link joins the draft', async () => {
    const url = 'https://example.org/knots';
    await share(alice, { title: 'Knots', text: `Knots ${url}`, url });
    await expect(page.getByRole('dialog', { name: 'Share with' })).toBeVisible();
    await checkScreen(page, 'share');
    await chooseBob();
    await expect(composer).toHaveValue(`Look:\nKnots ${url}`);
  });

  await test.step('files wait for the passphrase, and are previewed', async () => {
    await alice.engine.setAppLock({ current: '', passphrase: 'a passphrase' });
    await share(alice, { text: 'Two photos' }, PHOTOS.slice(0, 2));
    await page.getByLabel('Passphrase', { exact: true }).fill('a passphrase');
    await button(page, 'Unlock').click();
    await chooseBob();
    await page
      .getByRole('dialog', { name: 'Send 2 files' })
      .getByRole('button', { name: 'Send', exact: true })
      .click();
    await expect
      .poll(() => bob.json('get', '--sync'))
      .toMatchObject([{ text: 'Two photos', attachments: [{}, {}] }]);
  });
});
