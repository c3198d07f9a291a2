// Tests the linking of a new device to an account.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex, utf8 } from '../bytes.js';
import * as linking from '../linking.js';
import { randomBytes, sha256, signPair, xwingDecapsulate, xwingEncapsulate,
  xwingPublic } from '../primitives.js';
import { fixedRandom, fromHex, golden, id } from './golden.js';

const vector = golden('linking');
const seed = fromHex(vector.kemSeed);
const [ik, aik] = [vector.identitySeed, vector.aikSeed].map((s) => signPair(fixedRandom(s)));
const request = { kem: xwingPublic(seed), ik: ik.publicKey, auth: fromHex(vector.authKey) };
const code = linking.parseCode(vector.code);
const offer = { account: id(vector.account), aik: aik.publicKey, name: vector.accountName };
const grant = { list: fromHex(vector.list), wrappingKey: fromHex(vector.wrappingKey),
  keyLog: fromHex(vector.keyLog) };

test('X-Wing matches the published vectors', () => {
  for (const { seed: secret, eseed, ss, ctHash } of golden('xwing').vectors) {
    const { ciphertext, sharedSecret } =
      xwingEncapsulate(xwingPublic(fromHex(secret)), fixedRandom(eseed));
    assert.deepEqual([sha256(ciphertext), sharedSecret,
      xwingDecapsulate(fromHex(secret), ciphertext)].map(toHex), [ctHash, ss, ss]);
  }
});

test('HPKE matches RFC 9180, A.7.2', () => {
  const exporter = linking.hpkeExporter(0x20,
    fromHex('024573db58c887decb4c57b6ed39f2c9a09c85600a8a0ecb11cac24c6aaec195'),
    utf8('Ode on a Grecian Urn'),
    fromHex('0247fd33b913760fa1fa51e1892d9f307fbe65eb171e8132c2af18555a738b82'),
    utf8('Ennyn Durin aran Moria'));
  assert.deepEqual(['', '\0', 'TestContext'].map((context) => toHex(exporter(context))), [
    'be6c76955334376aa23e936be013ba8bbae90ae74ed995c1c6157e6f08dd5316',
    '1721ed2aa852f84d44ad020c2e2be4e2e6375098bf48775a533505fd56a3f416',
    '7c9d79876a288507b81a5a52365a7d39cc0fa3f07e34172984f96fec07c44cba',
  ]);
});

test('linking matches the golden vectors', () => {
  assert.equal(linking.formatCode({ ...code, hash: linking.hashOf(request) }), vector.code);
  const { channel, offer: received } = linking.readOffer(seed, code, fromHex(vector.offer));
  assert.deepEqual(received, offer);
  assert.equal(linking.digits(channel), vector.digits);
  const random = fixedRandom(vector.nonces);
  random(24); // of the offer
  assert.equal(toHex(linking.makeAcceptance(channel, offer, request.auth, ik, random)),
    vector.acceptance);
  assert.equal(toHex(linking.makeGrant(channel, grant, aik, random)), vector.grant);
  assert.deepEqual(linking.readGrant(channel, offer, request, fromHex(vector.grant)), grant);
});

test('an offer needs the secret of the code, and a grant the identity key', () => {
  const forged = linking.makeOffer(request, { ...code, secret: randomBytes(32) }, offer);
  assert.throws(() => linking.readOffer(seed, code, forged.message), { code: 'mac' });
  const { channel } = linking.readOffer(seed, code, linking.makeOffer(request, code, offer).message);
  const unsigned = linking.makeGrant(channel, grant, signPair());
  assert.throws(() => linking.readGrant(channel, offer, request, unsigned), { code: 'signature' });
});

test('no offer is made for keys that the server substituted', () => {
  assert.throws(() => linking.makeOffer({ ...request, ik: aik.publicKey }, code, offer),
    { code: 'identity' });
});
