// Registration, linking, the settings and logging out.
import type { Locator, Page } from '@playwright/test';
import fs from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { json } from 'node:stream/consumers';
import {
  appOf,
  breakRendering,
  BUILD,
  checkScreen,
  expect,
  introduce,
  POLL,
  ROOT,
  Terminal,
  test,
} from './lib';
import type { Device, DeviceOptions } from './lib';
import { timeline, write } from './lib/chat';

const button = (scope: Page | Locator, name: string | RegExp) =>
  scope.getByRole('button', { name, exact: true });
const heading = (page: Page, name: string) => page.getByRole('heading', { name, exact: true });
const chatList = (page: Page) => page.getByRole('list', { name: 'Chat list' });
const banners = (page: Page) => page.getByRole('region', { name: 'Notices' });
const digitsOf = async (page: Page) =>
  (await page.getByRole('img', { name: /^Digits/ }).textContent())!;

async function openSettings(page: Page, name?: string | RegExp) {
  await (await appOf(page)).evaluate((app) => app.navigate({ sidebar: 'chats' }));
  await button(page, 'Settings').click();
  if (name) await button(page, name).click();
}

async function enterNumber(page: Page, number: string) {
  await page.getByLabel('Phone number', { exact: true }).fill(number);
  await button(page, 'Send code').click();
}

async function enterName(page: Page, name: string) {
  await page.getByLabel('Your name').fill(name);
  await button(page, 'Next').click();
}

/** Confirms the digits on a new device. */
async function finishLinking(page: Page) {
  await expect(page.getByText('History transferred')).toBeVisible();
  await button(page, 'Done').click();
}

/** Lists what the origin stores, except for the app's own files. */
const storedData = (page: Page) =>
  page.evaluate(async () => [
    ...Object.keys(localStorage),
    ...Object.keys(sessionStorage),
    ...(await caches.keys()).filter((name) => !name.startsWith('quipu-app ')),
    ...(await indexedDB.databases()).map(({ name }) => name),
    ...(await (Array as any).fromAsync((await navigator.storage.getDirectory()).keys())),
    ...(await navigator.serviceWorker.getRegistrations())
      .map(({ scope }) => scope)
      .filter((scope) => scope.includes('notifications')),
  ]);

/** Writes a screenshot of `element` as a video in the format of Chromium's fake camera. */
async function film(element: Locator, file: string) {
  const png = [...(await element.screenshot({ animations: 'disabled' }))];
  const luma = await element.evaluate(async (_, png) => {
    const context = new OffscreenCanvas(640, 480).getContext('2d')!;
    context.drawImage(await createImageBitmap(new Blob([new Uint8Array(png)])), 120, 40, 400, 400);
    const pixels = context.getImageData(0, 0, 640, 480).data.filter((_, i) => i % 4 === 1);
    return Array.from(pixels, (value) => String.fromCharCode(value)).join('');
  }, png);
  const header = 'YUV4MPEG2 W640 H480 F10:1 Ip A1:1 C420jpeg\nFRAME\n';
  fs.writeFileSync(file, header + luma + '\x80'.repeat(luma.length / 2), 'latin1');
}

