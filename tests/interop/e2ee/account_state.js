// The CRDT through which an account's devices share read markers, drafts and labels.
// client/content/crdt.h specifies the merge rules, and crdt.tbl lists the tables.
//
// A document is an immutable object that maps each table to a Map from hex keys to values:
//
//   number                    MAX_INT: the greater value wins
//   [lamport, device, bytes]  LWW: last-writer-wins register
//   Map from tag to boolean   ORSET: observed-remove set; false marks a removed tag
//
// A delta is a document whose timestamps and new tags are supplied by the message that carries
// it.

import { bigEndian, isBytes, toHex } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { fail } from './error.js';

const VERSION = 1;
const DOCUMENT_MAX = 1 << 20;
const VALUE_MAX = 32768;
const KEY_MAX = 128;
const ZERO_TAG = '00'.repeat(16); // the tag of an addition in a delta

// If the types in an unknown table conflict, the higher number wins.
const [MAX_INT, LWW, ORSET] = [0, 1, 2];
const typeOf = (value) => (value instanceof Map ? ORSET
  : Array.isArray(value) ? LWW : MAX_INT);

export const [
  READ, MUTE, PIN, ARCHIVE, DRAFT, LABEL, TIMER, NAME, PROFILE, INVITATION, DECLINED, CHOSEN,
] = Array.from({ length: 12 }, (_, i) => i + 1);
const TYPES = {
  [READ]: MAX_INT, [MUTE]: LWW, [PIN]: LWW, [ARCHIVE]: LWW, [DRAFT]: LWW, [LABEL]: ORSET,
  [TIMER]: LWW, [NAME]: LWW, [PROFILE]: MAX_INT, [INVITATION]: MAX_INT, [DECLINED]: MAX_INT,
  [CHOSEN]: MAX_INT,
};

export const conversation = (id) => toHex(bigEndian(id, 8));

// ---- reading

export const EMPTY = {};
export const find = (document, table, key) => document[table]?.get(key);

/** Returns true if `key` is an element of an ORSET table. */
export function has(document, table, key) {
  const value = find(document, table, key);
  return value instanceof Map && [...value.values()].includes(true);
}

// ---- merging

function mergeValues(a, b) {
  if (typeOf(a) !== typeOf(b)) return typeOf(a) > typeOf(b) ? a : b;
  if (typeOf(a) === MAX_INT) return a > b ? a : b;
  if (typeOf(a) === ORSET) {
    const merged = new Map(b);
    for (const [tag, present] of a) merged.set(tag, present && merged.get(tag) !== false);
    return merged;
  }
  // The order is total, so devices converge even if a faulty writer reuses a timestamp.
  const order = ([lamport, device, bytes]) => [lamport, device, bytes.length, toHex(bytes)];
  const [x, y] = [order(a), order(b)];
  const index = x.findIndex((part, i) => part !== y[i]);
  return index < 0 || x[index] > y[index] ? a : b;
}

export function merge(document, other) {
  const merged = { ...document };
  for (const [table, entries] of Object.entries(other)) {
    const values = new Map(merged[table]);
    for (const [key, value] of entries) {
      values.set(key, values.has(key) ? mergeValues(values.get(key), value) : value);
    }
    merged[table] = values;
  }
  return merged;
}

// ---- building deltas; each function returns an extended copy

const put = (delta, table, key, value) =>
  ({ ...delta, [table]: new Map(delta[table]).set(key, value) });

export const raise = (delta, table, key, number) =>
  put(delta, table, key, mergeValues(find(delta, table, key) ?? 0, number));
export const write = (delta, table, key, bytes) => put(delta, table, key, [0, 0, bytes]);
export const add = (delta, table, key) =>
  put(delta, table, key, new Map([[ZERO_TAG, true]]));

/** Removes a set element by marking its current tags. A concurrent addition survives. */
export function remove(delta, table, key, document) {
  const tags = [...find(document, table, key) ?? []].filter(([, present]) => present);
  return tags.length === 0 ? delta
    : put(delta, table, key, new Map(tags.map(([tag]) => [tag, false])));
}

// ---- encoding

export const encodeState = (document) => encode({ 0: VERSION, ...document });

function isValidKey(table, key) {
  const length = key.length / 2;
  if (!(table in TYPES) || table === LABEL) return length <= KEY_MAX;
  return length === 8;
}

function isValidValue(value, origin) {
  if (typeOf(value) === MAX_INT) return isUint(value);
  if (typeOf(value) === LWW) {
    const [lamport, device, bytes] = value;
    return value.length === 3 && isBytes(bytes) && bytes.length <= VALUE_MAX &&
      isUint(lamport) && isUint(device) && device < 2 ** 32 &&
      (origin ? lamport === 0 && device === 0 : lamport > 0);
  }
  return value.size > 0 && [...value].every(([tag, present]) => tag.length === ZERO_TAG.length &&
    typeof present === 'boolean' && (tag === ZERO_TAG) === (origin !== null && present));
}

/** Fills in a delta's value with the timestamp, device and ID of its message. */
function stampValue(value, { lamport, device, mid }) {
  if (typeOf(value) === LWW) return [lamport, device, value[2]];
  return typeOf(value) !== ORSET ? value
    : new Map([...value].map(([tag, present]) => [tag === ZERO_TAG ? toHex(mid) : tag, present]));
}

function decodeDocument(bytes, origin) {
  const { 0: version, ...tables } = (bytes.length <= DOCUMENT_MAX && decode(bytes)) || {};
  if (version !== VERSION) fail('version', `unsupported account state version ${version}`);
  const document = {};
  for (const [name, entries] of Object.entries(tables)) {
    const table = Number(name);
    if (!(table < 64) || !(entries instanceof Map) || entries.size === 0 ||
        ![...entries].every(([key, value]) => isValidKey(table, key) &&
          (TYPES[table] ?? typeOf(value)) === typeOf(value) && isValidValue(value, origin))) {
      fail('malformed', `invalid entry in account state table ${name}`);
    }
    document[table] = origin === null ? entries
      : new Map([...entries].map(([key, value]) => [key, stampValue(value, origin)]));
  }
  return document;
}

export const decodeState = (bytes) => decodeDocument(bytes, null);

/** Returns the document merged with an encoded delta. `origin` is the {lamport, device, mid} of
 * the message that carried the delta. */
export const apply = (document, delta, origin) => merge(document, decodeDocument(delta, origin));
