// A device's private prekeys, which let other devices start a session while it is offline.
// client/e2ee/pairwise/keyring.h describes the rotation and expiry rules.
//
// maintain() generates and expires keys, unpublished() returns the public keys to upload, and
// markPublished() records the upload. markUsed() records a handshake, and deleteUsed() removes
// its one-time prekeys once the inbox has been read to its end.
//
// The state is immutable, so each function returns a new copy. Times are in milliseconds.
//
//   device   {account: BigInt, device, ik: {publicKey, secretKey}, suites}
//   prekeys  {next, keys: [{kind, id, secret, created, published, used, retired}], seen}

import { bigEndian, same } from './bytes.js';
import { fail } from './error.js';
import { dh, dhPublic, kemPair, randomBytes, sign, signBare, verify, verifyBare }
  from './primitives.js';

export const CLASSIC = 1; // suites
export const HYBRID = 2;

export const ONE_TIME = 3; // prekey kinds; a signed prekey's kind is its suite number
export const KEM_ONE_TIME = 4;
export const KEM_LAST = 5; // last-resort KEM prekey

export const DAY = 86400000;
const ROTATION_INTERVAL = 7 * DAY;
const RETIRED_LIFETIME = 30 * DAY; // equals the default inbox retention
const CLAIMED_LIFETIME = 90 * DAY;
const REFILL = { // refill the server from `low` to `full`; store at most `max` private keys
  [ONE_TIME]: { low: 25, full: 100, max: 1000 },
  [KEM_ONE_TIME]: { low: 6, full: 20, max: 250 },
};
const SEEN_MAX = 8192; // handshakes remembered to detect replays

const isKem = (kind) => kind >= KEM_ONE_TIME;
const isOneTime = (kind) => kind in REFILL;

// ---- signatures

const SPK_LABEL = 'quipu/1 spk';
const KEM_LABEL = 'quipu/1 kem-prekey';
const kemBody = (kind, id, publicKey) =>
  [[kind === KEM_LAST ? 2 : 1], bigEndian(id, 4), publicKey];
const spkBody = (suite, id, publicKey) =>
  [[suite], bigEndian(id, 4), publicKey];

/** Suite 1 signs the raw public key, as OMEMO specifies. */
function signPrekey({ ik }, { kind, id }, publicKey) {
  if (kind === CLASSIC) return signBare(ik.secretKey, publicKey);
  return isKem(kind)
    ? sign(ik.secretKey, KEM_LABEL, ...kemBody(kind, id, publicKey))
    : sign(ik.secretKey, SPK_LABEL, ...spkBody(kind, id, publicKey));
}

function verifyPrekey(ik, key) {
  const { kind, id, publicKey, signature } = key;
  if (kind === CLASSIC) return verifyBare(ik, publicKey, signature);
  return isKem(kind)
    ? verify(ik, signature, KEM_LABEL, ...kemBody(kind, id, publicKey))
    : verify(ik, signature, SPK_LABEL, ...spkBody(kind, id, publicKey));
}

/** Throws unless a prekey bundle matches the device's entry in its signed list, uses the
 * negotiated suite, and is correctly signed. */
export function checkBundle({ ik, device }, suite, bundle) {
  const { spk, opk, kem } = bundle;
  if (bundle.device !== device || !same(ik, bundle.ik)) {
    fail('identity', 'the prekey bundle belongs to another device');
  }
  if (spk.kind !== suite) fail('suite', `unexpected suite ${spk.kind} in prekey bundle`);
  if (!verifyPrekey(ik, spk)) fail('signature', 'invalid signed prekey signature');
  if (suite === CLASSIC && !opk) fail('prekey', 'the bundle has no one-time prekey');
  if (suite === HYBRID && !kem) fail('prekey', 'the bundle has no KEM prekey');
  if (kem && !verifyPrekey(ik, kem)) fail('signature', 'invalid KEM prekey signature');
}

// ---- this device's prekeys

export const NO_PREKEYS = { next: 1, keys: [], seen: [] };

/** Keeps the matching keys, and the handshakes that could still be replayed with them. */
function filterKeys(prekeys, retain) {
  const keys = prekeys.keys.filter(retain);
  const keyIds = new Set(keys.map((key) => key.id));
  const seen = prekeys.seen.filter(({ ids }) => ids.every((id) => keyIds.has(id)));
  return { ...prekeys, keys, seen };
}

/** Rotates, refills and expires prekeys. Call it after catching up, once a day, and when the
 * server reports that prekeys are low. `remaining` is the server's count, {oneTime, kem}. */
