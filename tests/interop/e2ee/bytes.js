// Helpers for byte arrays: concatenation, comparison, hex and big-endian encoding.

const encoder = new TextEncoder();

/** Concatenates the parts into a new Uint8Array. */
export function concat(...parts) {
  const out = new Uint8Array(parts.reduce((n, part) => n + part.length, 0));
  let offset = 0;
  for (const part of parts) {
    out.set(part, offset);
    offset += part.length;
  }
  return out;
}

export const utf8 = (text) => encoder.encode(text);

/** Encodes a number or BigInt as `size` big-endian bytes. */
export function bigEndian(value, size) {
  const out = new Uint8Array(size);
  let rest = BigInt(value);
  for (let i = size; i-- > 0; rest >>= 8n) out[i] = Number(rest & 255n);
  if (rest !== 0n) throw new RangeError(`${value} needs more than ${size} bytes`);
  return out;
}

/** Returns true for a Uint8Array, optionally of the given length. */
export const isBytes = (value, length = value?.length) =>
  value instanceof Uint8Array && value.length === length;

/** Compares byte arrays in variable time. Do not use it for secrets. */
export function same(a, b) {
  return a.length === b.length && a.every((byte, i) => byte === b[i]);
}

export const toHex = (bytes) =>
  Array.from(bytes, (byte) => byte.toString(16).padStart(2, '0')).join('');

export function fromHex(text) {
  if (!/^([0-9a-f]{2})*$/i.test(text)) throw new SyntaxError('invalid hex string');
  return Uint8Array.from(text.match(/../g) ?? [], (pair) => parseInt(pair, 16));
}