test('registration, settings, takeover with the PIN and logout', async ({
  server,
  newDevice,
  newTerminalUser,
}) => {
  const first = await newDevice();
  const { page } = first;
  const number = '+447700900123';

  await test.step('the welcome screen speaks four languages', async () => {
    await expect(heading(page, 'Welcome to Quipu')).toBeVisible();
    await checkScreen(page, 'account-welcome');
    const languages = {
      es: 'Vincular a una cuenta',
      zh: '关联到现有账号',
      ar: 'الربط بحساب موجود',
    };
    for (const [language, text] of Object.entries(languages)) {
      await page.getByRole('combobox').selectOption(language);
      await expect(page.getByRole('button', { name: text })).toBeVisible();
      await expect(page.locator('html')).toHaveAttribute('dir', language === 'ar' ? 'rtl' : 'ltr');
    }
    await page.getByRole('combobox').selectOption('en');
  });

  await test.step('register with a national number, a picture and a PIN', async () => {
    await button(page, 'Continue with phone number').click();
    await page.getByLabel('Country or region').selectOption({ label: 'United Kingdom' });
    await enterNumber(page, '0770');
    await expect(page.getByRole('alert')).toContainText('not a valid mobile number');
    await checkScreen(page, 'account-number');
    await enterNumber(page, '07700 900123');

    const chooser = page.waitForEvent('filechooser');
    await button(page, 'Add a picture').click();
    await (await chooser).setFiles(path.join(ROOT, 'client/web/public/icon-maskable.png'));
    await expect(button(page, 'Change picture')).toBeVisible();
    await checkScreen(page, 'account-profile');
    await enterName(page, 'Alice');

    const code = await server.smsCode(number);
    await page.getByLabel('Verification code').fill(code === '000000' ? '111111' : '000000');
    await expect(page.getByRole('alert')).toHaveText('That code is not correct.');
    await page.getByLabel('Verification code').fill(code.slice(0, 2));
    await checkScreen(page, 'account-code');
    const arabicDigits = code.replace(/\d/g, (digit) => '٠١٢٣٤٥٦٧٨٩'[+digit]);
    await page.getByLabel('Verification code').fill(arabicDigits);

    await page.getByLabel('New PIN').fill('2468');
    await page.getByLabel('Repeat the PIN').fill('2469');
    await button(page, 'Set PIN').click();
    await expect(page.getByRole('alert')).toHaveText('The two PINs are different.');
    await checkScreen(page, 'account-pin');
    await page.getByLabel('Repeat the PIN').fill('2468');
    await button(page, 'Set PIN').click();
    await expect(heading(page, 'Keep your chats safe')).toBeVisible();
    await button(page, 'Not now').click();
    await expect(heading(page, 'Never miss a message')).toBeVisible();
    await checkScreen(page, 'account-notify');
    await button(page, 'Not now').click();
    first.id = (await first.engine.getStatus()).account!;
  });

  await test.step('profile', async () => {
    await openSettings(page);
    await checkScreen(page, 'settings');
    await button(page, /Alice/).click();
    await page.getByLabel('Your name').fill('<b>Alicia</b>');
    await button(page, 'Save').click();
    await expect(page.getByText('Profile saved')).toBeVisible();
    await expect(page.getByLabel('Phone number')).toHaveValue(number);
    await checkScreen(page, 'settings-profile');
    await button(page, 'Remove picture').click();
    await expect
      .poll(() => first.engine.getPeer({ id: first.id }), POLL)
      .toMatchObject({ profileName: '<b>Alicia</b>', picture: '' });
  });

  await test.step('privacy and the blocked list', async () => {
    const bob = await newTerminalUser('Bob');
    await first.addContact(bob);
    await first.engine.block({ account: bob.id, blocked: true });
    await openSettings(page, 'Privacy');
    const switches = {
      receipts: /^Read/,
      presence: /^Online/,
      requests: /^Message/,
      discovery: /^Disc/,
    };
    for (const [key, name] of Object.entries(switches)) {
      const before = await first.engine.getPrivacy();
      await page.getByRole('switch', { name }).click();
      const after = { ...before, [key]: !before[key as keyof typeof before] };
      await expect.poll(() => first.engine.getPrivacy(), POLL).toEqual(after);
    }
    await page.getByRole('switch', { name: /^Always relay/ }).check();
    await checkScreen(page, 'settings-privacy');
    await button(page, /Unblock .Bob/).click();
    await expect(page.getByText('You have not blocked anyone.')).toBeVisible();
  });

  await test.step('the other pages', async () => {
    const pages = {
      'Account PIN': 'Your account has a PIN',
      Storage: /[kM]B used/,
      'Install the app': 'Quipu in its own window',
      About: /^Version \d+\.\d+/,
    };
    for (const [name, text] of Object.entries(pages)) {
      await openSettings(page, name);
      await expect(page.getByText(text)).toBeVisible();
      await checkScreen(page, `settings-${name.split(' ').at(-1)!.toLowerCase()}`);
    }
    await page.getByText('Third-party licenses').click();
    await page.getByText('libsodium', { exact: true }).click();
    await expect(page.getByText(/ISC License/).filter({ visible: true })).toBeVisible();
  });

  await test.step('the theme and the language reach other tabs and survive a reload', async () => {
    await openSettings(page, 'Appearance and language');
    await checkScreen(page, 'settings-appearance');
    const previews = await page
      .locator('[data-scheme]')
      .evaluateAll((all) => all.map((preview) => getComputedStyle(preview).backgroundColor));
    expect(new Set(previews).size, 'a light and a dark preview').toBe(2);
    const waiting = await first.context.newPage();
    await waiting.goto('/');
    await expect(button(waiting, 'Use here')).toBeVisible();
    await page.getByRole('radio', { name: 'Dark' }).check();
    await expect(waiting.locator('html')).toHaveAttribute('data-theme', 'dark');
    await waiting.close();
    await page.getByRole('radio', { name: 'العربية' }).click();
    await page.reload();
    await expect(heading(page, 'المظهر واللغة')).toBeVisible();
    await expect(page.locator('meta[name=theme-color]')).toHaveAttribute('content', /21, 27, 30/);
    expect((await page.getByRole('navigation').boundingBox())!.x).toBeGreaterThan(640);
    await page.getByRole('radio', { name: 'English' }).click();
    await page.getByRole('radio', { name: 'System' }).check();
  });

  await test.step('a screen that fails to render offers a reload', async () => {
    await breakRendering(page);
    await expect(heading(page, 'Something went wrong')).toBeVisible();
    await checkScreen(page, 'account-crashed');
    await button(page, 'Reload').click();
    await expect(button(page, 'Settings')).toBeVisible();
  });

  const second = await newDevice({ locale: 'th' }); // The app has no such catalogue.
  await test.step('registering the number again needs the PIN', async () => {
    await button(second.page, 'Continue with phone number').click();
    await enterNumber(second.page, number);
    await enterName(second.page, 'Alice');
    await second.page.getByLabel('Verification code').fill(await server.smsCode(number));
    expect(await server.smsCode(number, 'text')).toContain('รหัส');
    await second.page.getByLabel('PIN').fill('1357');
    await button(second.page, 'Next').click();
    await expect(second.page.getByRole('alert')).toHaveText('That PIN is not correct.');
    await checkScreen(second.page, 'account-lock');
    await second.page.getByLabel('PIN').fill('2468');
    await button(second.page, 'Next').click();
    for (const offer of ['Keep your chats safe', 'Never miss a message']) {
      await expect(heading(second.page, offer)).toBeVisible();
      await button(second.page, 'Not now').click();
    }
    await expect(banners(page)).toContainText('This device was removed');

    await openSettings(second.page, 'Account PIN');
    await button(second.page, 'Remove PIN').click();
    await button(second.page.getByRole('dialog'), 'Remove PIN').click();
    await expect(second.page.getByText('No PIN is set')).toBeVisible();
  });

  await test.step('logging out leaves no data', async () => {
    await first.context.grantPermissions(['notifications']);
    await expect.poll(() => storedData(page), POLL).toContainEqual(expect.stringMatching(/notif/));
    // Without its engine, the reloaded page creates no new, empty database.
    await page.addInitScript('delete window.WebAssembly');
    await button(banners(page), 'Delete data').click();
    await button(page.getByRole('dialog'), 'Log out').click();
    await expect(heading(page, 'This browser cannot run Quipu')).toBeVisible();
    await checkScreen(page, 'account-unsupported');
    expect(await storedData(page)).toEqual([]);
  });

  await test.step('an offline logout warns about what is lost', async () => {
    const carol = await newTerminalUser('Carol');
    await server.stop();
    await second.send(carol, 'Never sent');
    await openSettings(second.page, 'Log out');
    const dialog = second.page.getByRole('dialog');
    await expect(dialog).toContainText('1 message has not been sent');
    await expect(dialog).toContainText('This is your primary device');
    await button(dialog, 'Log out').click();
    await expect(dialog).toContainText('The server cannot be reached');
    await checkScreen(second.page, 'account-logout');
    await button(dialog, 'Log out anyway').click();
    await expect(heading(second.page, 'Welcome to Quipu')).toBeVisible();
  });
});

