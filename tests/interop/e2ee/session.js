// The sessions with one remote device, managed as in Signal's Sesame algorithm. The active
// session encrypts, and archived sessions can still decrypt. The session that last decrypted
// becomes active, so two devices that initiate at the same time converge.
//
//   peer    {account: BigInt, device, ik, suites}, from a verified device list
//   record  {sessions: [{suite, ik, ek, state, exchange, created, sent}]}, active first
//
// A record is immutable. `ik` is the peer's identity key, and the ephemeral key `ek` identifies
// the handshake. `exchange` is sent with every message until the peer replies.

import { concat, same } from './bytes.js';
import { E2eeError, fail } from './error.js';
import { initiate, respond } from './handshake.js';
import { checkBundle, CLASSIC, DAY, markUsed } from './prekey.js';
import { isCanonical, randomBytes } from './primitives.js';
import { HYBRID_KEY_EXCHANGE, KEY_EXCHANGE, read, write } from './protobuf.js';
import * as ratchet from './ratchet.js';

export const EXCHANGE = 1; // kinds of a `key` (docs/reference/protocol.md)
export const MESSAGE = 2;

const ARCHIVED_MAX = 8;
const UNCONFIRMED_LIFETIME = 30 * DAY;
const RENEW_AFTER = 30 * DAY;
const RENEW_SENT = 10000;

export const NO_SESSIONS = { sessions: [] };

const fieldsOf = (suite) => (suite === CLASSIC ? KEY_EXCHANGE : HYBRID_KEY_EXCHANGE);

/** Returns the strongest common suite, or 0. The signed device lists prevent a downgrade. */
export const suiteOf = (device, peer) =>
  Math.max(0, ...device.suites.filter((suite) => peer.suites.includes(suite)));

/** Makes `session` the active session, and removes its previous version `old`. */
function activate({ sessions }, session, old) {
  const others = sessions.filter((other) => other !== old);
  return { sessions: [session, ...others].slice(0, 1 + ARCHIVED_MAX) };
}

// ---- sending

/** Returns 'ready', 'stale' if the session works but should be replaced, or 'none' if begin()
 * must be called before encrypting. */
export function status({ sessions: [active] }, device, peer, now) {
  if (!active || !same(active.ik, peer.ik) || active.suite < suiteOf(device, peer) ||
      active.exchange && now - active.created > UNCONFIRMED_LIFETIME) return 'none';
  return now - active.created > RENEW_AFTER || active.sent >= RENEW_SENT ? 'stale' : 'ready';
}

/** Verifies a prekey bundle and returns the record with a new active session. */
export function begin(record, device, peer, bundle, now, random = randomBytes) {
  const suite = suiteOf(device, peer);
  checkBundle(peer, suite, bundle);
  const { state, exchange } = initiate(device, peer, bundle, random);
  const { ek } = exchange;
  return activate(record, { suite, ik: peer.ik, ek, state, exchange, created: now, sent: 0 });
}

/** Encrypts a payload key and returns {record, kind, bytes}. status() must not be 'none'. */
export async function encrypt(record, plaintext, random = randomBytes) {
  const [session] = record.sessions;
  const { suite, exchange, sent } = session;
  const { state, message } = await ratchet.encrypt(session.state, plaintext, random);
  const body = exchange ? write(fieldsOf(suite), { ...exchange, message }) : message;
  return {
    record: activate(record, { ...session, state, sent: sent + 1 }, session),
    kind: exchange ? EXCHANGE : MESSAGE,
    bytes: concat([suite], body),
  };
}

// ---- receiving

/** Returns {session, result} for the session that decrypts the message. A known ratchet key
 * identifies the session. Otherwise each one is tried until the MAC verifies. */
async function tryAllSessions(sessions, message) {
  const key = ratchet.ratchetKeyOf(message);
  const known = sessions.find(({ state }) => ratchet.hasChain(state, key));
  let error = new E2eeError('session', 'no session can decrypt the message');
  for (const session of known ? [known] : sessions) {
    try {
      return { session, result: await ratchet.decrypt(session.state, message) };
    } catch (e) {
      if (!(e instanceof E2eeError)) throw e;
      if (error.code !== 'jump') error = e;
    }
  }
  throw error;
}

/** Confirms and activates the session that decrypted a message. */
function commitDecryption(record, session, { state, plaintext, heartbeat }) {
  const next = { ...session, state, exchange: null };
  return { record: activate(record, next, session), plaintext, heartbeat };
}

async function decryptExchange(record, device, prekeys, peer, suite, body, now) {
  const { message, ...exchange } = read(fieldsOf(suite), body);
  const { ik, ek } = exchange;
  if (!isCanonical(ek)) fail('malformed', 'ephemeral key is not canonical');
  if (!same(ik, peer.ik)) fail('identity', 'the identity key differs from the device list');
  const repeated = record.sessions.find((s) => s.suite === suite && same(s.ek, ek));
  if (repeated) {
    const result = await ratchet.decrypt(repeated.state, message);
    return { ...commitDecryption(record, repeated, result), prekeys };
  }
  if (suite < suiteOf(device, peer)) fail('suite', `rejected a downgrade to suite ${suite}`);
  const state = respond(device, prekeys, peer, suite, exchange);
  const session = { suite, ik, ek, state, exchange: null, created: now, sent: 0 };
  const result = await ratchet.decrypt(state, message);
  return { ...commitDecryption(record, session, result), prekeys: markUsed(prekeys, exchange) };
}

/** Returns {record, prekeys, plaintext, heartbeat}. If `heartbeat` is set, the caller should
 * reply with an empty message to advance the DH ratchet. */
export async function decrypt(record, device, prekeys, peer, kind, bytes, now) {
  const [suite] = bytes;
  const body = bytes.subarray(1);
  if (!device.suites.includes(suite)) fail('suite', `unsupported suite ${suite}`);
  if (kind === EXCHANGE) {
    return decryptExchange(record, device, prekeys, peer, suite, body, now);
  }
  if (kind !== MESSAGE) fail('malformed', `unknown key kind ${kind}`);
  const { session, result } = await tryAllSessions(
    record.sessions.filter((s) => s.suite === suite && same(s.ik, peer.ik)), body);
  return { ...commitDecryption(record, session, result), prekeys };
}
