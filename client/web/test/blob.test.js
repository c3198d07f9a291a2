import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as blob from '../blob.js';
import { toHex } from '../bytes.js';
import { randomBytes } from '../primitives.js';
import { diceOf, fromHex, golden, id } from './golden.js';

test('a blob is for one account and one purpose', () => {
  const stateKey = randomBytes(32);
  const [state, profile] = ['state', 'profile'].map((kind) => blob.keyOf(kind, stateKey));
  for (const n of [0, 1, 1000]) {
    const data = new Uint8Array(n).fill(0x80);
    const sealed = blob.seal(state, 7n, data);
    assert.deepEqual(blob.open(state, 7n, sealed), data);
    assert.throws(() => blob.open(profile, 7n, sealed), { code: 'mac' });
    assert.throws(() => blob.open(state, 8n, sealed), { code: 'mac' });
    assert.throws(() => blob.open(state, 7n, sealed.subarray(0, 20)), { code: 'mac' });
  }
});

test('golden: the C suite seals the same blobs', () => {
  for (const { kind, stateKey, key, account, data, random, sealed } of golden('blob')) {
    assert.equal(toHex(blob.keyOf(kind, fromHex(stateKey))), key);
    const made = blob.seal(fromHex(key), id(account), fromHex(data), diceOf(random));
    assert.equal(toHex(made), sealed);
    assert.deepEqual(blob.open(fromHex(key), id(account), made), fromHex(data));
  }
});
