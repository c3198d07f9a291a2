// Group messages: one ciphertext for all members, under a key of the sending device.  It
// is a chain that only runs forward, and a pair for signatures; every member device gets
// it through its session, opens what comes from then on, and cannot write in its name.
//
//   message   header | ciphertext | MAC (16) | signature (64)
//   header    CBOR {1: key id, 2: iteration, 3: gepoch}
//
// from   {group: BigInt, gepoch, account: BigInt, device}: all of it is authenticated
// key    {id, iteration, chain, pair, made, retired}, our own
// keys   [{id, iteration, chain, publicKey, kept: [{iteration, seed}]}] of a device of
//        somebody else, newest last
//
// Plain data, never changed, as everywhere here.  The C twin is client/e2ee/sender_key.c.

import { bigEndian, concat, isBytes, same, utf8 } from './bytes.js';
import { decode, decodeFirst, encode, isUint } from './cbor.js';
import { refuse } from './error.js';
import { pad, unpad } from './payload.js';
import { DAY } from './prekey.js';
import { aesDecrypt, aesEncrypt, checkTag, hmac, MAC_BYTES, messageKeys, randomBytes, sign,
  signPair, tag, verify } from './primitives.js';

const MESSAGES_MAX = 1000;
const LIFE = 7 * DAY;
const JUMP_MAX = 2000;
const KEPT_MAX = 2000;
const CHAINS_MAX = 5;
const SIGNATURE = 64;
const LEAST = 128 + 16 + MAC_BYTES + SIGNATURE;
const LABEL = 'quipu/1 group-msg';

const SEED = Uint8Array.of(1);
const NEXT_CHAIN = Uint8Array.of(2);

const associated = ({ group, gepoch, account, device }) =>
  concat(utf8('quipu/1 group'), [0], bigEndian(group, 8), bigEndian(gepoch, 4),
    bigEndian(account, 8), bigEndian(device, 4));

const keysOf = (seed) => messageKeys(seed, 'Quipu Group Message');

// ---- the own key

export function make(now, random = randomBytes) {
  let id = 0;
  while (id === 0) id = random(4).reduce((value, byte) => value * 256 + byte, 0);
  return { id, iteration: 0, chain: random(32), pair: signPair(random), made: now,
    retired: false };
}

/** A member or a device left: it must not read on. */
export const retire = (key) => ({ ...key, retired: true });

/** Before the next message comes a new key, handed to all members. */
export const due = (key, now) =>
  key.retired || key.iteration >= MESSAGES_MAX || now - key.made >= LIFE;

/** What a member device is given, through its session. */
export const offer = ({ id, iteration, chain, pair }, group) =>
  encode({ 1: group, 2: id, 3: iteration, 4: chain, 5: pair.publicKey });

/** {key, message}; due() was false. */
export async function seal(key, from, content) {
  const { id, iteration, chain, pair } = key;
  const ad = associated(from);
  const keys = keysOf(hmac(chain, SEED));
  const header = encode({ 1: id, 2: iteration, 3: from.gepoch });
  const closed = concat(header, await aesEncrypt(keys, pad(content)));
  const tagged = concat(closed, tag(keys, ad, closed));
  return {
    key: { ...key, iteration: iteration + 1, chain: hmac(chain, NEXT_CHAIN) },
    message: concat(tagged, sign(pair.secretKey, LABEL, ad, tagged)),
  };
}

// ---- the keys of another device

const isId = (value) => Number.isInteger(value) && value > 0 && value < 2 ** 32;
const isCount = (value) => Number.isInteger(value) && value >= 0 && value <= 2 ** 30;

/** {group, id, iteration, chain, publicKey} out of offer()'s bytes; whether the sender is
 * a member of that group is the caller's question. */
export function offered(bytes) {
  const { 1: group, 2: id, 3: iteration, 4: chain, 5: publicKey, ...rest } = decode(bytes);
  if (Object.keys(rest).length || !isId(id) || !isCount(iteration) || !isBytes(chain, 32) ||
      !isBytes(publicKey, 32) || !isUint(group)) {
    refuse('malformed', 'no sender key');
  }
  return { group: BigInt(group), id, iteration, chain, publicKey };
}

/** A known key stays as it is, since its chain may have gone on. */
export function add(keys, { id, iteration, chain, publicKey }) {
  const known = keys.find((one) => one.id === id);
  if (known && !same(known.publicKey, publicKey)) refuse('identity', 'a sender key of two');
  return known ? keys
    : [...keys, { id, iteration, chain, publicKey, kept: [] }].slice(-CHAINS_MAX);
}

/** The seed of one message, and the chain without it. */
function seedOf(one, want) {
  if (want < one.iteration) {
    const found = one.kept.find(({ iteration }) => iteration === want);
    if (!found) refuse('duplicate', `group message ${want} was read before`);
    const kept = one.kept.filter((other) => other !== found);
    return { seed: found.seed, next: { ...one, kept } };
  }
  if (want - one.iteration > JUMP_MAX) refuse('jump', 'too many are missing');
  const kept = [...one.kept];
  let { chain } = one;
  for (let i = one.iteration; i < want; i++) {
    kept.push({ iteration: i, seed: hmac(chain, SEED) });
    chain = hmac(chain, NEXT_CHAIN);
  }
  const next = { ...one, iteration: want + 1, chain: hmac(chain, NEXT_CHAIN),
    kept: kept.slice(-KEPT_MAX) };
  return { seed: hmac(chain, SEED), next };
}

/** {keys, content}; refused as 'session' when the key is unknown: ask for it. */
export async function open(keys, from, message) {
  const { value, length } = decodeFirst(message);
  const { 1: id, 2: iteration, 3: gepoch, ...rest } = value ?? {};
  if (Object.keys(rest).length || !isId(id) || !isCount(iteration) ||
      message.length < length + LEAST) refuse('malformed', 'no group message');
  const one = keys.find((key) => key.id === id) ?? refuse('session', 'unknown sender key');
  const ad = associated(from);
  const tagged = message.subarray(0, -SIGNATURE);
  if (gepoch !== from.gepoch ||
      !verify(one.publicKey, message.subarray(-SIGNATURE), LABEL, ad, tagged)) {
    refuse('signature', 'not written by this device for this group');
  }
  const { seed, next } = seedOf(one, iteration);
  const secrets = keysOf(seed);
  const closed = tagged.subarray(0, -MAC_BYTES);
  if (!checkTag(secrets, tagged.subarray(-MAC_BYTES), ad, closed)) {
    refuse('mac', 'group message');
  }
  const content = unpad(await aesDecrypt(secrets, closed.subarray(length)));
  return { keys: keys.map((key) => (key === one ? next : key)), content };
}