test('the app starts in another language if a catalogue cannot be loaded', async ({
  newDevice,
}) => {
  const { page } = await newDevice({ locale: 'es', path: null });
  await page.route('**/assets/es-*.js', (route) => route.abort());
  await page.goto('/');
  await expect(heading(page, 'Welcome to Quipu')).toBeVisible();
});

test('a server can disable, challenge and limit registration', async ({
  startServer,
  newDevice,
}) => {
  const closed = await startServer({ 'registration.provider': '' });
  const { page } = await newDevice({ server: closed });
  await expect(page.getByText('This server does not offer registration')).toBeVisible();
  await expect(button(page, 'Continue with phone number')).toBeHidden();
  await checkScreen(page, 'account-closed');

  const codes: string[] = [];
  const provider = http.createServer(async (request, response) => {
    const { answer, code } = (await json(request)) as Record<string, string>;
    if (answer === '4') return (codes.push(code), response.end());
    response.writeHead(428).end('{"token": "t", "kinds": ["sum"], "detail": "What is 2 + 2?"}');
  });
  await new Promise<void>((resolve) => provider.listen(0, '127.0.0.1', resolve).unref());
  const secret = path.join(closed.dir, 'sms-secret');
  fs.writeFileSync(secret, 'secret', { mode: 0o600 });
  Object.assign(closed.settings, {
    'registration.provider': 'webhook',
    'registration.url': `http://127.0.0.1:${(provider.address() as AddressInfo).port}/`,
    'registration.secret': secret,
    'registration.allow_private_hosts': 'yes',
    'registration.number_codes': 2,
  });
  await closed.restart();
  await page.clock.install();
  await page.reload();

  await button(page, 'Continue with phone number').click();
  await enterNumber(page, '2025550123');
  await expect(page.getByText('What is 2 + 2?')).toBeVisible();
  await page.getByLabel('Answer').fill('4');
  await checkScreen(page, 'account-challenge');
  await button(page, 'Next').click();
  await enterName(page, 'Alice');
  expect(codes).toHaveLength(1);
  await expect(button(page, /^Send a new code/)).toBeVisible();
  await page.clock.fastForward(31_000);
  await button(page, 'Send a new code').click();
  await expect(page.getByRole('alert')).toContainText('Too many codes');
  provider.close();
});

