import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import * as linking from '../linking.js';
import { randomBytes } from '../primitives.js';
import { diceOf, fromHex, golden, id } from './golden.js';

function begin() {
  const { kem, seed } = linking.start();
  const [id, ik, auth] = [16, 32, 32].map((n) => randomBytes(n));
  return { offer: linking.offerOf({ id, kem, ik, auth }), seed };
}

const grant = {
  account: 5n, aik: randomBytes(32), list: randomBytes(400), stateKey: randomBytes(32),
  archive: {
    object: randomBytes(16), key: randomBytes(32), length: 5, digest: randomBytes(32),
    type: 'application/cbor',
  },
};

test('a device is linked, and both show the same digits', () => {
  const { offer, seed } = begin();
  const { sealed, digits } = linking.seal(offer, linking.qrCode(offer), grant);
  assert.match(digits, /^\d{6}$/);
  assert.deepEqual(linking.open(offer, seed, sealed), { grant, digits });
  assert.throws(() => linking.open(offer, randomBytes(32), sealed), { code: 'mac' });
});

test('a server that offers other keys gets nothing', () => {
  const [mine, foreign] = [begin(), begin()];
  const code = linking.qrCode(mine.offer);
  assert.throws(() => linking.seal(foreign.offer, code, grant), { code: 'identity' });
  assert.throws(() => linking.seal(mine.offer, `${code}x`, grant), { code: 'malformed' });
});

test('golden: the C suite links the same way', () => {
  const want = golden('linking');
  const { ik, auth } = linking.readOffer(fromHex(want.offer));
  const dice = diceOf(want.offerRandom);
  const link = dice(16); // by the server
  const { kem, seed } = linking.start(dice);
  const offer = linking.offerOf({ id: link, kem, ik, auth });
  assert.equal(toHex(offer), want.offer);
  assert.equal(linking.qrCode(offer), want.code);
  const { account, aik, list, stateKey } = want.grant;
  const given = { account: id(account), aik: fromHex(aik), list: fromHex(list),
    stateKey: fromHex(stateKey) };
  const { sealed, digits } =
    linking.seal(offer, want.code, given, diceOf(want.grantRandom));
  assert.equal(toHex(sealed), want.sealed);
  assert.equal(digits, want.digits);
  assert.deepEqual(linking.open(offer, seed, sealed), { grant: given, digits });
});
