// Tests the linking of a new device to an account.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import * as linking from '../linking.js';
import { randomBytes } from '../primitives.js';
import { fixedRandom, fromHex, golden, id } from './golden.js';

function createRequest() {
  const { kem, seed } = linking.start();
  const [id, ik, auth] = [16, 32, 32].map((n) => randomBytes(n));
  return { request: linking.encodeRequest({ id, kem, ik, auth }), seed };
}

const grant = {
  account: 5n, aik: randomBytes(32), list: randomBytes(400), stateKey: randomBytes(32),
};

test('a device is linked, and both show the same digits', () => {
  const { request, seed } = createRequest();
  const { encrypted, digits } = linking.encryptGrant(request, linking.qrCode(request), grant);
  assert.match(digits, /^\d{6}$/);
  assert.deepEqual(linking.decryptGrant(request, seed, encrypted), { grant, digits });
  assert.throws(() => linking.decryptGrant(request, randomBytes(32), encrypted), { code: 'mac' });
});

test('no grant is encrypted for keys that the server substituted', () => {
  const [genuine, foreign] = [createRequest(), createRequest()];
  const code = linking.qrCode(genuine.request);
  assert.throws(() => linking.encryptGrant(foreign.request, code, grant), { code: 'identity' });
  assert.throws(() => linking.encryptGrant(genuine.request, `${code}x`, grant),
    { code: 'malformed' });
});

test('linking matches the golden vectors', () => {
  const vector = golden('linking');
  const { ik, auth } = linking.decodeRequest(fromHex(vector.offer));
  const random = fixedRandom(vector.offerRandom);
  const link = random(16); // the link ID, which the server assigns
  const { kem, seed } = linking.start(random);
  const request = linking.encodeRequest({ id: link, kem, ik, auth });
  assert.equal(toHex(request), vector.offer);
  assert.equal(linking.qrCode(request), vector.code);
  const { account, aik, list, stateKey } = vector.grant;
  const goldenGrant = { account: id(account), aik: fromHex(aik), list: fromHex(list),
    stateKey: fromHex(stateKey) };
  const { encrypted, digits } =
    linking.encryptGrant(request, vector.code, goldenGrant, fixedRandom(vector.grantRandom));
  assert.equal(toHex(encrypted), vector.sealed);
  assert.equal(digits, vector.digits);
  assert.deepEqual(linking.decryptGrant(request, seed, encrypted), { grant: goldenGrant, digits });
});