test('the browser links to a terminal, is removed and links again', async ({
  server,
  newDevice,
  newTerminalUser,
}) => {
  const [alice, bob] = await Promise.all([newTerminalUser('Alice'), newTerminalUser('Bob')]);
  await introduce(alice, bob);
  await bob.run('send', 'Alice', 'From before the link');
  await alice.run('send', 'Bob', 'An old answer');
  const browser = await newDevice();
  const { page } = browser;

  async function link(check: boolean) {
    const primary = alice.spawn('devices', 'add');
    await browser.context.grantPermissions([]);
    await button(page, 'Link to an existing account').click();
    const code = await page.getByLabel('Link code').inputValue();
    if (check) await checkScreen(page, 'account-link-code');
    primary.writeLine(code);
    await primary.waitFor(/Link "\w+ \(\w+\)"\?/);
    primary.writeLine('y');
    const [, digits] = await primary.waitFor(/these digits: (\d+ \d+)/);
    expect(await digitsOf(page)).toBe(digits.replace(' ', ''));
    await expect(page.getByRole('heading', { name: /^Join the account of .?Alice/ })).toBeVisible();
    if (check) await checkScreen(page, 'account-link-confirm');
    await button(page, 'They match').click();
    await primary.finish();
    if (check) await checkScreen(page, 'account-linked');
    await finishLinking(page);
  }

  await test.step('the history and the contacts arrive', async () => {
    await link(true);
    await button(chatList(page), /Bob/).click();
    await expect(timeline(page)).toContainText('From before the link');
    await expect(timeline(page)).toContainText('An old answer');
    await openSettings(page, 'Linked devices');
    await expect(page.getByText('only on your primary device')).toBeVisible();
  });

  await test.step('a removed device keeps its history and its unsent message', async () => {
    const { device } = await browser.engine.getStatus();
    await browser.context.setOffline(true);
    await expect(banners(page)).toContainText('You are offline');
    await browser.send(bob, 'Written while removed');
    await alice.run('devices', 'remove', String(device));
    await browser.context.setOffline(false);
    await expect(banners(page)).toContainText('This device was removed');
    await expect(banners(page)).toContainText('1 unsent message');
    await page.reload();
    await expect(timeline(page)).toContainText('From before the link');
    await expect(banners(page)).toContainText('This device was removed');
    await checkScreen(page, 'account-removed');
  });

  await test.step('linking again sends that message once', async () => {
    await button(banners(page), 'Sign in again').click();
    await link(false);
    await expect(banners(page)).toBeHidden();
    await expect.poll(() => browser.engine.pendingCount(), POLL).toBe(0);
    expect(
      (await bob.run('history', '--sync', 'Alice')).match(/Written while removed/g),
    ).toHaveLength(1);
    await expect(timeline(page).getByText('From before the link')).toHaveCount(1);
  });

  await test.step('a security notice stays until it is dismissed', async () => {
    await browser.engine.verify({ account: bob.id });
    const thief = new Terminal(server, 'Bob');
    const before = await server.smsCode(bob.number);
    const registration = thief.spawn('register', ...thief.setupOptions, bob.number);
    await expect.poll(() => server.smsCode(bob.number), POLL).not.toBe(before);
    registration.writeLine(await server.smsCode(bob.number));
    await registration.finish();
    await browser.engine.refreshKeys({ account: bob.id }).catch(() => {});
    await expect(banners(page)).toContainText('has changed since you verified it');
    await page.reload();
    await expect(banners(page)).toContainText('has changed since you verified it');
    await checkScreen(page, 'account-security');
    await button(banners(page), 'Dismiss').click();
    await expect.poll(() => browser.engine.getValues({ prefix: 'notice/' }), POLL).toEqual({});
  });
});

