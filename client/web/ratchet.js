// The Double Ratchet (Perrin, Marlinspike 2016) with the parameters of OMEMO 2.
//
// Each message has a key of its own.  Message keys come from a chain, a chain from the
// root, and the root is stirred with a new X25519 secret whenever the direction of the
// talk changes.  Chains only run forward, so a stolen state opens nothing older; the
// next two turns of the talk shut the thief out again.
//
//   root --X25519--> root --X25519--> root ...       a root step at each turn
//          |                |
//        chain            chain                      0x02: the next chain key
//        0 1 2 3          0 1 2                      0x01: a message's key
//
// A state is plain data and never changed: encrypt and decrypt give a new one, to be
// stored before anything leaves or is shown.  What is refused changes nothing.
//
//   ad, root
//   peer      the peer's newest ratchet key
//   own       our pair; null when the next message we send makes a new one
//   sending   {key, n}: our chain; null likewise
//   sent, pn  messages in our last chain, and in the one before it
//   chains    [{dh, key, n}] of the peer, newest first; only that one has a key
//   kept      [{dh, n, key}] of messages that were passed over, oldest first

import { same } from './bytes.js';
import { refuse } from './error.js';
import { aesDecrypt, aesEncrypt, checkTag, dh, dhPair, hkdf, hmac, messageKeys,
  randomBytes, tag, wipe } from './primitives.js';
import { AUTHENTICATED, MESSAGE, read, write } from './protobuf.js';

export const JUMP_MAX = 1000; // messages that one message may pass over
export const KEPT_MAX = 1000;
export const CHAINS_MAX = 5;
export const HEARTBEAT_AT = 53;

const MESSAGE_KEY = Uint8Array.of(1);
const NEXT_CHAIN = Uint8Array.of(2);

function rootStep(root, secretKey, publicKey) {
  const secret = dh(secretKey, publicKey);
  const okm = hkdf(root, secret, 'OMEMO Root Chain', 64);
  wipe(secret);
  return { root: okm.slice(0, 32), key: okm.slice(32) };
}

const begun = { own: null, sending: null, sent: 0, pn: 0, chains: [], kept: [] };

/** Who sends first knows one public key of the peer: its signed prekey. */
export const initiate = (root, ad, spk) => ({ ...begun, ad, root, peer: spk });
/** Who answers has read something before it sends. */
export const respond = (root, ad, spkPair) =>
  ({ ...begun, ad, root, peer: null, own: spkPair });

// ---- sending

function turn(state, random) {
  const own = dhPair(random);
  const { root, key } = rootStep(state.root, own.secretKey, state.peer);
  return { ...state, root, own, sending: { key, n: 0 }, sent: 0, pn: state.sent };
}

/** {state, message}: an OMEMOAuthenticatedMessage. */
export async function encrypt(state, plaintext, random = randomBytes) {
  const now = state.sending ? state : turn(state, random);
  const { key, n } = now.sending;
  const keys = messageKeys(hmac(key, MESSAGE_KEY), 'OMEMO Message Key Material');
  const ciphertext = await aesEncrypt(keys, plaintext);
  const message = write(MESSAGE, { n, pn: now.pn, dh: now.own.publicKey, ciphertext });
  return {
    state: { ...now, sending: { key: hmac(key, NEXT_CHAIN), n: n + 1 }, sent: n + 1 },
    message: write(AUTHENTICATED, { mac: tag(keys, now.ad, message), message }),
  };
}

// ---- receiving

/** {chain, passed}: the chain moved on to message `n`, and the keys on the way. */
function forward(chain, n) {
  if (n - chain.n > JUMP_MAX) refuse('jump', `${n - chain.n} messages are missing`);
  const passed = [];
  let { key } = chain;
  for (let i = chain.n; i < n; i++) {
    passed.push({ dh: chain.dh, n: i, key: hmac(key, MESSAGE_KEY) });
    key = hmac(key, NEXT_CHAIN);
  }
  return { chain: { ...chain, key, n: Math.max(n, chain.n) }, passed };
}

/** Message `n` is read from the newest chain: its key, and what is left then. */
function readNext(newest, n) {
  const { chain, passed } = forward(newest, n);
  const key = hmac(chain.key, MESSAGE_KEY);
  return { key, passed, chain: { ...chain, key: hmac(chain.key, NEXT_CHAIN), n: n + 1 } };
}

function fromKnown(state, chain, n) {
  if (n < chain.n) {
    const one = state.kept.find((kept) => kept.n === n && same(kept.dh, chain.dh));
    if (!one) refuse('duplicate', `message ${n} of its chain was read before`);
    return { key: one.key, state: { ...state, kept: state.kept.filter((k) => k !== one) } };
  }
  // The peer said how long that chain was when it began the next one.
  if (!chain.key) refuse('mac', 'a message behind the end of its chain');
  const next = readNext(chain, n);
  const kept = [...state.kept, ...next.passed];
  const chains = [next.chain, ...state.chains.slice(1)];
  return { key: next.key, state: { ...state, chains, kept } };
}

function fromNew(state, header) {
  // The peer turns only after it has read from our newest chain.
  if (!state.own) refuse('mac', 'a ratchet key out of turn');
  const [last, ...older] = state.chains;
  const closed = last ? forward(last, header.pn) : { passed: [] };
  const { root, key } = rootStep(state.root, state.own.secretKey, header.dh);
  const next = readNext({ dh: header.dh, key, n: 0 }, header.n);
  const chains = [next.chain, ...last ? [{ ...closed.chain, key: null }] : [], ...older];
  return {
    key: next.key,
    state: {
      ...state, root, peer: header.dh, own: null, sending: null, chains,
      kept: [...state.kept, ...closed.passed, ...next.passed],
    },
  };
}

/** At most so many chains and keys; the oldest go first, keys with their chain. */
function limit(state) {
  const chains = state.chains.slice(0, CHAINS_MAX);
  const kept = state.kept.slice(-KEPT_MAX)
    .filter((key) => chains.some((chain) => same(chain.dh, key.dh)));
  return { ...state, chains, kept };
}

/** {state, plaintext, heartbeat}; `heartbeat`: the first message that shows that the
 * peer's chain has grown long without an answer of ours. */
export async function decrypt(state, bytes) {
  const { mac, message } = read(AUTHENTICATED, bytes);
  const header = read(MESSAGE, message);
  const chain = state.chains.find((one) => same(one.dh, header.dh));
  const next = chain ? fromKnown(state, chain, header.n) : fromNew(state, header);
  const keys = messageKeys(next.key, 'OMEMO Message Key Material');
  if (!checkTag(keys, mac, state.ad, message)) refuse('mac', 'tag does not hold');
  const plaintext = await aesDecrypt(keys, header.ciphertext);
  const before = chain?.n ?? 0;
  const heartbeat = header.n >= before &&
    header.n >= HEARTBEAT_AT && before <= HEARTBEAT_AT;
  return { state: limit(next.state), plaintext, heartbeat };
}

/** The ratchet key that a message names, and whether the state knows its chain. */
export const keyOf = (bytes) => read(MESSAGE, read(AUTHENTICATED, bytes).message).dh;
export const knows = (state, key) => state.chains.some((chain) => same(chain.dh, key));
