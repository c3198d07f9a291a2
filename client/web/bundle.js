// Prekeys as they travel: what a device publishes, and the bundle that the server hands
// out about it.  base/proto/prekey.h has the bytes and is the C twin; numbers are little-endian.

import { bigEndian, concat } from './bytes.js';
import { refuse } from './error.js';
import { CLASSIC, KEM_LAST, KEM_ONE_TIME, ONE_TIME } from './prekey.js';

const KEM_KEY = 1184;
const SIGNATURE = 64;
const HAS_ONE_TIME = 1;
const HAS_KEM = 2;

const little = (value, size) => bigEndian(value, size).reverse();

// ---- one key {kind, id, publicKey, signature}; a first byte says the suite of a signed
// one, and of a KEM key whether it is for one time (1) or the last resort (2)

const firstByte = ({ kind }) =>
  (kind === ONE_TIME ? [] : [kind < ONE_TIME ? kind : kind - ONE_TIME]);

const put = (key) =>
  concat(firstByte(key), little(key.id, 4), key.publicKey, key.signature ?? []);

class Reader {
  constructor(bytes) {
    this.bytes = bytes;
    this.at = 0;
  }

  take(n) {
    if (n > this.bytes.length - this.at) refuse('malformed', 'prekeys: cut off');
    return this.bytes.slice(this.at, this.at += n);
  }

  number(size) {
    return this.take(size).reduceRight((value, byte) => value * 256 + byte, 0);
  }

  end(value) {
    if (this.at !== this.bytes.length) refuse('malformed', 'prekeys: bytes after the end');
    return value;
  }

  key(kind, length, signature = null) {
    const id = this.number(4);
    if (id === 0) refuse('malformed', 'a prekey without a number');
    const publicKey = this.take(length);
    return { kind, id, publicKey, ...signature && { signature: this.take(signature) } };
  }

  /** Its first byte is 1 or 2. */
  kind(after) {
    const value = this.number(1);
    if (value !== 1 && value !== 2) refuse('malformed', `a prekey of kind ${value}`);
    return after + value;
  }

  signed() {
    return this.key(this.kind(0), 32, SIGNATURE);
  }

  oneTime() {
    return this.key(ONE_TIME, 32);
  }

  kem() {
    return this.key(this.kind(ONE_TIME), KEM_KEY, SIGNATURE);
  }

  many(one) {
    return Array.from({ length: this.number(1) }, one);
  }
}

// ---- all that a device publishes at once, as prekey.unpublished() gives it

const isSigned = ({ kind }) => kind < ONE_TIME;
const isKem = ({ kind }) => kind > ONE_TIME;
const isOneTime = ({ kind }) => kind === ONE_TIME;
const order = (a, b) => a.kind - b.kind || a.id - b.id;

export function encodePrekeys(keys) {
  const part = (which) => {
    const some = keys.filter(which).sort(order);
    return concat([some.length], ...some.map(put));
  };
  return concat(part(isSigned), part(isKem), part(isOneTime));
}

export function decodePrekeys(bytes) {
  const from = new Reader(bytes);
  const keys = [
    ...from.many(() => from.signed()), ...from.many(() => from.kem()),
    ...from.many(() => from.oneTime()),
  ];
  return from.end(keys);
}

// ---- a bundle {device, list, ik, spk, opk, kem}: numbers of the device and of its list's
// epoch, its identity, and keys as above; opk and kem may be null

export function encodeBundle({ device, list, ik, spk, opk, kem }) {
  const has = (opk ? HAS_ONE_TIME : 0) | (kem ? HAS_KEM : 0);
  return concat(little(device, 4), little(list, 4), ik, put(spk), [has],
    opk ? put(opk) : [], kem ? put(kem) : []);
}

/** checkBundle() judges the signatures. */
export function decodeBundle(bytes) {
  const from = new Reader(bytes);
  const [device, list] = [from.number(4), from.number(4)];
  const [ik, spk] = [from.take(32), from.signed()];
  const has = from.number(1);
  const opk = has & HAS_ONE_TIME ? from.oneTime() : null;
  const kem = has & HAS_KEM ? from.kem() : null;
  if (has > 3 || device === 0 || list === 0 ||
      (spk.kind === CLASSIC ? !opk || kem : !kem)) refuse('malformed', 'bundle');
  return from.end({ device, list, ik, spk, opk, kem });
}