test('keys that the server has substituted raise an alarm', async ({
  newUser,
  newTerminalUser,
}) => {
  const [alice, bob, mallory] = await Promise.all([
    newUser('Alice'),
    newTerminalUser('Bob'),
    newTerminalUser('Mallory'),
  ]);
  const { page } = alice;
  await alice.addContact(bob);
  await alice.context.route(/\/v1\/(keys\/|transparency\/search)/, (route) =>
    route.continue({
      url: route
        .request()
        .url()
        .replace(/[\da-f]{16}/, mallory.id),
    }),
  );
  const alarm = (text: RegExp) => banners(page).getByRole('alert').filter({ hasText: text });

  await test.step('for a contact, until it is dismissed', async () => {
    await alice.openChat(bob);
    await write(page, 'For Bob only');
    await expect(alarm(/keys for .Bob. that failed verification/)).toBeVisible();
    await page.reload();
    await button(alarm(/Bob/), 'View').click();
    await expect(heading(page, 'Contact info')).toBeVisible();
    await checkScreen(page, 'account-alarm');
    expect(await bob.run('history', '--sync')).not.toContain('For Bob only');
    await button(alarm(/Bob/), 'Dismiss').click();
    await expect(alarm(/Bob/)).toBeHidden();
  });

  await test.step('for this account', async () => {
    await alice.engine.refreshKeys({ account: alice.id }).catch(() => {});
    await button(alarm(/publishes for your account/), 'View').click();
    await expect(heading(page, 'Linked devices')).toBeVisible();
  });

  await test.step('until the user confirms a reset of the key log', async () => {
    const pinnedSizes: string[] = [];
    await alice.context.route(/\/v1\/transparency\/search/, (route) => {
      pinnedSizes.push(new URL(route.request().url()).searchParams.get('from')!);
      return route.continue();
    });
    const own = alarm(/publishes for your account/);
    await button(own, 'Reset key log').click();
    await button(page.getByRole('dialog'), 'Cancel').click();
    await alice.engine.refreshKeys({ account: alice.id }).catch(() => {});
    expect(pinnedSizes).not.toContain('0');
    await button(own, 'Reset key log').click();
    await button(page.getByRole('dialog'), 'Reset').click();
    await expect(own).toBeHidden();
    await alice.engine.refreshKeys({ account: alice.id });
    expect(pinnedSizes).toContain('0');
  });
});

