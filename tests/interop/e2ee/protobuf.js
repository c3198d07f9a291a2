// A strict protobuf codec for the messages of OMEMO 2 (XEP-0384). Every field must appear once
// and in order, so the encoding is not malleable.

import { concat } from './bytes.js';
import { fail } from './error.js';

/** Schemas of OMEMOMessage, OMEMOAuthenticatedMessage and OMEMOKeyExchange, to which suite 2
 * adds two fields. A field is [number, name, type]; the type is 'u32', 'bytes' or a fixed
 * length. */
export const MESSAGE = [
  [1, 'n', 'u32'], [2, 'pn', 'u32'], [3, 'dh', 32], [4, 'ciphertext', 'bytes'],
];
export const AUTHENTICATED = [[1, 'mac', 16], [2, 'message', 'bytes']];
export const KEY_EXCHANGE = [
  [1, 'opkId', 'u32'], [2, 'spkId', 'u32'], [3, 'ik', 32], [4, 'ek', 32],
  [5, 'message', 'bytes'],
];
export const HYBRID_KEY_EXCHANGE = [
  ...KEY_EXCHANGE, [6, 'kemId', 'u32'], [7, 'kemCt', 1088],
];

/** The wire type is 0 for a varint and 2 for length-delimited bytes. */
const tagOf = (number, type) => number << 3 | (type === 'u32' ? 0 : 2);

function varint(value) {
  const out = [];
  for (; value > 0x7f; value = Math.floor(value / 128)) out.push((value % 128) | 0x80);
  return Uint8Array.from([...out, value]);
}

export function write(fields, values) {
  const parts = [];
  for (const [number, name, type] of fields) {
    const value = values[name];
    parts.push(varint(tagOf(number, type)));
    parts.push(...type === 'u32' ? [varint(value)] : [varint(value.length), value]);
  }
  return concat(...parts);
}

class Reader {
  constructor(bytes) {
    this.bytes = bytes;
    this.offset = 0;
  }

  take(n) {
    if (n > this.bytes.length - this.offset) fail('malformed', 'protobuf: truncated input');
    return this.bytes.slice(this.offset, this.offset += n);
  }

  /** Reads a minimally encoded varint of at most 32 bits. */
  number() {
    let value = 0;
    for (let i = 0; i < 5; i++) {
      const [byte] = this.take(1);
      value += (byte & 0x7f) * 2 ** (7 * i);
      if (byte < 0x80) {
        if (value > 0xffffffff || i > 0 && byte === 0) break;
        return value;
      }
    }
    return fail('malformed', 'protobuf: varint is too long');
  }
}

export function read(fields, bytes) {
  const reader = new Reader(bytes);
  const values = {};
  for (const [number, name, type] of fields) {
    if (reader.number() !== tagOf(number, type)) fail('malformed', `protobuf: missing ${name}`);
    const value = type === 'u32' ? reader.number() : reader.take(reader.number());
    if (typeof type === 'number' && value.length !== type) {
      fail('malformed', `protobuf: ${name} has the wrong length (${value.length} bytes)`);
    }
    values[name] = value;
  }
  if (reader.offset !== bytes.length) fail('malformed', 'protobuf: trailing bytes');
  return values;
}
