import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeBundle, decodePrekeys, encodeBundle, encodePrekeys } from '../bundle.js';
import { toHex } from '../bytes.js';
import { checkBundle, HYBRID, ONE_TIME, unpublished } from '../prekey.js';
import { fromHex, golden, pairOf } from './golden.js';
import { bundleOf, person } from './devices.js';

test('prekeys and bundles as bytes', () => {
  const bob = person(2n, [1, HYBRID], 0);
  const byId = (keys) => [...keys].sort((a, b) => a.id - b.id);
  const bytes = encodePrekeys(bob.server);
  assert.equal(bytes.length, 3 + 2 * 101 + 21 * 1253 + 100 * 36);
  assert.deepEqual(byId(decodePrekeys(bytes)), bob.server);
  for (const suite of [1, 2]) {
    const bundle = bundleOf(bob, suite);
    const coded = encodeBundle(bundle);
    assert.deepEqual(decodeBundle(coded), bundle);
    for (let n = 0; n < coded.length; n += 37) {
      assert.throws(() => decodeBundle(coded.slice(0, n)), { code: 'malformed' });
    }
  }
});

test('golden: the C suite signs and writes the same', () => {
  const { identity_seed: seed, bundles, published } = golden('prekey');
  const device = { ik: pairOf(seed) };
  /** The public key of an id, whose secret is made of that number. */
  const key = (kind, id) => {
    const secret = new Uint8Array(kind > ONE_TIME ? 64 : 32).fill(id);
    return id === 0 ? null
      : unpublished({ keys: [{ kind, id, secret, published: false }] }, device)[0];
  };
  const kem = (kind, id) => key(ONE_TIME + kind, id);
  for (const want of bundles) {
    const bundle = {
      device: want.device, list: want.list, ik: device.ik.publicKey,
      spk: key(want.suite, want.signed), opk: key(ONE_TIME, want.one_time),
      kem: kem(want.kem_kind, want.kem),
    };
    assert.equal(toHex(encodeBundle(bundle)), want.bytes);
    const read = decodeBundle(fromHex(want.bytes));
    assert.deepEqual(read, bundle);
    checkBundle({ device: want.device, ik: device.ik.publicKey }, want.suite, read);
  }
  const all = [
    ...published.signed.map(([suite, id]) => key(suite, id)),
    ...published.kem.map(([kind, id]) => kem(kind, id)),
    ...published.one_time.map((id) => key(ONE_TIME, id)),
  ];
  assert.equal(toHex(encodePrekeys(all)), published.bytes);
});