export function maintain(prekeys, device, remaining, now, random = randomBytes) {
  const keys = [...prekeys.keys];
  let { next } = prekeys;
  const generate = (kind) => keys.push({
    kind, id: next++, secret: random(isKem(kind) ? 64 : 32), created: now,
    published: false, used: false, retired: null,
  });
  const hybrid = device.suites.includes(HYBRID);
  for (const kind of [...device.suites, ...hybrid ? [KEM_LAST] : []]) {
    const newest = keys.findLast((key) => key.kind === kind);
    if (!newest || now - newest.created >= ROTATION_INTERVAL) generate(kind);
  }
  const onServer = { [ONE_TIME]: remaining.oneTime, [KEM_ONE_TIME]: remaining.kem };
  for (const kind of [ONE_TIME, ...hybrid ? [KEM_ONE_TIME] : []]) {
    const waiting = keys.filter((key) => key.kind === kind && !key.published).length;
    const { low, full } = REFILL[kind];
    let count = onServer[kind] + waiting;
    if (count <= low) for (; count < full; count++) generate(kind);
  }
  const newest = (kind, n, predicate = () => true) =>
    keys.filter((key) => key.kind === kind && predicate(key)).reverse().slice(0, n);
  const retain = new Set([ONE_TIME, KEM_ONE_TIME].flatMap((kind) => {
    const offered = newest(kind, onServer[kind], (key) => key.published);
    return newest(kind, REFILL[kind].max, (key) =>
      !key.published || offered.includes(key) || now - key.created <= CLAIMED_LIFETIME);
  }));
  return filterKeys({ ...prekeys, next, keys }, (key) =>
    (isOneTime(key.kind) ? retain.has(key)
      : !key.retired || now - key.retired <= RETIRED_LIFETIME));
}

export const publicOf = ({ kind, secret }) =>
  (isKem(kind) ? kemPair(secret).publicKey : dhPublic(secret));

/** Returns the keys to upload as [{kind, id, publicKey, signature}]. The result is
 * deterministic. X25519 one-time prekeys are not signed. */
export function unpublished(prekeys, device) {
  return prekeys.keys.filter((key) => !key.published).map((key) => {
    const publicKey = publicOf(key);
    const { kind, id } = key;
    return kind === ONE_TIME ? { kind, id, publicKey }
      : { kind, id, publicKey, signature: signPrekey(device, key, publicKey) };
  });
}

/** Records that the server has all keys up to `lastId`, and retires their predecessors. */
export function markPublished(prekeys, lastId, now) {
  const keys = prekeys.keys.map(
    (key) => (key.id <= lastId ? { ...key, published: true } : key));
  const newest = (kind) => keys.findLast((key) => key.kind === kind && key.published);
  return {
    ...prekeys,
    keys: keys.map((key) => (!key.published || key.retired || isOneTime(key.kind) ||
      newest(key.kind) === key ? key : { ...key, retired: now })),
  };
}

/** Is the same for all ephemeral keys that yield the same secrets. */
const handshakeId = (ek) => dh(new Uint8Array(32), ek);

/** Returns the private prekeys that a key exchange names. Throws on a replay. */
export function secretsFor(prekeys, suite, { spkId, opkId, kemId, ek }) {
  const seenId = handshakeId(ek);
  if (prekeys.seen.some((handshake) => same(handshake.id, seenId))) {
    fail('replay', 'the key exchange was already accepted');
  }
  const find = (id, ...kinds) =>
    prekeys.keys.find((key) => key.id === id && kinds.includes(key.kind)) ??
    fail('prekey', `prekey ${id} is unknown`);
  return {
    spk: find(spkId, suite),
    opk: opkId || suite === CLASSIC ? find(opkId, ONE_TIME) : null,
    kem: suite === HYBRID ? find(kemId, KEM_ONE_TIME, KEM_LAST) : null,
  };
}

/** Marks one-time prekeys as used, and records the key exchange to detect replays. */
export function markUsed(prekeys, { spkId, opkId, kemId, ek }) {
  const ids = [spkId, opkId, kemId].filter(Boolean);
  const next = {
    ...prekeys,
    keys: prekeys.keys.map((key) => (isOneTime(key.kind) && ids.includes(key.id)
      ? { ...key, used: true } : key)),
    seen: [...prekeys.seen, { id: handshakeId(ek), ids }],
  };
  if (next.seen.length < SEEN_MAX) return next;
  const oldest = next.keys.find((key) => key.id === next.seen[0].ids[0]);
  return filterKeys(next, (key) => key.kind !== oldest.kind || key.id > oldest.id);
}

/** Deletes the used one-time prekeys. Call it after reading the inbox to its end. */
export const deleteUsed = (prekeys) => filterKeys(prekeys, (key) => !key.used);
