// The Double Ratchet algorithm (Perrin and Marlinspike, 2016) with the parameters of OMEMO 2.
//
// The state is immutable. encrypt() and decrypt() return a new state, which the caller must
// store before it sends or displays the message. Its fields are:
//
//   ad, root  associated data and root key
//   peer      the remote ratchet public key (DHr)
//   own       the local ratchet key pair (DHs); null until the next send generates it
//   sending   the sending chain {key, n}; null until the next send derives it
//   sent, pn  lengths of the current and the previous sending chain
//   chains    receiving chains [{dh, key, n}], newest first; only the newest has a key
//   skipped   skipped message keys [{dh, n, key}], oldest first

import { same } from './bytes.js';
import { fail } from './error.js';
import { aesDecrypt, aesEncrypt, checkTag, dh, dhPair, hkdf, hmac, messageKeys,
  randomBytes, tag, wipe } from './primitives.js';
import { AUTHENTICATED, MESSAGE, read, write } from './protobuf.js';

export const MAX_SKIP = 1000; // message keys that one message may skip
export const SKIPPED_MAX = 1000;
export const CHAINS_MAX = 5;
export const HEARTBEAT_AT = 53; // messages without a reply before an empty one is due (OMEMO 2)

const MESSAGE_KEY = Uint8Array.of(1);
const NEXT_CHAIN = Uint8Array.of(2);

function kdfRoot(root, secretKey, publicKey) {
  const secret = dh(secretKey, publicKey);
  const okm = hkdf(root, secret, 'OMEMO Root Chain', 64);
  wipe(secret);
  return { root: okm.slice(0, 32), key: okm.slice(32) };
}

const INITIAL = { own: null, sending: null, sent: 0, pn: 0, chains: [], skipped: [] };

/** Creates the initiator's state. The responder's signed prekey is its first ratchet key. */
export const initiate = (root, ad, spk) => ({ ...INITIAL, ad, root, peer: spk });
/** Creates the responder's state, which must decrypt a message before it can send. */
export const respond = (root, ad, spkPair) =>
  ({ ...INITIAL, ad, root, peer: null, own: spkPair });

// ---- sending

function dhRatchetStep(state, random) {
  const own = dhPair(random);
  const { root, key } = kdfRoot(state.root, own.secretKey, state.peer);
  return { ...state, root, own, sending: { key, n: 0 }, sent: 0, pn: state.sent };
}

/** Returns {state, message}, where `message` is an OMEMOAuthenticatedMessage. */
export async function encrypt(state, plaintext, random = randomBytes) {
  const current = state.sending ? state : dhRatchetStep(state, random);
  const { key, n } = current.sending;
  const keys = messageKeys(hmac(key, MESSAGE_KEY), 'OMEMO Message Key Material');
  const ciphertext = await aesEncrypt(keys, plaintext);
  const message = write(MESSAGE, { n, pn: current.pn, dh: current.own.publicKey, ciphertext });
  return {
    state: { ...current, sending: { key: hmac(key, NEXT_CHAIN), n: n + 1 }, sent: n + 1 },
    message: write(AUTHENTICATED, { mac: tag(keys, current.ad, message), message }),
  };
}

// ---- receiving

/** Advances a chain to message `n`. Returns the new chain and the skipped message keys. */
function skipMessageKeys(chain, n) {
  if (n - chain.n > MAX_SKIP) fail('jump', `too many skipped messages: ${n - chain.n}`);
  const skippedKeys = [];
  let { key } = chain;
  for (let i = chain.n; i < n; i++) {
    skippedKeys.push({ dh: chain.dh, n: i, key: hmac(key, MESSAGE_KEY) });
    key = hmac(key, NEXT_CHAIN);
  }
  return { chain: { ...chain, key, n: Math.max(n, chain.n) }, skippedKeys };
}

/** Returns the key of message `n`, the keys skipped before it, and the advanced chain. */
function takeMessageKey(newest, n) {
  const { chain, skippedKeys } = skipMessageKeys(newest, n);
  const key = hmac(chain.key, MESSAGE_KEY);
  return { key, skippedKeys, chain: { ...chain, key: hmac(chain.key, NEXT_CHAIN), n: n + 1 } };
}

function keyFromExistingChain(state, chain, n) {
  if (n < chain.n) {
    const entry = state.skipped.find((skipped) => skipped.n === n && same(skipped.dh, chain.dh));
    if (!entry) fail('duplicate', `the key of message ${n} was already used or evicted`);
    const skipped = state.skipped.filter((k) => k !== entry);
    return { key: entry.key, state: { ...state, skipped } };
  }
  // The peer declared this chain's length when it started the next chain.
  if (!chain.key) fail('mac', 'the message number is beyond the end of its chain');
  const next = takeMessageKey(chain, n);
  const skipped = [...state.skipped, ...next.skippedKeys];
  const chains = [next.chain, ...state.chains.slice(1)];
  return { key: next.key, state: { ...state, chains, skipped } };
}

function keyFromNewChain(state, header) {
  // The peer starts a new chain only in response to a new local ratchet key.
  if (!state.own) fail('mac', 'unexpected new ratchet key');
  const [last, ...older] = state.chains;
  const closed = last ? skipMessageKeys(last, header.pn) : { skippedKeys: [] };
  const { root, key } = kdfRoot(state.root, state.own.secretKey, header.dh);
  const next = takeMessageKey({ dh: header.dh, key, n: 0 }, header.n);
  const chains = [next.chain, ...last ? [{ ...closed.chain, key: null }] : [], ...older];
  return {
    key: next.key,
    state: {
      ...state, root, peer: header.dh, own: null, sending: null, chains,
      skipped: [...state.skipped, ...closed.skippedKeys, ...next.skippedKeys],
    },
  };
}

/** Evicts the oldest chains and skipped keys that exceed the limits. */
function evictOldest(state) {
  const chains = state.chains.slice(0, CHAINS_MAX);
  const skipped = state.skipped.slice(-SKIPPED_MAX)
    .filter((key) => chains.some((chain) => same(chain.dh, key.dh)));
  return { ...state, chains, skipped };
}

/** Returns {state, plaintext, heartbeat}. `heartbeat` is set for the first message of a chain
 * that reaches HEARTBEAT_AT. */
export async function decrypt(state, bytes) {
  const { mac, message } = read(AUTHENTICATED, bytes);
  const header = read(MESSAGE, message);
  const chain = state.chains.find((entry) => same(entry.dh, header.dh));
  const next = chain ? keyFromExistingChain(state, chain, header.n)
    : keyFromNewChain(state, header);
  const keys = messageKeys(next.key, 'OMEMO Message Key Material');
  if (!checkTag(keys, mac, state.ad, message)) fail('mac', 'invalid message MAC');
  const plaintext = await aesDecrypt(keys, header.ciphertext);
  const before = chain?.n ?? 0;
  const heartbeat = header.n >= before &&
    header.n >= HEARTBEAT_AT && before <= HEARTBEAT_AT;
  return { state: evictOldest(next.state), plaintext, heartbeat };
}

/** Returns the ratchet public key in a message's header. */
export const ratchetKeyOf = (bytes) => read(MESSAGE, read(AUTHENTICATED, bytes).message).dh;
export const hasChain = (state, key) => state.chains.some((chain) => same(chain.dh, key));
