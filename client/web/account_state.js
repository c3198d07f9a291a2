// What all devices of an account share beside messages: read markers, drafts, labels.
// Each device writes alone, and all come to the same document, whatever order and however
// often the pieces arrive.  client/e2ee/crdt.h tells the rules; crdt.tbl has the states.
//
// document   {state: Map of key: value}, keys in hexadecimal, never changed.  A value is
//            a number                    the greatest wins
//            [lamport, device, bytes]    who wrote last wins
//            Map of tag: true or false   a set: in it while one tag is not removed
//            true                        there for ever
// change     a document too, which is sent; lamport, device and tag are its message's

import { bigEndian, concat, isBytes, same, toHex } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { refuse } from './error.js';

const VERSION = 1;
const MAX = 1 << 20;
const VALUE_MAX = 32768;
const KEY_MAX = 128;
const TAG = '00'.repeat(16); // of what this change adds

// Types in the order in which they win where a newer program's state has two.
const [NUMBER, LAST, SET, EVER] = [0, 1, 2, 3];
const typeOf = (value) => (value === true ? EVER : value instanceof Map ? SET
  : Array.isArray(value) ? LAST : NUMBER);

export const [
  READ, MUTE, PIN, ARCHIVE, DRAFT, LABEL, SAVED, REACTION, EDIT, HIDDEN, ERASED, TIMER,
] = Array.from({ length: 12 }, (_, i) => i + 1);
const TYPES = {
  [READ]: NUMBER, [MUTE]: LAST, [PIN]: LAST, [ARCHIVE]: LAST, [DRAFT]: LAST, [LABEL]: SET,
  [SAVED]: SET, [REACTION]: LAST, [EDIT]: LAST, [HIDDEN]: EVER, [ERASED]: EVER,
  [TIMER]: LAST,
};
const OF_MESSAGES = [SAVED, REACTION, EDIT, HIDDEN, ERASED]; // others: of conversations
const DELETED = [SAVED, REACTION, EDIT]; // gone when their message is hidden or erased

export const conversation = (id) => toHex(bigEndian(id, 8));
export const message = (sender, mid) => toHex(concat(bigEndian(sender, 8), mid));

// ---- reading

export const EMPTY = {};
export const find = (document, state, key) => document[state]?.get(key);

/** Is this in the set, or there for ever? */
export function has(document, state, key) {
  const value = find(document, state, key);
  return value instanceof Map ? [...value.values()].includes(true) : value === true;
}

// ---- joining

function greater(a, b) {
  if (typeOf(a) !== typeOf(b)) return typeOf(a) > typeOf(b) ? a : b;
  if (typeOf(a) === NUMBER) return a > b ? a : b;
  if (typeOf(a) === EVER) return true;
  if (typeOf(a) === SET) {
    const all = new Map(b);
    for (const [tag, there] of a) all.set(tag, there && all.get(tag) !== false);
    return all;
  }
  // Two values of one send are written by nobody honest; still all devices agree.
  const order = ([lamport, device, bytes]) => [lamport, device, bytes.length, toHex(bytes)];
  const [x, y] = [order(a), order(b)];
  const at = x.findIndex((part, i) => part !== y[i]);
  return at < 0 || x[at] > y[at] ? a : b;
}

export function merge(document, other) {
  const all = { ...document };
  for (const [state, entries] of Object.entries(other)) {
    const values = new Map(all[state]);
    for (const [key, value] of entries) {
      values.set(key, values.has(key) ? greater(values.get(key), value) : value);
    }
    all[state] = values;
  }
  // Deleting beats everything, whatever came first.
  for (const state of DELETED.filter((one) => one in all)) {
    const values = [...all[state]].filter(
      ([key]) => !has(all, HIDDEN, key) && !has(all, ERASED, key));
    all[state] = new Map(values);
    if (values.length === 0) delete all[state];
  }
  return all;
}

// ---- changes: each gives the change with one more thing in it

const put = (change, state, key, value) =>
  ({ ...change, [state]: new Map(change[state]).set(key, value) });

export const raise = (change, state, key, number) =>
  put(change, state, key, greater(find(change, state, key) ?? 0, number));
export const write = (change, state, key, bytes) => put(change, state, key, [0, 0, bytes]);
export const add = (change, state, key) =>
  put(change, state, key, TYPES[state] === EVER ? true : new Map([[TAG, true]]));

/** Takes an element out of a set: with the tags that the document has now, so that what
 * another device adds at the same time stays. */
export function remove(change, state, key, document) {
  const tags = [...find(document, state, key) ?? []].filter(([, there]) => there);
  return tags.length === 0 ? change
    : put(change, state, key, new Map(tags.map(([tag]) => [tag, false])));
}

// ---- bytes

export const encodeShared = (document) => encode({ 0: VERSION, ...document });

function goodKey(state, key) {
  const length = key.length / 2;
  if (!(state in TYPES) || state === LABEL) return length <= KEY_MAX;
  return length === (OF_MESSAGES.includes(state) ? 24 : 8);
}

function goodValue(value, sent) {
  if (typeOf(value) === NUMBER) return isUint(value);
  if (typeOf(value) === EVER) return true;
  if (typeOf(value) === LAST) {
    const [lamport, device, bytes] = value;
    return value.length === 3 && isBytes(bytes) && bytes.length <= VALUE_MAX &&
      isUint(lamport) && isUint(device) && device < 2 ** 32 &&
      (sent ? lamport === 0 && device === 0 : lamport > 0);
  }
  return value.size > 0 && [...value].every(([tag, there]) => tag.length === TAG.length &&
    typeof there === 'boolean' && (tag === TAG) === (sent !== null && there));
}

/** A value of a change with the place that its message has. */
function placed(value, { lamport, device, mid }) {
  if (typeOf(value) === LAST) return [lamport, device, value[2]];
  return typeOf(value) !== SET ? value
    : new Map([...value].map(([tag, there]) => [tag === TAG ? toHex(mid) : tag, there]));
}

function readAll(bytes, sent) {
  const { 0: version, ...states } = (bytes.length <= MAX && decode(bytes)) || {};
  if (version !== VERSION) refuse('version', `device state of version ${version}`);
  const document = {};
  for (const [name, entries] of Object.entries(states)) {
    const state = Number(name);
    if (!(state < 24) || !(entries instanceof Map) || entries.size === 0 ||
        ![...entries].every(([key, value]) => goodKey(state, key) &&
          (TYPES[state] ?? typeOf(value)) === typeOf(value) && goodValue(value, sent))) {
      refuse('malformed', `device state ${name}`);
    }
    document[state] = sent === null ? entries
      : new Map([...entries].map(([key, value]) => [key, placed(value, sent)]));
  }
  // Nothing in it may be deleted by the rest.
  if (!same(encode(merge(EMPTY, document)), encode(document))) {
    refuse('malformed', 'device state that was not merged');
  }
  return document;
}

export const decodeShared = (bytes) => readAll(bytes, null);

/** The document with a change that came, or went, as the message {lamport, device, mid}. */
export const apply = (document, change, sent) => merge(document, readAll(change, sent));
