// Deterministic CBOR (RFC 8949, 4.2) without tags or floats, compatible with base/codec/cbor.c.
// The decoder accepts only the canonical encoding: minimal integers, definite lengths, and
// sorted unique map keys.
//
// A CBOR map corresponds to an object, in which keys made of digits stand for integers. A map
// with byte string keys corresponds to a Map with hex keys. Integers above 2^53 - 1 are BigInt,
// and byte strings are Uint8Array.

import { bigEndian, concat, fromHex, toHex, utf8 } from './bytes.js';
import { fail } from './error.js';

const UINT = 0;
const NINT = 1;
const BYTES = 2;
const TEXT = 3;
const ARRAY = 4;
const MAP = 5;
const SIMPLE = 7;
const SIMPLE_VALUES = new Map([[20, false], [21, true], [22, null]]);
const DEPTH_MAX = 16;

function head(major, value) {
  const v = BigInt(value);
  if (v < 24n) return Uint8Array.of(major << 5 | Number(v));
  const power = v < 1n << 8n ? 0 : v < 1n << 16n ? 1 : v < 1n << 32n ? 2 : 3;
  return concat([major << 5 | 24 + power], bigEndian(v, 2 ** power));
}

const isNumber = (key) => /^(0|[1-9]\d*)$/.test(key);

function compare(a, b) {
  const n = Math.min(a.length, b.length);
  for (let i = 0; i < n; i++) if (a[i] !== b[i]) return a[i] - b[i];
  return a.length - b.length;
}

/** Returns true if a decoded value is an unsigned integer, either a number or a BigInt. */
export const isUint = (value) =>
  (typeof value === 'bigint' || Number.isInteger(value)) && value >= 0;

/** Encodes a value, omitting properties that are undefined. */
export function encode(value) {
  if (typeof value === 'bigint' || Number.isSafeInteger(value)) {
    return value >= 0 ? head(UINT, value) : head(NINT, -1n - BigInt(value));
  }
  if (value instanceof Uint8Array) return concat(head(BYTES, value.length), value);
  if (typeof value === 'string') {
    const text = utf8(value);
    return concat(head(TEXT, text.length), text);
  }
  if (Array.isArray(value)) {
    return concat(head(ARRAY, value.length), ...value.map(encode));
  }
  for (const [code, simple] of SIMPLE_VALUES) {
    if (value === simple) return head(SIMPLE, code);
  }
  if (typeof value !== 'object') throw new TypeError(`cannot encode a ${typeof value} as CBOR`);
  const [entries, keyOf] = value instanceof Map ? [[...value], fromHex]
    : [Object.entries(value), (key) => (isNumber(key) ? BigInt(key) : key)];
  const members = entries.filter(([, member]) => member !== undefined)
    .map(([key, member]) => [encode(keyOf(key)), encode(member)])
    .sort(([a], [b]) => compare(a, b));
  return concat(head(MAP, members.length), ...members.flat());
}

class Reader {
  constructor(bytes) {
    this.bytes = bytes;
    this.offset = 0;
  }

  take(n) {
    if (n > this.bytes.length - this.offset) fail('malformed', 'CBOR: truncated input');
    return this.bytes.subarray(this.offset, this.offset += n);
  }

  head() {
    const [first] = this.take(1);
    const info = first & 31;
    if (info < 24) return [first >> 5, info];
    if (info > 27) fail('malformed', 'CBOR: indefinite lengths are not allowed');
    const size = 2 ** (info - 24);
    const value = this.take(size).reduce((v, byte) => v << 8n | BigInt(byte), 0n);
    if (value < (size === 1 ? 24n : 1n << BigInt(size * 4))) {
      fail('malformed', 'CBOR: number is not in its shortest form');
    }
    return [first >> 5, value > Number.MAX_SAFE_INTEGER ? value : Number(value)];
  }

  value(depth) {
    const [major, n] = this.head();
    if (depth === 0) fail('malformed', 'CBOR: nesting is too deep');
    if (major === UINT) return n;
    if (major === NINT) return typeof n === 'bigint' ? -1n - n : -1 - n;
    if (major === BYTES) return this.take(n).slice();
    if (major === TEXT) return this.text(n);
    if (major === ARRAY) return this.members(n, () => this.value(depth - 1));
    if (major === MAP) return this.map(n, depth - 1);
    if (major !== SIMPLE || !SIMPLE_VALUES.has(n)) {
      fail('malformed', 'CBOR: unsupported tag, float or simple value');
    }
    return SIMPLE_VALUES.get(n);
  }

  text(n) {
    const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
    try {
      return decoder.decode(this.take(n));
    } catch {
      return fail('malformed', 'CBOR: text is not UTF-8');
    }
  }

  members(n, readItem) {
    // Every item takes at least one byte, which bounds the allocation.
    if (n > this.bytes.length - this.offset) fail('malformed', 'CBOR: truncated input');
    return Array.from({ length: n }, readItem);
  }

  map(n, depth) {
    let last = null;
    let byteKeys = 0;
    const members = this.members(n, () => {
      const start = this.offset;
      let key = this.value(1);
      const encodedKey = this.bytes.subarray(start, this.offset);
      if (last && compare(last, encodedKey) >= 0) {
        fail('malformed', 'CBOR: keys are not ascending');
      }
      last = encodedKey;
      if (key instanceof Uint8Array) {
        key = toHex(key);
        byteKeys++;
      } else if (typeof key === 'string' ? isNumber(key) : !isUint(key)) {
        fail('malformed', 'CBOR: unsupported map key type');
      }
      return [key, this.value(depth)];
    });
    if (byteKeys && byteKeys < n) {
      fail('malformed', 'CBOR: a map mixes byte string keys with other keys');
    }
    return byteKeys ? new Map(members) : Object.fromEntries(members);
  }
}

/** Decodes the first value and returns it with its encoded length. */
export function decodeFirst(bytes) {
  const reader = new Reader(bytes);
  return { value: reader.value(DEPTH_MAX), length: reader.offset };
}

export function decode(bytes) {
  const { value, length } = decodeFirst(bytes);
  if (length !== bytes.length) fail('malformed', 'CBOR: trailing bytes');
  return value;
}
