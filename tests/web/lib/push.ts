// Web Push services (RFC 8030) for quipud to send to, and access to a page's notifications.
import type { Page } from '@playwright/test';
import crypto from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import { WebSocketServer, type WebSocket } from 'ws';
import type { Settings } from './server';

/** Returns the notifications of a profile as "title: body". */
export const notificationsOf = (page: Page, profile = 'default') =>
  page.evaluate(async (profile) => {
    const registration = await navigator.serviceWorker.getRegistration(`notifications/${profile}/`);
    if (!registration) return [];
    // See withLock() in client/web/app/pwa/push.ts.
    const shown = await navigator.locks.request(registration.scope, () =>
      registration.getNotifications(),
    );
    return shown.map(({ title, body }) => `${title}: ${body}`.replace(/\p{Cf}/gu, '')).sort();
  }, profile);

abstract class PushService {
  protected server = http.createServer(async (request, response) => {
    this.onMessage(request.url!.slice(1), await buffer(request));
    response.writeHead(201).end();
  });

  protected abstract onMessage(subscription: string, body: Buffer): void;

  protected get address(): string {
    return `127.0.0.1:${(this.server.address() as AddressInfo).port}`;
  }

  /** Returns the settings with which quipud sends to this service. */
  async start(directory: string): Promise<Settings> {
    await once(this.server.listen(0, '127.0.0.1').unref(), 'listening');
    const { privateKey } = crypto.generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const file = path.join(directory, 'vapid.pem');
    fs.writeFileSync(file, privateKey.export({ type: 'pkcs8', format: 'pem' }), { mode: 0o600 });
    const addressKey = path.join(directory, 'push-address.key');
    fs.writeFileSync(addressKey, crypto.randomBytes(32).toString('base64url'), { mode: 0o600 });
    return {
      'push.address_key': addressKey,
      'push.web_key': file,
      'push.web_contact': 'mailto:admin@example.org',
      'push.allow_private_hosts': 'yes',
      'push.grace': 0,
      'push.min_interval': '1s',
    };
  }
}

/**
 * Speaks the part of Mozilla's autopush protocol that one Firefox needs. The browser creates the
 * subscriptions, decrypts the messages and starts the service worker.
 */
export class FirefoxPushService extends PushService {
  readonly subscriptions = new Set<string>();
  /** Firefox drops a subscription that is requested before it has connected. */
  connected = false;
  private socket?: WebSocket;

  constructor() {
    super();
    new WebSocketServer({ server: this.server }).on('connection', (socket) => {
      this.socket = socket;
      socket.on('message', (data) => this.onRequest(JSON.parse(String(data))));
    });
  }

  get preferences() {
    return {
      'dom.push.serverURL': `ws://${this.address}/`,
      'dom.push.testing.allowInsecureServerURL': true,
      'dom.push.connection.enabled': true,
      'permissions.default.desktop-notification': 1,
      'alerts.useSystemBackend': false,
    };
  }

  private onRequest({ messageType, channelID }: Record<string, string>) {
    const reply = (fields: object) =>
      this.socket!.send(JSON.stringify({ messageType, channelID, status: 200, ...fields }));
    if (messageType === 'hello') {
      reply({ use_webpush: true, uaid: '1'.repeat(32) });
      this.connected = true;
    } else if (messageType === 'register') {
      this.subscriptions.add(channelID);
      reply({ pushEndpoint: `http://${this.address}/${channelID}` });
    } else if (messageType === 'unregister') {
      this.subscriptions.delete(channelID);
      reply({});
    }
  }

  protected onMessage(channelID: string, body: Buffer) {
    const message = { messageType: 'notification', channelID, version: crypto.randomUUID() };
    const content = { data: body.toString('base64url'), headers: { encoding: 'aes128gcm' } };
    this.socket!.send(JSON.stringify({ ...message, ...content }));
  }
}

/**
 * Chromium can subscribe only to Google's service, so a test hands this service's subscriptions to
 * the page, and delivers the decrypted messages itself.
 */
export class ChromiumPushService extends PushService {
  /** The decrypted messages, with the name of their subscription. */
  readonly received: { name: string; payload: string }[] = [];
  private key = crypto.createECDH('prime256v1');
  private auth = crypto.randomBytes(16);
  private publicKey = this.key.generateKeys('base64url');

  protected onMessage(name: string, body: Buffer) {
    this.received.push({ name, payload: this.decrypt(body) });
  }

  subscription(name: string): PushSubscriptionJSON {
    return {
      endpoint: `http://${this.address}/${name}`,
      keys: { p256dh: this.publicKey, auth: this.auth.toString('base64url') },
    };
  }

  /** RFC 8291, section 3.4. */
  private decrypt(body: Buffer): string {
    const hkdf = (secret: Buffer, salt: Buffer, info: string | Buffer, size: number) =>
      Buffer.from(crypto.hkdfSync('sha256', secret, salt, info, size));
    const [salt, sender] = [body.subarray(0, 16), body.subarray(21, 86)];
    const info = Buffer.concat([Buffer.from('WebPush: info\0'), this.key.getPublicKey(), sender]);
    const secret = hkdf(this.key.computeSecret(sender), this.auth, info, 32);
    const decipher = crypto.createDecipheriv(
      'aes-128-gcm',
      hkdf(secret, salt, 'Content-Encoding: aes128gcm\0', 16),
      hkdf(secret, salt, 'Content-Encoding: nonce\0', 12),
    );
    decipher.setAuthTag(body.subarray(-16));
    const padded = Buffer.concat([decipher.update(body.subarray(86, -16)), decipher.final()]);
    return padded.subarray(0, padded.lastIndexOf(2)).toString();
  }
}
