// The subset of CBOR that Quipu speaks (RFC 8949 4.2, deterministic): shortest heads,
// definite lengths, map keys ascending and unique, no tags, no floats.  Reading is
// strict: what is accepted has no second spelling.  The C twin is base/codec/cbor.c.
//
// A map is an object.  Keys of digits stand for numbers, as in {1: ..., 6: ...}, all
// others for text; where keys are bytes it is a Map, and they are written in hexadecimal.
// Numbers over 2^53 - 1 come as BigInt; bytes are Uint8Array.

import { bigEndian, concat, fromHex, toHex, utf8 } from './bytes.js';
import { refuse } from './error.js';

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

/** A number of 0 to 2^64 - 1 as it is read: nothing else compares as one. */
export const isUint = (value) =>
  (typeof value === 'bigint' || Number.isInteger(value)) && value >= 0;

/** Members that are undefined are left out. */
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
  if (typeof value !== 'object') throw new TypeError(`no CBOR for ${typeof value}`);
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
    this.at = 0;
  }

  take(n) {
    if (n > this.bytes.length - this.at) refuse('malformed', 'CBOR: cut off');
    return this.bytes.subarray(this.at, this.at += n);
  }

  head() {
    const [first] = this.take(1);
    const info = first & 31;
    if (info < 24) return [first >> 5, info];
    if (info > 27) refuse('malformed', 'CBOR: open length');
    const size = 2 ** (info - 24);
    const value = this.take(size).reduce((v, byte) => v << 8n | BigInt(byte), 0n);
    if (value < (size === 1 ? 24n : 1n << BigInt(size * 4))) {
      refuse('malformed', 'CBOR: number is not in its shortest form');
    }
    return [first >> 5, value > Number.MAX_SAFE_INTEGER ? value : Number(value)];
  }

  value(depth) {
    const [major, n] = this.head();
    if (depth === 0) refuse('malformed', 'CBOR: too deep');
    if (major === UINT) return n;
    if (major === NINT) return typeof n === 'bigint' ? -1n - n : -1 - n;
    if (major === BYTES) return this.take(n).slice();
    if (major === TEXT) return this.text(n);
    if (major === ARRAY) return this.members(n, () => this.value(depth - 1));
    if (major === MAP) return this.map(n, depth - 1);
    if (major !== SIMPLE || !SIMPLE_VALUES.has(n)) {
      refuse('malformed', 'CBOR: tag, float or unknown value');
    }
    return SIMPLE_VALUES.get(n);
  }

  text(n) {
    const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });
    try {
      return decoder.decode(this.take(n));
    } catch {
      return refuse('malformed', 'CBOR: text is not UTF-8');
    }
  }

  members(n, one) {
    // Each takes a byte at least, so a forged count allocates nothing.
    if (n > this.bytes.length - this.at) refuse('malformed', 'CBOR: cut off');
    return Array.from({ length: n }, one);
  }

  map(n, depth) {
    let last = null;
    let inBytes = 0;
    const members = this.members(n, () => {
      const start = this.at;
      let key = this.value(1);
      const spelling = this.bytes.subarray(start, this.at);
      if (last && compare(last, spelling) >= 0) {
        refuse('malformed', 'CBOR: keys are not ascending');
      }
      last = spelling;
      if (key instanceof Uint8Array) {
        key = toHex(key);
        inBytes++;
      } else if (typeof key === 'string' ? isNumber(key) : !isUint(key)) {
        refuse('malformed', 'CBOR: a key of another kind');
      }
      return [key, this.value(depth)];
    });
    if (inBytes && inBytes < n) refuse('malformed', 'CBOR: keys of two kinds');
    return inBytes ? new Map(members) : Object.fromEntries(members);
  }
}

/** The value that the bytes begin with, and how many it took. */
export function decodeFirst(bytes) {
  const from = new Reader(bytes);
  return { value: from.value(DEPTH_MAX), length: from.at };
}

export function decode(bytes) {
  const { value, length } = decodeFirst(bytes);
  if (length !== bytes.length) refuse('malformed', 'CBOR: bytes after the end');
  return value;
}
