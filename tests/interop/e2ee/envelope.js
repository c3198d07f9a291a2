// Encrypts one message for many devices, and decrypts it on one. This is the main entry point.
//
// To send, call encrypt() and store the session records, body and keys in one transaction
// before transmitting. A retransmission must reuse those bytes. To receive, call decrypt() and
// store the content, session record and prekeys in one transaction before acknowledging.
//
// A call that throws changes no state. session.js describes `peer` and `record`, and prekey.js
// describes `device` and `prekeys`. See also docs/internals/encryption.md.

import { fail } from './error.js';
import * as payload from './payload.js';
import { randomBytes } from './primitives.js';
import * as session from './session.js';

const EMPTY = new Uint8Array(32); // the key material of an OMEMO empty message

/** Encrypts `content` for the devices in `to`, an array of {peer, record} that includes the
 * sender's other devices. Returns {body, keys: [{kind, bytes, record}]} in the same order. Null
 * content produces an empty message, which only advances the ratchets. */
export async function encrypt(device, to, content, now, random = randomBytes) {
  for (const { peer, record } of to) {
    if (session.status(record, device, peer, now) === 'none') {
      fail('session', `no session with device ${peer.device} of account ${peer.account}`);
    }
  }
  const { body, secret } = content ? await payload.encrypt(content, random)
    : { body: new Uint8Array(0), secret: EMPTY };
  const keys = [];
  for (const { record } of to) keys.push(await session.encrypt(record, secret, random));
  return { body, keys };
}

/** Returns {content, record, prekeys, heartbeat}. `content` is null for an empty message. If
 * `heartbeat` is set, the caller should reply with an empty message. */
export async function decrypt(device, prekeys, peer, record, { kind, bytes }, body, now) {
  const { plaintext, ...next } =
    await session.decrypt(record, device, prekeys, peer, kind, bytes, now);
  const empty = plaintext.length === EMPTY.length; // any body is for other devices
  return { ...next, content: empty ? null : await payload.decrypt(body, plaintext) };
}
