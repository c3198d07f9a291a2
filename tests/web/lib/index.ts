// The fixtures of the browser tests. README.md shows how to use them.
import { test as base, expect } from '@playwright/test';
import type { BrowserContext, BrowserContextOptions, LaunchOptions } from '@playwright/test';
import fs from 'node:fs';
import path from 'node:path';
import { Device } from './device';
import { ExternalServer, Server, Terminal, type Settings } from './server';

export { expect };
export * from './chat';
export * from './device';
export * from './link';
export * from './screen';
export * from './server';

export interface DeviceOptions extends BrowserContextOptions {
  /** The default is the `server` fixture. */
  server?: Server;
  /** The first URL, relative to the server. With null, the page stays blank. */
  path?: string | null;
  /** Starts a browser with a profile on disk. Web Push and installation need one. */
  persistent?: boolean;
  /** Preferences for a persistent Firefox. */
  firefoxUserPrefs?: LaunchOptions['firefoxUserPrefs'];
}

/** Collects uncaught errors, violations of the Content Security Policy and third-party requests. */
class Problems {
  readonly found: string[] = [];
  private allowed: RegExp[] = [];

  /** Accepts the problems whose text matches, in the current test. */
  allow(pattern: RegExp): void {
    this.allowed.push(pattern);
  }

  /** The fixtures call this for the contexts that they create. */
  watch(context: BrowserContext): void {
    context.on('weberror', (e) => this.found.push(`uncaught: ${e.error().stack || e.error()}`));
    context.on('console', (message) => {
      if (/Content.Security.Policy|Trusted ?(Type|HTML|Script)/i.test(message.text())) {
        this.found.push(`policy: ${message.text()}`);
      } else if (process.env.QUIPU_CONSOLE) {
        console.log(`${message.type()}: ${message.text()}`);
      }
    });
    context.on('request', (request) => {
      const url = new URL(request.url());
      const local = /^(127\.[\d.]+|localhost)$/.test(url.hostname);
      if (url.protocol.startsWith('http') && !local) this.found.push(`third party: ${url}`);
    });
  }

  unexpected(): string[] {
    return this.found.filter((text) => !this.allowed.some((pattern) => pattern.test(text)));
  }
}

interface Fixtures {
  problems: Problems;
  /** Starts a server for this test only. */
  startServer(settings?: Settings, nodes?: number): Promise<Server>;
  /** Opens the app in a new browser context, without an account. */
  newDevice(options?: DeviceOptions): Promise<Device>;
  /** Like newDevice(), with a new account. */
  newUser(name: string, options?: DeviceOptions): Promise<Device>;
  /** Registers an account in the terminal client. */
  newTerminalUser(name: string, server?: Server): Promise<Terminal>;
}

export const test = base.extend<Fixtures, { server: Server }>({
  // The fixtures below start the node again, in case an earlier test left it stopped.
  server: [
    async ({}, use) => {
      const { QUIPU_WEB_URL: url, QUIPU_SMS_LOG: smsLog } = process.env;
      const server = url ? new ExternalServer(url, smsLog!) : new Server();
      await use(await server.start());
      await server.close();
    },
    { scope: 'worker' },
  ],

  problems: async ({}, use) => {
    const problems = new Problems();
    await use(problems);
    expect(problems.unexpected(), 'problems in the browser').toEqual([]);
  },

  context: async ({ context, problems }, use) => {
    problems.watch(context);
    await use(context);
  },

  startServer: async ({}, use, info) => {
    const servers: Server[] = [];
    await use((settings, nodes) => {
      servers.push(new Server(settings, nodes));
      return servers.at(-1)!.start();
    });
    for (const [i, server] of servers.entries()) {
      if (info.errors.length) fs.writeFileSync(info.outputPath(`quipud-${i}.log`), server.logs());
      await server.close();
    }
  },

  // Depending on startServer makes the pages close before their servers do.
  newDevice: async (
    { browser, launchOptions, server: shared, problems, startServer: _ },
    use,
    info,
  ) => {
    const contexts: BrowserContext[] = [];
    await shared.start();
    await use(async ({ server = shared, path: url = '/', persistent, ...options } = {}) => {
      options.baseURL = server.url;
      const context = persistent
        ? await browser
            .browserType()
            .launchPersistentContext(fs.mkdtempSync(path.join(server.dir, 'browser-')), {
              ...launchOptions,
              ...options,
            })
        : await browser.newContext(options);
      contexts.push(context);
      problems.watch(context);
      const page = context.pages()[0] ?? (await context.newPage());
      if (url !== null) await page.goto(url);
      return new Device(server, page);
    });
    if (info.errors.length) {
      fs.writeFileSync(info.outputPath('quipud.log'), shared.logs());
      for (const [i, page] of contexts.flatMap((context) => context.pages()).entries()) {
        const file = info.outputPath(`page-${i}.png`);
        await page.screenshot({ path: file, timeout: 5000 }).catch(() => {});
      }
    }
    await Promise.all(contexts.map((context) => context.close()));
  },

  newUser: async ({ newDevice }, use) => {
    await use(async (name, options) => (await newDevice(options)).register(name));
  },

  newTerminalUser: async ({ server: shared }, use) => {
    await shared.start();
    await use((name, server = shared) => new Terminal(server, name).register());
  },
});

/** Makes each user a contact of all the others. */
export async function introduce(...users: (Device | Terminal)[]): Promise<void> {
  for (const user of users) {
    for (const other of users) if (other !== user) await user.addContact(other);
  }
}
