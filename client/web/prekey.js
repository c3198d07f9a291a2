// Prekeys let others begin a talk with a device that is asleep: the server hands out
// their public halves, the private ones are here.
//
//   kind                 made                        private half lives
//   signed, per suite    every 7 days                till 30 days after its successor
//   KEM last resort      every 7 days                the same
//   one-time             100 on the server           till a session has used it, or 90
//   KEM one-time         20 on the server              days after it was handed out
//
// Their life: tend() makes what is missing and drops what is over; unpublished() is for
// the server, again if no answer came; published() when it has them; a session uses
// some; settle() forgets those after catching up with the inbox.
//
// device   {account: BigInt, device, ik: {publicKey, secretKey}, suites}
// prekeys  {next, keys: [{kind, id, secret, made, published, used, retired}], seen},
//          plain data, never changed: each function gives a new one.  Times in ms.

import { bigEndian, same } from './bytes.js';
import { refuse } from './error.js';
import { dhPublic, kemPair, randomBytes, sign, signBare, verify, verifyBare }
  from './primitives.js';

export const CLASSIC = 1; // suites
export const HYBRID = 2;

export const ONE_TIME = 3; // kinds; a signed prekey has the number of its suite
export const KEM_ONE_TIME = 4;
export const KEM_LAST = 5;

export const DAY = 86400000;
const FRESH = 7 * DAY;
const RETIRED = 30 * DAY; // what a message may wait in the inbox
const TAKEN = 90 * DAY;
const REFILL = { // what the server has; and how many private halves we keep at most
  [ONE_TIME]: { low: 25, full: 100, most: 1000 },
  [KEM_ONE_TIME]: { low: 6, full: 20, most: 250 },
};
const SEEN_MAX = 2000;

const isKem = (kind) => kind >= KEM_ONE_TIME;
const isOneTime = (kind) => kind in REFILL;

// ---- signatures

const SPK_LABEL = 'quipu/1 spk';
const KEM_LABEL = 'quipu/1 kem-prekey';
const kemBody = (kind, id, publicKey) =>
  [[kind === KEM_LAST ? 2 : 1], bigEndian(id, 4), publicKey];
const spkBody = (suite, id, publicKey) =>
  [[suite], bigEndian(id, 4), publicKey];

/** Suite 1 signs the bare key, as OMEMO has it. */
function signatureOf({ ik }, { kind, id }, publicKey) {
  if (kind === CLASSIC) return signBare(ik.secretKey, publicKey);
  return isKem(kind)
    ? sign(ik.secretKey, KEM_LABEL, ...kemBody(kind, id, publicKey))
    : sign(ik.secretKey, SPK_LABEL, ...spkBody(kind, id, publicKey));
}

function signatureHolds(ik, key) {
  const { kind, id, publicKey, signature } = key;
  if (kind === CLASSIC) return verifyBare(ik, publicKey, signature);
  return isKem(kind)
    ? verify(ik, signature, KEM_LABEL, ...kemBody(kind, id, publicKey))
    : verify(ik, signature, SPK_LABEL, ...spkBody(kind, id, publicKey));
}

/** A bundle is what the server hands out about one device (bundle.js).  It is used only
 * when it is that device's, by the key in its signed list, and of the suite that both
 * must speak: neither is the server's choice. */
export function checkBundle({ ik, device }, suite, bundle) {
  const { spk, opk, kem } = bundle;
  if (bundle.device !== device || !same(ik, bundle.ik)) {
    refuse('identity', 'bundle of another device');
  }
  if (spk.kind !== suite) refuse('suite', `bundle of suite ${spk.kind}`);
  if (!signatureHolds(ik, spk)) refuse('signature', 'signed prekey');
  if (suite === CLASSIC && !opk) refuse('prekey', 'no one-time prekey is left');
  if (suite === HYBRID && !kem) refuse('prekey', 'no KEM prekey');
  if (kem && !signatureHolds(ik, kem)) refuse('signature', 'KEM prekey');
}

// ---- the device's own

export const NO_PREKEYS = { next: 1, keys: [], seen: [] };

/** Handshakes that could be sent again: all private keys that they name are there. */
function keep(prekeys, stays) {
  const keys = prekeys.keys.filter(stays);
  const there = new Set(keys.map((key) => key.id));
  const seen = prekeys.seen.filter(({ ids }) => ids.every((id) => there.has(id)));
  return { ...prekeys, keys, seen };
}

