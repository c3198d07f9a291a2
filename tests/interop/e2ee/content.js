// Encodes and validates the plaintext of end-to-end encrypted messages. client/content/content.h
// defines the fields, and content.tbl the kinds.
//
// Decoded content is an object of this form, without the fields that the message lacks:
//
//   {kind: 'TEXT', conversation: BigInt, mid, sent, text, reference: {sender, mid},
//    attachments: [pointer], timer, ranges: [[style, start, length]], messages: [mid], data,
//    reason, forwarded, head, profile: {version, key},
//    group: BigInt, picture, version: BigInt, hash, tableKey, recipient, identity: BigInt,
//    description}

import { concat, isBytes, same } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { fail } from './error.js';

const MAX = 511 * 128 - 1; // the largest content that fits a 64 KiB body once encrypted

// KINDS maps a name to [number, record class, required fields, optional fields].
// base/proto/message_class.h names the classes.
const BODY = ['attachments', 'timer', 'ranges', 'profile'];
const KINDS = {
  TEXT: [1, 1, [], ['text', ...BODY, 'forwarded']],
  REPLY: [2, 1, ['reference'], ['text', ...BODY]],
  EDIT: [3, 3, ['text', 'reference'], ['ranges']],
  REACTION: [4, 3, ['text', 'reference'], []],
  DELETE: [5, 3, ['reference'], []],
  DELIVERED: [6, 2, ['messages'], []],
  READ: [7, 2, ['messages'], []],
  OPENED: [8, 3, ['reference'], []],
  TYPING: [9, 0, [], []],
  TIMER: [10, 3, ['timer'], []],
  RETRY: [11, 4, ['reason'], ['messages', 'reference']],
  RESEND: [12, 4, ['reference'], ['data', 'group', 'version', 'hash', 'identity']],
  SENDER_KEY: [13, 4, ['data'], ['recipient']],
  GROUP: [14, 3, ['text'], ['data', 'picture', 'description', 'profile', 'tableKey']],
  STATE: [15, 6, ['data'], []],
  HISTORY: [16, 6, ['data'], []],
  GROUP_QUERY: [17, 4, ['group', 'version'], []],
  GROUP_ANSWER: [18, 4, ['group'], ['text', 'data', 'picture', 'description', 'tableKey']],
  TIMER_QUERY: [19, 4, ['timer'], ['version']],
};
const ALWAYS_REQUIRED = ['kind', 'conversation', 'mid', 'sent'];
const ALWAYS_ALLOWED = ['head'];

export const classOf = ({ kind }) => KINDS[kind][1];

// ---- field types: isValid() checks a CBOR value; put() and get() convert it

const plain = (isValid) => ({ isValid, put: (v) => v, get: (v) => v });
const number = (min, max = 2 ** 32 - 1) =>
  plain((v) => Number.isInteger(v) && v >= min && v <= max);
const text = (max, min = 1) => plain((v) => typeof v === 'string' &&
  v.length >= min && new TextEncoder().encode(v).length <= max);
const bytes = (length) => plain((v) => isBytes(v, length));
const id = { isValid: isUint, put: (v) => v, get: BigInt };
const positive = { ...id, isValid: (v) => isUint(v) && v > 0 };
/** A CBOR array [integer, bytes], represented as an object with two named properties. */
const pair = (first, second, length, get = (v) => v) => ({
  isValid: (v) => Array.isArray(v) && v.length === 2 && id.isValid(v[0]) && v[0] > 0 &&
    isBytes(v[1], length),
  put: (v) => [v[first], v[second]],
  get: ([a, b]) => ({ [first]: get(a), [second]: b }),
});
/** A list of fixed-size items, packed into one byte string. */
const packedList = (length, max, put, get) => ({
  isValid: (v) => isBytes(v) && v.length > 0 && v.length % length === 0 &&
    v.length <= max * length,
  put: (values) => concat(...values.map(put)),
  get: (v) => Array.from({ length: v.length / length },
    (_, i) => get(v.slice(i * length, (i + 1) * length))),
});

/** A CBOR map with integer keys, represented as an object with named properties. */
const map = (fields, required) => ({
  isValid: (v) => readMap(fields, required, v) !== null,
  put: (v) => writeMap(fields, v),
  get: (v) => readMap(fields, required, v),
});

const writeMap = (fields, value) => Object.fromEntries(
  Object.entries(fields).filter(([, [name]]) => value[name] !== undefined)
    .map(([key, [name, type]]) => [key, type.put(value[name])]));

/** Returns null if a field is missing or invalid. Unknown fields are skipped. */
function readMap(fields, required, value) {
  if (typeof value !== 'object' || value === null) return null;
  const out = {};
  for (const [key, member] of Object.entries(value)) {
    const [name, type] = fields[key] ?? [];
    if (!name) continue;
    if (!type.isValid(member)) return null;
    out[name] = type.get(member);
  }
  return required.every((name) => name in out) ? out : null;
}

