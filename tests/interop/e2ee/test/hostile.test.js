// Mutation tests for the decoders of untrusted input. A decoder must accept its input or throw
// an E2eeError. Any other exception indicates missing validation.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeBundle, decodePrekeys, encodePrekeys } from '../bundle.js';
import { bigEndian, concat } from '../bytes.js';
import { decode, decodeFirst, encode } from '../cbor.js';
import { decodeContent } from '../content.js';
import { readList } from '../devlist.js';
import { readChange } from '../group.js';
import { parseCode } from '../linking.js';
import { HYBRID } from '../prekey.js';
import { hkdf } from '../primitives.js';
import { AUTHENTICATED, HYBRID_KEY_EXCHANGE, MESSAGE, read } from '../protobuf.js';
import { checkQr } from '../safety.js';
import { decodeDistribution } from '../sender_key.js';
import { decodeState } from '../account_state.js';
import { importMasterKey } from '../vault.js';
import { fromHex, golden } from './golden.js';
import { createDevice } from './devices.js';

const hex = (list, name) => list.map((vector) => fromHex(vector[name]));
const accounts = [5n, 6n].map((account) => ({ account, aik: new Uint8Array(32) }));
const first = golden('session').steps.find(({ kind }) => kind === 1);
const exchange = fromHex(first.bytes).slice(1); // without the suite
const { message } = read(HYBRID_KEY_EXCHANGE, exchange);
const contents = hex(golden('content'), 'cbor');

// Maps a name to [decoder, valid inputs to mutate].
const READERS = {
  cbor: [decode, contents],
  content: [decodeContent, contents],
  'device list': [readList, hex(golden('devlist').lists, 'bytes')],
  'group change': [readChange, hex(golden('groupchange').steps, 'bytes')],
  bundle: [decodeBundle, hex(golden('prekey').bundles, 'bytes')],
  prekeys: [decodePrekeys, [encodePrekeys(createDevice(1n, [HYBRID], 0).server)]],
  'key exchange': [(bytes) => read(HYBRID_KEY_EXCHANGE, bytes), [exchange]],
  authenticated: [(bytes) => read(AUTHENTICATED, bytes), [message]],
  message: [(bytes) => read(MESSAGE, bytes), [read(AUTHENTICATED, message).message]],
  'sender key': [decodeDistribution, [fromHex(golden('senderkey').offer)]],
  'link code': [(bytes) => parseCode(new TextDecoder().decode(bytes)),
    [new TextEncoder().encode(golden('linking').code)]],
  'safety code': [(bytes) => checkQr(...accounts, bytes),
    [fromHex(golden('safety').codeOfTheFirst)]],
  'key file': [(bytes) => importMasterKey(bytes, 'x'), hex([golden('vault')], 'keyFile')],
  'account state': [decodeState, [fromHex(golden('crdt').document)]],
};

/** Overwrites, deletes or duplicates some bytes. */
function mutateBytes(bytes, seed) {
  const random = hkdf(bigEndian(seed, 4), new Uint8Array(1), '', 32);
  const offset = (i) => (random[i] * 256 + random[i + 1]) % (bytes.length + 1);
  const [from, to] = [offset(0), offset(2)].sort((a, b) => a - b);
  if (random[4] < 60) return concat(bytes.subarray(0, from), bytes.subarray(to));
  if (random[4] < 90) return concat(bytes.subarray(0, to), bytes.subarray(from));
  const out = bytes.slice();
  for (let i = 0; i < 1 + random[5] % 3; i++) out[offset(6 + 2 * i)] = random[16 + i];
  return out;
}

const UNEXPECTED_VALUES = [null, true, '', '1', 'x', [], {}, -1, 0, 2n ** 64n - 1n,
  new Uint8Array(0), new Uint8Array(32), new Map([['00', 1]]), [null], { 1: null }];

/** Replaces one nested CBOR value with a value of an unexpected type. */
function mutateType(bytes, seed) {
  const random = hkdf(bigEndian(seed, 4), new Uint8Array(1), '', 32);
  const { value, length } = decodeFirst(bytes);
  const walk = (node, depth) => {
    const keys = node instanceof Uint8Array ? [] : node instanceof Map ? [...node.keys()]
      : Object.keys(node ?? {});
    if (keys.length === 0 || depth > 0 && random[depth] < 100) {
      return UNEXPECTED_VALUES[random[10] % UNEXPECTED_VALUES.length];
    }
    const key = keys[random[depth + 11] % keys.length];
    if (node instanceof Map) return new Map(node).set(key, walk(node.get(key), depth + 1));
    return Array.isArray(node) ? node.with(key, walk(node[key], depth + 1))
      : { ...node, [key]: walk(node[key], depth + 1) };
  };
  return concat(encode(walk(value, 0)), bytes.subarray(length));
}

const CBOR_FORMATS = ['content', 'device list', 'group change', 'sender key', 'link request',
  'key file', 'account state'];

for (const [name, [reader, inputs]] of Object.entries(READERS)) {
  test(`mutated input raises only E2eeError: ${name}`, () => {
    let rejected = 0;
    for (let seed = 0; seed < 200; seed++) {
      const mutate = seed % 2 && CBOR_FORMATS.includes(name) ? mutateType : mutateBytes;
      const bytes = mutate(inputs[seed % inputs.length], seed);
      try {
        reader(bytes);
      } catch (e) {
        assert.equal(e.name, 'E2eeError', `seed ${seed}: ${e.stack}`);
        rejected++;
      }
    }
    assert.ok(rejected > 0);
  });
}
