// One browser with the app, and direct access to its engine for setting up a test.
import { expect, type BrowserContext, type JSHandle, type Page } from '@playwright/test';
import fs from 'node:fs';
import path from 'node:path';
import type * as Automation from '../../../client/web/app/automation';
import type { Engine } from '../../../client/web/app/engine/api';
import { POLL, ROOT, type Server } from './server';

/** Returns the exports of client/web/app/automation.ts. The handle lasts until a navigation. */
export function appOf(page: Page): Promise<JSHandle<typeof Automation>> {
  const assets = fs.readdirSync(path.join(ROOT, 'build/web/assets'));
  const file = assets.find((name) => /^automation-.*\.js$/.test(name));
  return page.evaluateHandle(`import(new URL('assets/${file}', location.href))`);
}

/** Opens a page whose name lacks a method that only rendering calls. */
export async function breakRendering(page: Page) {
  const app = await appOf(page);
  await app.evaluate(({ navigate }) =>
    navigate({ sidebar: Object.assign(new String('page'), { startsWith: null }) as never }),
  );
}

/** Returns a proxy for the page's engine. Arguments and results must be JSON values. */
export function engineOf(page: Page): Engine {
  const call = async (method: string, params: unknown) =>
    (await appOf(page)).evaluate(
      (app, [name, arg]) => (app.engine as any)[name as string](arg),
      [method, params],
    );
  return new Proxy({} as Engine, {
    get: (_, method: string) => (params: unknown) => call(method, params),
  });
}

export class Device {
  readonly context: BrowserContext;
  readonly engine: Engine;
  /** The account ID, phone number and profile name. They are empty until register(). */
  id = '';
  number = '';
  name = '';

  constructor(
    readonly server: Server,
    readonly page: Page,
  ) {
    this.context = page.context();
    this.engine = engineOf(page);
  }

  /** Creates an account without the registration screens, and waits until it is online. */
  async register(name: string, number = this.server.newNumber()): Promise<this> {
    await this.engine.registerStart({ number });
    await this.engine.registerFinish({ code: await this.server.smsCode(number), name });
    await this.engine.connect();
    await this.waitUntilOnline();
    return Object.assign(this, { name, number, id: (await this.engine.getStatus()).account });
  }

  /** Becomes a linked device without the linking screens, and waits until it is online. */
  async linkTo(primary: Device): Promise<void> {
    const code = await this.engine.linkRequest({ deviceName: 'Laptop' });
    const accepted = this.engine.linkAwait().then(() => this.engine.linkAccept());
    await Promise.all([accepted, primary.engine.linkApprove({ code })]);
    await this.engine.connect();
    await this.waitUntilOnline();
  }

  async waitUntilOnline(): Promise<void> {
    await expect.poll(async () => (await this.engine.getStatus()).state, POLL).toBe('online');
  }

  async addContact(other: { id: string; name: string }): Promise<void> {
    await this.engine.setContact({ account: other.id, name: other.name });
  }

  /** Shows the conversation with a user or group, without the chat list. */
  async openChat(peer: { id: string } | string): Promise<void> {
    const id = typeof peer === 'string' ? peer : peer.id;
    await (await appOf(this.page)).evaluate((app, id) => app.openConversation(id), id);
  }

  /** Queues a text message without the composer, and returns its ID. */
  send(peer: { id: string } | string, text: string): Promise<number> {
    return this.engine.send({ conversation: typeof peer === 'string' ? peer : peer.id, text });
  }
}