const line = (max) => plain((v) => text(max).isValid(v) && !/[\0-\x1f\x7f]/.test(v));
const POINTER = {
  1: ['object', bytes(16)], 2: ['key', bytes(32)], 3: ['length', number(0, 2 ** 40)],
  4: ['digest', bytes(32)], 5: ['type', line(127)],
  6: ['name', plain((v) => line(255).isValid(v) && !v.includes('/'))], 7: ['width', number(1)],
  8: ['height', number(1)], 9: ['duration', number(1)], 10: ['blurhash', line(64)],
  11: ['thumbnail', plain((v) => isBytes(v) && v.length > 0 && v.length <= 4096)],
};
/** The field type of an attachment pointer. */
export const pointer = map(POINTER, ['object', 'key', 'length', 'digest', 'type']);

const FIELDS = {
  1: ['kind', plain((v) => Number.isInteger(v) && v > 0)], 2: ['conversation', id],
  3: ['mid', bytes(16)], 4: ['sent', number(0, Number.MAX_SAFE_INTEGER)],
  5: ['text', text(32768, 0)], 6: ['reference', pair('sender', 'mid', 16, BigInt)],
  7: ['attachments', {
    isValid: (v) => Array.isArray(v) && v.length > 0 && v.length <= 10 &&
      v.every(pointer.isValid),
    put: (v) => v.map(pointer.put),
    get: (v) => v.map(pointer.get),
  }],
  8: ['timer', number(0)],
  9: ['ranges', packedList(5, 256,
    ([style, start, length]) => Uint8Array.of(style, start >> 8, start, length >> 8, length),
    (v) => [v[0], v[1] << 8 | v[2], v[3] << 8 | v[4]])],
  10: ['messages', packedList(16, 256, (v) => v, (v) => v)], 11: ['data', bytes()],
  12: ['reason', number(1)], 14: ['forwarded', number(1)],
  16: ['head', bytes(116)],
  17: ['profile', pair('version', 'key', 16)], 18: ['group', positive],
  19: ['picture', plain((v) => isBytes(v) && v.length > 0 && v.length <= 12288)],
  20: ['version', positive], 21: ['hash', bytes(32)], 22: ['tableKey', bytes(32)],
  23: ['recipient', bytes(20)], 24: ['identity', positive], 33: ['description', text(2048)],
};

// ---- validation

const fieldsOf = (kind) => [...ALWAYS_REQUIRED, ...KINDS[kind].slice(2).flat(), ...ALWAYS_ALLOWED];

function validationError(content) {
  const { kind, text: body, attachments = [], data } = content;
  const [, recordClass, required] = KINDS[kind];
  const known = fieldsOf(kind);
  const max = { REACTION: 64, GROUP: 256, GROUP_ANSWER: 256 }[kind] ?? 32768;
  const stray = Object.keys(content).find((name) => !known.includes(name));
  if (stray) return `the field ${stray} is not allowed in this kind of message`;
  const missing = [...ALWAYS_REQUIRED, ...required].find((name) => !(name in content));
  if (missing) return `the field ${missing} is missing`;
  if (body === '' && !required.includes('text')) return 'the text is empty';
  if (content.timer === 0 && !required.includes('timer')) return 'the timer is zero';
  if (data && data.length === 0) return 'the data is empty';
  if (recordClass === 1 && !body && attachments.length === 0) return 'no text or attachment';
  if (body && new TextEncoder().encode(body).length > max) return 'the text is too long';
  return null;
}

export function encodeContent(content) {
  const [kind] = KINDS[content.kind];
  const value = writeMap(FIELDS, { ...content, kind });
  const read = readMap(FIELDS, ALWAYS_REQUIRED, value);
  const error = read ? validationError(content) : 'a field is missing or out of range';
  const encoded = encode(value);
  if (error || encoded.length > MAX) fail('malformed', `invalid message: ${error ?? 'too large'}`);
  return encoded;
}

/** Decodes content. Throws an E2eeError with code 'version' if its kind needs a newer client. */
export function decodeContent(encoded) {
  if (encoded.length > MAX) fail('malformed', `message too large: ${encoded.length} bytes`);
  const value = decode(encoded);
  const code = value?.[1];
  if (!Number.isInteger(code) || code < 1) fail('malformed', 'the message has no valid kind');
  const kind = Object.keys(KINDS).find((name) => KINDS[name][0] === code);
  if (!kind) fail('version', `unknown message kind ${code}`);
  const known = Object.entries(FIELDS).filter(([, [name]]) => fieldsOf(kind).includes(name));
  const read = readMap(Object.fromEntries(known), ALWAYS_REQUIRED, value) ??
    fail('malformed', `invalid field in ${kind} message`);
  const content = { ...read, kind };
  const error = validationError(content);
  if (error) fail('malformed', `invalid ${kind} message: ${error}`);
  return content;
}

/** Returns true if the envelope's destination and message ID match the content. */
export const matchesEnvelope = (content, to, mid) =>
  content.conversation === BigInt(to) && same(content.mid, mid);
