// Tests the encoding of prekeys and prekey bundles.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeBundle, decodePrekeys, encodeBundle, encodePrekeys } from '../bundle.js';
import { toHex } from '../bytes.js';
import { checkBundle, HYBRID, ONE_TIME, unpublished } from '../prekey.js';
import { fromHex, golden, pairOf } from './golden.js';
import { bundleOf, createDevice } from './devices.js';

test('prekeys and bundles round-trip, and truncated bundles are rejected', () => {
  const bob = createDevice(2n, [1, HYBRID], 0);
  const byId = (keys) => [...keys].sort((a, b) => a.id - b.id);
  const bytes = encodePrekeys(bob.server);
  assert.equal(bytes.length, 3 + 2 * 101 + 21 * 1253 + 100 * 36);
  assert.deepEqual(byId(decodePrekeys(bytes)), bob.server);
  for (const suite of [1, 2]) {
    const bundle = bundleOf(bob, suite);
    const encoded = encodeBundle(bundle);
    assert.deepEqual(decodeBundle(encoded), bundle);
    for (let n = 0; n < encoded.length; n += 37) {
      assert.throws(() => decodeBundle(encoded.slice(0, n)), { code: 'malformed' });
    }
  }
});

test('signed prekeys and bundles match the golden vectors', () => {
  const { identity_seed: seed, bundles, published } = golden('prekey');
  const device = { ik: pairOf(seed) };
  /** Returns the public prekey whose private key is the byte `id` repeated. */
  const key = (kind, id) => {
    const secret = new Uint8Array(kind > ONE_TIME ? 64 : 32).fill(id);
    return id === 0 ? null
      : unpublished({ keys: [{ kind, id, secret, published: false }] }, device)[0];
  };
  const kem = (kind, id) => key(ONE_TIME + kind, id);
  for (const vector of bundles) {
    const bundle = {
      device: vector.device, list: vector.list, ik: device.ik.publicKey,
      spk: key(vector.suite, vector.signed), opk: key(ONE_TIME, vector.one_time),
      kem: kem(vector.kem_kind, vector.kem),
    };
    assert.equal(toHex(encodeBundle(bundle)), vector.bytes);
    const read = decodeBundle(fromHex(vector.bytes));
    assert.deepEqual(read, bundle);
    checkBundle({ device: vector.device, ik: device.ik.publicKey }, vector.suite, read);
  }
  const all = [
    ...published.signed.map(([suite, id]) => key(suite, id)),
    ...published.kem.map(([kind, id]) => kem(kind, id)),
    ...published.one_time.map((id) => key(ONE_TIME, id)),
  ];
  assert.equal(toHex(encodePrekeys(all)), published.bytes);
});
