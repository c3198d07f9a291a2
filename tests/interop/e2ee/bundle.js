// The wire encoding of the prekeys that a device publishes, and of the prekey bundles that the
// server returns. base/proto/prekey.h specifies the little-endian format.

import { bigEndian, concat } from './bytes.js';
import { fail } from './error.js';
import { CLASSIC, KEM_LAST, KEM_ONE_TIME, ONE_TIME } from './prekey.js';

const KEM_KEY = 1184;
const SIGNATURE = 64;
const HAS_ONE_TIME = 1;
const HAS_KEM = 2;

const littleEndian = (value, size) => bigEndian(value, size).reverse();

// A key is {kind, id, publicKey, signature}. A signed prekey starts with its suite. A KEM
// prekey starts with 1 (one-time) or 2 (last resort).

const firstByte = ({ kind }) =>
  (kind === ONE_TIME ? [] : [kind < ONE_TIME ? kind : kind - ONE_TIME]);

const encodeKey = (key) =>
  concat(firstByte(key), littleEndian(key.id, 4), key.publicKey, key.signature ?? []);

class Reader {
  constructor(bytes) {
    this.bytes = bytes;
    this.offset = 0;
  }

  take(n) {
    if (n > this.bytes.length - this.offset) fail('malformed', 'truncated prekey data');
    return this.bytes.slice(this.offset, this.offset += n);
  }

  number(size) {
    return this.take(size).reduceRight((value, byte) => value * 256 + byte, 0);
  }

  end(value) {
    if (this.offset !== this.bytes.length) fail('malformed', 'trailing bytes after prekeys');
    return value;
  }

  key(kind, length, signature = null) {
    const id = this.number(4);
    if (id === 0) fail('malformed', 'a prekey ID is zero');
    const publicKey = this.take(length);
    return { kind, id, publicKey, ...signature && { signature: this.take(signature) } };
  }

  /** Reads the leading byte, which must be 1 or 2, and adds `base` to obtain the kind. */
  kind(base) {
    const value = this.number(1);
    if (value !== 1 && value !== 2) fail('malformed', `unknown prekey kind ${value}`);
    return base + value;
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

  many(readItem) {
    return Array.from({ length: this.number(1) }, readItem);
  }
}

// ---- a prekey upload, as returned by unpublished() in prekey.js

const isSigned = ({ kind }) => kind < ONE_TIME;
const isKem = ({ kind }) => kind > ONE_TIME;
const isOneTime = ({ kind }) => kind === ONE_TIME;
const order = (a, b) => a.kind - b.kind || a.id - b.id;

export function encodePrekeys(keys) {
  const part = (predicate) => {
    const selected = keys.filter(predicate).sort(order);
    return concat([selected.length], ...selected.map(encodeKey));
  };
  return concat(part(isSigned), part(isKem), part(isOneTime));
}

export function decodePrekeys(bytes) {
  const reader = new Reader(bytes);
  const keys = [
    ...reader.many(() => reader.signed()), ...reader.many(() => reader.kem()),
    ...reader.many(() => reader.oneTime()),
  ];
  return reader.end(keys);
}

// A bundle is {device, list, ik, spk, opk, kem}: the device ID, device list epoch, identity
// key, signed prekey, and the optional one-time and KEM prekeys.

export function encodeBundle({ device, list, ik, spk, opk, kem }) {
  const flags = (opk ? HAS_ONE_TIME : 0) | (kem ? HAS_KEM : 0);
  return concat(littleEndian(device, 4), littleEndian(list, 4), ik, encodeKey(spk), [flags],
    opk ? encodeKey(opk) : [], kem ? encodeKey(kem) : []);
}

/** Decodes a bundle. The caller must verify it with checkBundle(). */
export function decodeBundle(bytes) {
  const reader = new Reader(bytes);
  const [device, list] = [reader.number(4), reader.number(4)];
  const [ik, spk] = [reader.take(32), reader.signed()];
  const flags = reader.number(1);
  const opk = flags & HAS_ONE_TIME ? reader.oneTime() : null;
  const kem = flags & HAS_KEM ? reader.kem() : null;
  if (flags > 3 || device === 0 || list === 0 ||
      (spk.kind === CLASSIC ? !opk || kem : !kem)) fail('malformed', 'invalid prekey bundle');
  return reader.end({ device, list, ik, spk, opk, kem });
}
