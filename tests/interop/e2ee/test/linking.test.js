// Tests the linking of a new device to an account.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import * as linking from '../linking.js';
import { randomBytes, signPair, xwingPublic } from '../primitives.js';
import { fixedRandom, fromHex, golden, id } from './golden.js';

const vector = golden('linking');
const seed = fromHex(vector.kemSeed);
const [ik, aik] = [vector.identitySeed, vector.aikSeed].map((s) => signPair(fixedRandom(s)));
const request = { kem: xwingPublic(seed), ik: ik.publicKey, auth: fromHex(vector.authKey) };
const code = linking.parseCode(vector.code);
const offer = { account: id(vector.account), aik: aik.publicKey, name: vector.accountName };
const grant = { list: fromHex(vector.list), wrappingKey: fromHex(vector.wrappingKey) };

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
