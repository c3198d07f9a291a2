// Tests the encryption of state and profile blobs.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as blob from '../blob.js';
import { toHex } from '../bytes.js';
import { randomBytes } from '../primitives.js';
import { fixedRandom, fromHex, golden, id } from './golden.js';

test('a blob decrypts only for its account and kind', () => {
  const stateKey = randomBytes(32);
  const [state, profile] = ['state', 'profile'].map((kind) => blob.deriveKey(kind, stateKey));
  for (const n of [0, 1, 1000]) {
    const data = new Uint8Array(n).fill(0x80);
    const sealed = blob.encrypt(state, 7n, data);
    assert.deepEqual(blob.decrypt(state, 7n, sealed), data);
    assert.throws(() => blob.decrypt(profile, 7n, sealed), { code: 'mac' });
    assert.throws(() => blob.decrypt(state, 8n, sealed), { code: 'mac' });
    assert.throws(() => blob.decrypt(state, 7n, sealed.subarray(0, 20)), { code: 'mac' });
  }
});

test('blobs match the golden vectors', () => {
  for (const { kind, stateKey, key, account, data, random, sealed } of golden('blob')) {
    assert.equal(toHex(blob.deriveKey(kind, fromHex(stateKey))), key);
    const actual = blob.encrypt(fromHex(key), id(account), fromHex(data), fixedRandom(random));
    assert.equal(toHex(actual), sealed);
    assert.deepEqual(blob.decrypt(fromHex(key), id(account), actual), fromHex(data));
  }
});
