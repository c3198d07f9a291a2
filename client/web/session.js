// Sessions with one device of a peer, after Sesame: one is active and sends, some older
// ones still read.  Whichever read last becomes active; so two devices that began at
// the same moment end up in the same one.
//
// peer     {account: BigInt, device, ik, suites} as its signed device list has it
// record   {sessions: [{suite, ik, ek, state, exchange, made, sent}]}, plain data, never
//          changed; the active one first.  `ik` is the peer's, `ek` names the handshake;
//          `exchange` goes along with each message until the peer's first answer.

import { concat, same } from './bytes.js';
import { E2eeError, refuse } from './error.js';
import { initiate, respond } from './handshake.js';
import { checkBundle, CLASSIC, DAY, use } from './prekey.js';
import { canonical, randomBytes } from './primitives.js';
import { HYBRID_KEY_EXCHANGE, KEY_EXCHANGE, read, write } from './protobuf.js';
import * as ratchet from './ratchet.js';

export const EXCHANGE = 1; // kinds of a `key` (docs/reference/protocol.md)
export const MESSAGE = 2;

const ARCHIVED_MAX = 8;
const UNANSWERED_MAX = 30 * DAY;
const RENEW_AFTER = 30 * DAY;
const RENEW_SENT = 10000;

export const NO_SESSIONS = { sessions: [] };

const fieldsOf = (suite) => (suite === CLASSIC ? KEY_EXCHANGE : HYBRID_KEY_EXCHANGE);

/** The best suite that both devices list; the signed lists keep the server from
 * choosing a worse one.  0: none. */
export const suiteOf = (device, peer) =>
  Math.max(0, ...device.suites.filter((suite) => peer.suites.includes(suite)));

/** `session` comes first, in place of `old`. */
function activate({ sessions }, session, old) {
  const others = sessions.filter((other) => other !== old);
  return { sessions: [session, ...others].slice(0, 1 + ARCHIVED_MAX) };
}

// ---- sending

/** 'ready'; 'stale': it sends, but take a new bundle when you can; 'none': it does not
 * send before begin(). */
export function need({ sessions: [active] }, device, peer, now) {
  if (!active || !same(active.ik, peer.ik) || active.suite < suiteOf(device, peer) ||
      active.exchange && now - active.made > UNANSWERED_MAX) return 'none';
  return now - active.made > RENEW_AFTER || active.sent >= RENEW_SENT ? 'stale' : 'ready';
}

/** The record with a new session, from a bundle that was just taken. */
export function begin(record, device, peer, bundle, now, random = randomBytes) {
  const suite = suiteOf(device, peer);
  checkBundle(peer, suite, bundle);
  const { state, exchange } = initiate(device, peer, bundle, random);
  const { ek } = exchange;
  return activate(record, { suite, ik: peer.ik, ek, state, exchange, made: now, sent: 0 });
}

/** {record, kind, bytes}: a `key` with a short plaintext; need() did not say 'none'. */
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

/** The session that reads a message, {session, got}.  The message does not name it: who
 * knows its chain is the only candidate, else the tag tells. */
async function findReader(sessions, message) {
  const key = ratchet.keyOf(message);
  const known = sessions.find(({ state }) => ratchet.knows(state, key));
  let why = new E2eeError('session', 'none that could read it');
  for (const session of known ? [known] : sessions) {
    try {
      return { session, got: await ratchet.decrypt(session.state, message) };
    } catch (e) {
      if (!(e instanceof E2eeError)) throw e;
      if (why.code !== 'jump') why = e;
    }
  }
  throw why;
}

/** The peer has answered, or begun. */
function afterReading(record, session, { state, plaintext, heartbeat }) {
  const next = { ...session, state, exchange: null };
  return { record: activate(record, next, session), plaintext, heartbeat };
}

async function decryptExchange(record, device, prekeys, peer, suite, body, now) {
  const { message, ...exchange } = read(fieldsOf(suite), body);
  const { ik, ek } = exchange;
  if (!canonical(ek)) refuse('malformed', 'ephemeral key is not canonical');
  if (!same(ik, peer.ik)) refuse('identity', 'not the key of the signed list');
  const repeated = record.sessions.find((one) => one.suite === suite && same(one.ek, ek));
  if (repeated) {
    const got = await ratchet.decrypt(repeated.state, message);
    return { ...afterReading(record, repeated, got), prekeys };
  }
  if (suite < suiteOf(device, peer)) refuse('suite', `downgrade to suite ${suite}`);
  const state = respond(device, prekeys, peer, suite, exchange);
  const session = { suite, ik, ek, state, exchange: null, made: now, sent: 0 };
  const got = await ratchet.decrypt(state, message);
  return { ...afterReading(record, session, got), prekeys: use(prekeys, exchange) };
}

/** {record, prekeys, plaintext, heartbeat}; `heartbeat`: answer with an empty message, so
 * that the ratchet turns. */
export async function decrypt(record, device, prekeys, peer, kind, bytes, now) {
  const [suite] = bytes;
  const body = bytes.subarray(1);
  if (!device.suites.includes(suite)) refuse('suite', `suite ${suite}`);
  if (kind === EXCHANGE) {
    return decryptExchange(record, device, prekeys, peer, suite, body, now);
  }
  if (kind !== MESSAGE) refuse('malformed', `key of kind ${kind}`);
  const { session, got } = await findReader(
    record.sessions.filter((one) => one.suite === suite && same(one.ik, peer.ik)), body);
  return { ...afterReading(record, session, got), prekeys };
}