/** After catching up, once a day, and when the server says that keys run low.  `left`
 * {oneTime, kem}: how many the server still has, which are the newest ones. */
export function tend(prekeys, device, left, now, random = randomBytes) {
  const keys = [...prekeys.keys];
  let { next } = prekeys;
  const make = (kind) => keys.push({
    kind, id: next++, secret: random(isKem(kind) ? 64 : 32), made: now,
    published: false, used: false, retired: null,
  });
  const hybrid = device.suites.includes(HYBRID);
  for (const kind of [...device.suites, ...hybrid ? [KEM_LAST] : []]) {
    const newest = keys.findLast((key) => key.kind === kind);
    if (!newest || now - newest.made >= FRESH) make(kind);
  }
  const onServer = { [ONE_TIME]: left.oneTime, [KEM_ONE_TIME]: left.kem };
  for (const kind of [ONE_TIME, ...hybrid ? [KEM_ONE_TIME] : []]) {
    const waiting = keys.filter((key) => key.kind === kind && !key.published).length;
    const { low, full } = REFILL[kind];
    let have = onServer[kind] + waiting;
    if (have <= low) for (; have < full; have++) make(kind);
  }
  const newest = (kind, n, which = () => true) =>
    keys.filter((key) => key.kind === kind && which(key)).reverse().slice(0, n);
  const stays = new Set([ONE_TIME, KEM_ONE_TIME].flatMap((kind) => {
    const offered = newest(kind, onServer[kind], (key) => key.published);
    return newest(kind, REFILL[kind].most, (key) =>
      !key.published || offered.includes(key) || now - key.made <= TAKEN);
  }));
  return keep({ ...prekeys, next, keys }, (key) =>
    (isOneTime(key.kind) ? stays.has(key) : !key.retired || now - key.retired <= RETIRED));
}

export const publicOf = ({ kind, secret }) =>
  (isKem(kind) ? kemPair(secret).publicKey : dhPublic(secret));

/** [{kind, id, publicKey, signature}] that the server may not have; the same bytes
 * each time.  X25519 one-time prekeys have no signature. */
export function unpublished(prekeys, device) {
  return prekeys.keys.filter((key) => !key.published).map((key) => {
    const publicKey = publicOf(key);
    const { kind, id } = key;
    return kind === ONE_TIME ? { kind, id, publicKey }
      : { kind, id, publicKey, signature: signatureOf(device, key, publicKey) };
  });
}

/** The server has all keys up to `lastId`: older ones of a lasting kind retire. */
export function published(prekeys, lastId, now) {
  const keys = prekeys.keys.map(
    (key) => (key.id <= lastId ? { ...key, published: true } : key));
  const newest = (kind) => keys.findLast((key) => key.kind === kind && key.published);
  return {
    ...prekeys,
    keys: keys.map((key) => (!key.published || key.retired || isOneTime(key.kind) ||
      newest(key.kind) === key ? key : { ...key, retired: now })),
  };
}

/** The private halves that a key exchange names. */
export function secretsFor(prekeys, suite, { spkId, opkId, kemId, ek }) {
  if (prekeys.seen.some((one) => same(one.ek, ek))) {
    refuse('replay', 'a key exchange that was answered before');
  }
  const find = (id, ...kinds) =>
    prekeys.keys.find((key) => key.id === id && kinds.includes(key.kind)) ??
    refuse('prekey', `prekey ${id} is unknown`);
  return {
    spk: find(spkId, suite),
    opk: opkId || suite === CLASSIC ? find(opkId, ONE_TIME) : null,
    kem: suite === HYBRID ? find(kemId, KEM_ONE_TIME, KEM_LAST) : null,
  };
}

/** A session began with them: nobody can play its key exchange again. */
export function use(prekeys, { spkId, opkId, kemId, ek }) {
  const ids = [spkId, opkId, kemId].filter(Boolean);
  return {
    ...prekeys,
    keys: prekeys.keys.map((key) => (isOneTime(key.kind) && ids.includes(key.id)
      ? { ...key, used: true } : key)),
    seen: [...prekeys.seen, { ek, ids }].slice(-SEEN_MAX),
  };
}

/** Caught up with the inbox: one-time keys that were used are gone for good. */
export const settle = (prekeys) => keep(prekeys, (key) => !key.used);
