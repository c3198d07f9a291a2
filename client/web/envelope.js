// One content, closed for many devices and opened by one: the front door.
//
//   sending    seal() -> store records, body and keys together -> then the frame leaves;
//              sent again: those bytes, never a second seal()
//   receiving  open() -> store content, record and prekeys together -> then `recv`
//
// What was refused has changed nothing.  docs/internals/encryption.md says what each refusal asks for.

import { refuse } from './error.js';
import * as payload from './payload.js';
import { randomBytes } from './primitives.js';
import * as session from './session.js';

const EMPTY = new Uint8Array(32); // says nothing, but turns the ratchet

/** `to` [{peer, record}]: all devices that shall read it, own other ones too.
 * {body, keys: [{kind, bytes, record}]} in the same order.  `content` null: an empty
 * message without a body, which answers a heartbeat or a handshake. */
export async function seal(device, to, content, now, random = randomBytes) {
  for (const { peer, record } of to) {
    if (session.need(record, device, peer, now) === 'none') {
      refuse('session', `none with device ${peer.device} of account ${peer.account}`);
    }
  }
  const { body, secret } = content ? await payload.seal(content, random)
    : { body: new Uint8Array(0), secret: EMPTY };
  const keys = [];
  for (const { record } of to) keys.push(await session.encrypt(record, secret, random));
  return { body, keys };
}

/** {content, record, prekeys, heartbeat}; content is null in an empty message.
 * `heartbeat`: answer with an empty one. */
export async function open(device, prekeys, peer, record, { kind, bytes }, body, now) {
  const { plaintext, ...next } =
    await session.decrypt(record, device, prekeys, peer, kind, bytes, now);
  const empty = plaintext.length === EMPTY.length && body.length === 0;
  return { ...next, content: empty ? null : await payload.open(body, plaintext) };
}