test('a primary browser links a terminal and, by QR code, another browser', async ({
  server,
  newDevice,
  newUser,
  newTerminalUser,
  launchOptions,
}) => {
  const video = path.join(server.dir, 'camera.y4m');
  const args = [...launchOptions.args!, `--use-file-for-fake-video-capture=${video}`];
  const [alice, bob] = await Promise.all([
    newUser("Alice O'Hara", { persistent: true, args } as DeviceOptions),
    newTerminalUser('Bob'),
  ]);
  const { page } = alice;
  await alice.addContact(bob);
  await alice.send(bob, 'From before the link');
  await expect.poll(() => alice.engine.pendingCount(), POLL).toBe(0);
  await openSettings(page, 'Linked devices');
  const laptop = new Terminal(server, 'Alice');
  let phone: Device;

  await test.step('the terminal runs the command, and its code is pasted', async () => {
    await button(page, 'Link a device').click();
    await expect(page.getByLabel('Command for a terminal')).toBeHidden();
    await checkScreen(page, 'account-add-device');
    await button(page, 'Link a terminal instead').click();
    const command = await page.getByLabel('Command for a terminal').inputValue();
    const script = `quipu() { exec '${BUILD}/quipu' --home '${laptop.home}' "$@"; }; ${command}`;
    const linking = server.spawn('/bin/sh', ['-c', script]);
    const [code] = await linking.waitFor(/quipu:link\S+(?=\n)/);

    await button(page, 'Scan or paste its code').click();
    await expect(page.getByText(/camera is (blocked|available)/)).toBeVisible();
    await checkScreen(page, 'account-no-camera');
    await page.getByLabel('Or paste the code').fill('not a code');
    await button(page, 'Next').click();
    await expect(page.getByRole('alert')).toContainText('This code is invalid');
    await button(page, 'Scan or paste its code').click();
    await page.getByLabel('Or paste the code').fill(code);
    await button(page, 'Next').click();
    await expect(page.getByText('can read all your messages')).toBeVisible();
    await checkScreen(page, 'account-approve');
    await button(page, 'Link').click();
    const [, digits] = await linking.waitFor(/the digits (\d+ \d+)/);
    expect(await digitsOf(page)).toBe(digits.replace(' ', ''));
    await checkScreen(page, 'account-approve-digits');
    linking.writeLine('y');
    await linking.finish();
    await expect(page.getByText('History transferred')).toBeVisible();
    await checkScreen(page, 'account-approved');
    await button(page, 'Done').click();
    expect(await laptop.run('history', 'Bob')).toContain('From before the link');
  });

  await test.step('a refusal on either device ends the wait of the other', async () => {
    for (const refusing of ['browser', 'terminal']) {
      const home = path.join(server.dir, `refused-by-${refusing}`);
      const gateway = server.url.replace('http', 'ws');
      const linking = server.spawn(`${BUILD}/quipu`, [
        '--home',
        home,
        'link',
        '--gateway',
        gateway,
      ]);
      const [code] = await linking.waitFor(/quipu:link\S+(?=\n)/);
      await button(page, 'Link a device').click();
      await button(page, 'Scan or paste its code').click();
      await page.getByLabel('Or paste the code').fill(code);
      await button(page, 'Next').click();
      await expect(page.getByText('can read all your messages')).toBeVisible();
      if (refusing === 'terminal') {
        await button(page, 'Link').click();
        linking.writeLine('n');
        await expect(page.getByRole('alert')).toContainText('canceled on the other device');
      }
      await button(page, 'Cancel').click();
      expect(await linking.exited).not.toBe(0);
    }
  });

  await test.step('the QR code of a browser is scanned', async () => {
    await button(page, 'Link a device').click();
    phone = await newDevice();
    await button(phone.page, 'Link to an existing account').click();
    await film(phone.page.getByRole('img', { name: /^QR code/ }), video);
    await alice.context.grantPermissions(['camera']);
    await button(page, 'Scan or paste its code').click();
    await button(page, 'Link').click();
    expect(await digitsOf(page)).toBe(await digitsOf(phone.page));
    await button(phone.page, 'They match').click();
    await finishLinking(page);
    await finishLinking(phone.page);
    await button(phone.page, 'Not now').click();
    await expect(chatList(phone.page)).toContainText('From before the link');
    await expect(button(page, /^Options for/)).toHaveCount(3);
    await checkScreen(page, 'settings-devices');
  });

  await test.step('one device is removed, and the other logs out', async () => {
    await button(page, /^Options for/)
      .nth(1)
      .click();
    await page.getByRole('menuitem', { name: 'Remove' }).click();
    await button(page.getByRole('dialog'), 'Remove').click();
    await expect(button(page, /^Options for/)).toHaveCount(2);
    expect(await laptop.spawn('send', 'Bob', 'Rejected').exited).not.toBe(0);

    await openSettings(phone.page, 'Log out');
    await button(phone.page.getByRole('dialog'), 'Log out').click();
    await expect(heading(phone.page, 'Welcome to Quipu')).toBeVisible();
    await openSettings(page, 'Linked devices');
    await expect(page.getByText('This device', { exact: true })).toBeVisible();
    await expect(button(page, /^Options for/)).toHaveCount(1);
  });

  await test.step('a device whose digits differ is not linked', async () => {
    await button(page, 'Link a device').click();
    await alice.context.clearPermissions();
    await button(phone.page, 'Link to an existing account').click();
    const code = await phone.page.getByLabel('Link code').inputValue();
    await button(page, 'Scan or paste its code').click();
    await page.getByLabel('Or paste the code').fill(code);
    await button(page, 'Next').click();
    await button(page, 'Link').click();
    await button(phone.page, 'They differ').click();
    await expect(phone.page.getByRole('alert')).toContainText('was not linked');
    await button(page, 'Cancel').click();
    await button(phone.page, 'Show a new code').click();
    await expect(phone.page.getByLabel('Link code')).not.toHaveValue(code);
    expect((await phone.engine.getStatus()).state).toBe('no_account');
    expect(await alice.engine.getDevices()).toHaveLength(1);
  });
});
