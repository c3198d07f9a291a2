// Bytes from a hostile server: whatever they are, a reader takes them or refuses them by
// an E2eeError.  A TypeError would be a way in that nobody thought of.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeBundle, decodePrekeys, encodePrekeys } from '../bundle.js';
import { bigEndian, concat } from '../bytes.js';
import { decode, decodeFirst, encode } from '../cbor.js';
import { decodeContent } from '../content.js';
import { readList } from '../devlist.js';
import { readChange } from '../group.js';
import { readOffer } from '../linking.js';
import { HYBRID } from '../prekey.js';
import { hkdf } from '../primitives.js';
import { AUTHENTICATED, HYBRID_KEY_EXCHANGE, MESSAGE, read } from '../protobuf.js';
import { checkQr } from '../safety.js';
import { offered } from '../sender_key.js';
import { decodeShared } from '../account_state.js';
import { openMasterKey, openRecovery } from '../vault.js';
import { fromHex, golden } from './golden.js';
import { person } from './devices.js';

const hex = (list, name) => list.map((one) => fromHex(one[name]));
const people = [5n, 6n].map((account) => ({ account, aik: new Uint8Array(32) }));
const first = golden('session').steps.find(({ kind }) => kind === 1);
const exchange = fromHex(first.bytes).slice(1); // without the suite
const { message } = read(HYBRID_KEY_EXCHANGE, exchange);
const contents = hex(golden('content'), 'cbor');

// name: [reader, good bytes to begin from]
const READERS = {
  cbor: [decode, contents],
  content: [decodeContent, contents],
  'device list': [readList, hex(golden('devlist').lists, 'bytes')],
  'group change': [readChange, hex(golden('groupchange').steps, 'bytes')],
  bundle: [decodeBundle, hex(golden('prekey').bundles, 'bytes')],
  prekeys: [decodePrekeys, [encodePrekeys(person(1n, [HYBRID], 0).server)]],
  'key exchange': [(bytes) => read(HYBRID_KEY_EXCHANGE, bytes), [exchange]],
  authenticated: [(bytes) => read(AUTHENTICATED, bytes), [message]],
  message: [(bytes) => read(MESSAGE, bytes), [read(AUTHENTICATED, message).message]],
  'sender key': [offered, [fromHex(golden('senderkey').offer)]],
  'link offer': [readOffer, [fromHex(golden('linking').offer)]],
  'safety code': [(bytes) => checkQr(...people, bytes),
    [fromHex(golden('safety').codeOfTheFirst)]],
  'key file': [(bytes) => openMasterKey(bytes, 'x'), hex([golden('vault')], 'keyFile')],
  'shared state': [decodeShared, [fromHex(golden('crdt').document)]],
  recovery: [(bytes) => openRecovery(bytes, 'x'), hex([golden('vault').recovery], 'box')],
};

/** Some bytes changed, cut out, or doubled. */
function spoil(bytes, seed) {
  const dice = hkdf(bigEndian(seed, 4), new Uint8Array(1), '', 32);
  const at = (i) => (dice[i] * 256 + dice[i + 1]) % (bytes.length + 1);
  const [from, to] = [at(0), at(2)].sort((a, b) => a - b);
  if (dice[4] < 60) return concat(bytes.subarray(0, from), bytes.subarray(to));
  if (dice[4] < 90) return concat(bytes.subarray(0, to), bytes.subarray(from));
  const out = bytes.slice();
  for (let i = 0; i < 1 + dice[5] % 3; i++) out[at(6 + 2 * i)] = dice[16 + i];
  return out;
}

const STRANGE = [null, true, '', '1', 'x', [], {}, -1, 0, 2n ** 64n - 1n, new Uint8Array(0),
  new Uint8Array(32), new Map([['00', 1]]), [null], { 1: null }];

/** The same with one value, somewhere inside, of another type. */
function confuse(bytes, seed) {
  const dice = hkdf(bigEndian(seed, 4), new Uint8Array(1), '', 32);
  const { value, length } = decodeFirst(bytes);
  const walk = (at, depth) => {
    const inside = at instanceof Uint8Array ? [] : at instanceof Map ? [...at.keys()]
      : Object.keys(at ?? {});
    if (inside.length === 0 || depth > 0 && dice[depth] < 100) {
      return STRANGE[dice[10] % STRANGE.length];
    }
    const key = inside[dice[depth + 11] % inside.length];
    if (at instanceof Map) return new Map(at).set(key, walk(at.get(key), depth + 1));
    return Array.isArray(at) ? at.with(key, walk(at[key], depth + 1))
      : { ...at, [key]: walk(at[key], depth + 1) };
  };
  return concat(encode(walk(value, 0)), bytes.subarray(length));
}

const IN_CBOR = ['content', 'device list', 'group change', 'sender key', 'link offer',
  'key file', 'shared state', 'recovery'];

for (const [name, [reader, good]] of Object.entries(READERS)) {
  test(`spoilt bytes: ${name}`, () => {
    let refused = 0;
    for (let seed = 0; seed < 200; seed++) {
      const spoiler = seed % 2 && IN_CBOR.includes(name) ? confuse : spoil;
      const bytes = spoiler(good[seed % good.length], seed);
      try {
        reader(bytes);
      } catch (e) {
        assert.equal(e.name, 'E2eeError', `seed ${seed}: ${e.stack}`);
        refused++;
      }
    }
    assert.ok(refused > 0);
  });
}
