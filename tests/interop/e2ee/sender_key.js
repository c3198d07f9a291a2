// Group encryption with sender keys, as specified in client/e2ee/group/sender_key.h. A sender key is
// a chain key and a signing key pair. Members that receive it can decrypt later messages, but
// cannot forge any.
//
//   message  header | ciphertext | MAC (16) | signature (64)
//   header   CBOR {1: key ID, 2: iteration, 3: group epoch, 4: state hash}
//
// The functions take these immutable values:
//
//   from  the authenticated context {group: BigInt, gepoch, account: BigInt, device, stateHash},
//         where stateHash is the first 16 bytes of the hash of that epoch's change
//   key   this device's key {id, iteration, chain, pair, created, retired}
//   keys  a remote device's keys, newest last:
//         [{id, iteration, chain, publicKey, skipped: [{iteration, seed}]}]

import { bigEndian, concat, isBytes, same, utf8 } from './bytes.js';
import { decode, decodeFirst, encode, isUint } from './cbor.js';
import { fail } from './error.js';
import { pad, unpad } from './payload.js';
import { DAY } from './prekey.js';
import { aesDecrypt, aesEncrypt, checkTag, hmac, MAC_BYTES, messageKeys, randomBytes, sign,
  signPair, tag, verify } from './primitives.js';

const MESSAGES_MAX = 1000;
const LIFETIME = 7 * DAY;
const MAX_SKIP = 2000;
const SKIPPED_MAX = 2000;
const CHAINS_MAX = 5;
const SIGNATURE = 64;
const MIN_BODY_LENGTH = 128 + 16 + MAC_BYTES + SIGNATURE;
const LABEL = 'quipu/1 group-msg';

const SEED = Uint8Array.of(1);
const NEXT_CHAIN = Uint8Array.of(2);

const associatedData = ({ group, gepoch, account, device }) =>
  concat(utf8('quipu/1 group'), [0], bigEndian(group, 8), bigEndian(gepoch, 4),
    bigEndian(account, 8), bigEndian(device, 4));

const deriveKeys = (seed) => messageKeys(seed, 'Quipu Group Message');

// ---- this device's sender key

export function generate(now, random = randomBytes) {
  let id = 0;
  while (id === 0) id = random(4).reduce((value, byte) => value * 256 + byte, 0);
  return { id, iteration: 0, chain: random(32), pair: signPair(random), created: now,
    retired: false };
}

/** Forces a rotation, so that a removed member or device cannot read later messages. */
export const retire = (key) => ({ ...key, retired: true });

/** Returns true if a new key must be generated and distributed before the next message. */
export const needsRotation = (key, now) =>
  key.retired || key.iteration >= MESSAGES_MAX || now - key.created >= LIFETIME;

/** Encodes the sender key distribution message, which is sent through pairwise sessions. */
export const encodeDistribution = ({ id, iteration, chain, pair }, group) =>
  encode({ 1: group, 2: id, 3: iteration, 4: chain, 5: pair.publicKey });

/** Returns the advanced key and the encrypted message. The key must not need rotation. */
export async function encrypt(key, from, content) {
  const { id, iteration, chain, pair } = key;
  const ad = associatedData(from);
  const keys = deriveKeys(hmac(chain, SEED));
  const header = encode({ 1: id, 2: iteration, 3: from.gepoch, 4: from.stateHash });
  const encrypted = concat(header, await aesEncrypt(keys, pad(content)));
  const tagged = concat(encrypted, tag(keys, ad, encrypted));
  return {
    key: { ...key, iteration: iteration + 1, chain: hmac(chain, NEXT_CHAIN) },
    message: concat(tagged, sign(pair.secretKey, LABEL, ad, tagged)),
  };
}

// ---- sender keys of a remote device

const isId = (value) => Number.isInteger(value) && value > 0 && value < 2 ** 32;
const isCount = (value) => Number.isInteger(value) && value >= 0 && value <= 2 ** 30;

/** Decodes a distribution message into {group, id, iteration, chain, publicKey}. The caller must
 * verify that its sender is a member of the group. */
export function decodeDistribution(bytes) {
  const { 1: group, 2: id, 3: iteration, 4: chain, 5: publicKey } = decode(bytes) ?? {};
  if (!isId(id) || !isCount(iteration) || !isBytes(chain, 32) || !isBytes(publicKey, 32) ||
      !isUint(group)) {
    fail('malformed', 'invalid sender key distribution message');
  }
  return { group: BigInt(group), id, iteration, chain, publicKey };
}

/** Adds a key. An existing key is left unchanged, because its chain may have advanced. */
export function add(keys, { id, iteration, chain, publicKey }) {
  const known = keys.find((entry) => entry.id === id);
  if (known && !same(known.publicKey, publicKey)) {
    fail('identity', 'sender key ID is already in use');
  }
  return known ? keys
    : [...keys, { id, iteration, chain, publicKey, skipped: [] }].slice(-CHAINS_MAX);
}

/** Returns the seed of message `target`, and the chain state after consuming it. */
function takeSeed(entry, target) {
  if (target < entry.iteration) {
    const found = entry.skipped.find(({ iteration }) => iteration === target);
    if (!found) fail('duplicate', `group message key ${target} was already used or evicted`);
    const skipped = entry.skipped.filter((other) => other !== found);
    return { seed: found.seed, next: { ...entry, skipped } };
  }
  if (target - entry.iteration > MAX_SKIP) fail('jump', 'too many skipped group messages');
  const skipped = [...entry.skipped];
  let { chain } = entry;
  for (let i = entry.iteration; i < target; i++) {
    skipped.push({ iteration: i, seed: hmac(chain, SEED) });
    chain = hmac(chain, NEXT_CHAIN);
  }
  const next = { ...entry, iteration: target + 1, chain: hmac(chain, NEXT_CHAIN),
    skipped: skipped.slice(-SKIPPED_MAX) };
  return { seed: hmac(chain, SEED), next };
}

/** Returns true if a fetched message is the one for which a pointer with this body was made. */
export const matchesPointer = (message, body) => same(message.subarray(-SIGNATURE), body);

/** Returns {keys, content}. Throws code 'session' if the sender key must be requested first. */
export async function decrypt(keys, from, message) {
  const { value, length } = decodeFirst(message);
  const { 1: id, 2: iteration, 3: gepoch, 4: stateHash } = value ?? {};
  if (!isId(id) || !isCount(iteration) || !isBytes(stateHash, 16) ||
      message.length < length + MIN_BODY_LENGTH) fail('malformed', 'invalid group message');
  const entry = keys.find((key) => key.id === id) ?? fail('session', 'unknown sender key');
  const ad = associatedData(from);
  const tagged = message.subarray(0, -SIGNATURE);
  if (gepoch !== from.gepoch || !same(stateHash, from.stateHash) ||
      !verify(entry.publicKey, message.subarray(-SIGNATURE), LABEL, ad, tagged)) {
    fail('signature', 'invalid signature for this device, group, epoch and history');
  }
  const { seed, next } = takeSeed(entry, iteration);
  const secrets = deriveKeys(seed);
  const encrypted = tagged.subarray(0, -MAC_BYTES);
  if (!checkTag(secrets, tagged.subarray(-MAC_BYTES), ad, encrypted)) {
    fail('mac', 'invalid group message MAC');
  }
  const content = unpad(await aesDecrypt(secrets, encrypted.subarray(length)));
  return { keys: keys.map((key) => (key === entry ? next : key)), content };
}
