// A Web Push service (RFC 8030) with the subscriptions of one browser. Chromium can subscribe only
// to Google's service, so a test hands these subscriptions to the page and delivers their messages.
import crypto from 'node:crypto';
import { once } from 'node:events';
import fs from 'node:fs';
import http from 'node:http';
import type { AddressInfo } from 'node:net';
import path from 'node:path';
import { buffer } from 'node:stream/consumers';
import type { Settings } from './server';

export class PushService {
  /** The decrypted messages, with the name of their subscription. */
  readonly received: { name: string; payload: string }[] = [];
  private key = crypto.createECDH('prime256v1');
  private auth = crypto.randomBytes(16);
  private server = http.createServer(async (request, response) => {
    this.received.push({
      name: request.url!.slice(1),
      payload: this.decrypt(await buffer(request)),
    });
    response.writeHead(201).end();
  });

  /** Returns the settings with which quipud sends to this service. */
  async start(directory: string): Promise<Settings> {
    this.key.generateKeys();
    await once(this.server.listen(0, '127.0.0.1').unref(), 'listening');
    const { privateKey } = crypto.generateKeyPairSync('ec', { namedCurve: 'P-256' });
    const file = path.join(directory, 'vapid.pem');
    fs.writeFileSync(file, privateKey.export({ type: 'pkcs8', format: 'pem' }), { mode: 0o600 });
    return {
      'push.web_key': file,
      'push.web_contact': 'mailto:admin@example.org',
      'push.allow_private_hosts': 'yes',
      'push.grace_ms': 0,
      'push.min_interval_s': 1,
    };
  }

  subscription(name: string): PushSubscriptionJSON {
    return {
      endpoint: `http://127.0.0.1:${(this.server.address() as AddressInfo).port}/${name}`,
      keys: { p256dh: this.key.getPublicKey('base64url'), auth: this.auth.toString('base64url') },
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
