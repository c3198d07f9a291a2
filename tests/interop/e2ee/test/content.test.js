// Tests CBOR, payload encryption, envelopes and safety numbers.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fromHex, toHex } from '../bytes.js';
import { decode, encode } from '../cbor.js';
import * as envelope from '../envelope.js';
import * as payload from '../payload.js';
import { HYBRID } from '../prekey.js';
import { randomBytes } from '../primitives.js';
import * as safety from '../safety.js';
import * as session from '../session.js';
import { golden, id } from './golden.js';
import { bundleOf, peerOf, createDevice, text } from './devices.js';

const hasCode = (code) => (e) => e.code === code;

test('CBOR accepts only the canonical encoding', () => {
  const valid = [
    [0, '00'], [23, '17'], [24, '1818'], [-1, '20'], [2 ** 53 - 1, '1b001fffffffffffff'],
    [2n ** 64n - 1n, '1bffffffffffffffff'], ['ü', '62c3bc'], [fromHex('0102'), '420102'],
    [[1, [true, false, null]], '820183f5f4f6'],
    [{ 1: 'a', 24: 2, b: 3 }, 'a3016161181802616203'],
  ];
  for (const [value, hex] of valid) {
    assert.equal(toHex(encode(value)), hex);
    assert.deepEqual(decode(fromHex(hex)), value);
  }
  const bad = [
    '1817', '190001', '1a0000ffff', '5f', '61ff', 'a2010101', 'a202010101', 'f97e00',
    'a201010102', 'c001', '8201', '0000', '', '9a0fffffff', 'a12000', 'a1613101',
    'a18001', 'a1f601', 'a240010101', 'a201014001',
  ];
  for (const hex of bad) {
    assert.throws(() => decode(fromHex(hex)), hasCode('malformed'), hex);
  }
});

test('payloads round-trip at lengths around the padding boundary', async () => {
  for (const n of [0, 1, 126, 127, 128, 129, 255, 256]) {
    const content = randomBytes(n);
    const { body, secret } = await payload.encrypt(content);
    assert.equal(body.length, (Math.floor(n / 128) + 1) * 128 + 16);
    assert.deepEqual(await payload.decrypt(body, secret), content);
    body[n] ^= 1;
    await assert.rejects(payload.decrypt(body, secret), hasCode('mac'));
  }
});

test('one envelope decrypts on two devices, and an empty reply has no content', async () => {
  const [alice, bob, carol] = [1n, 2n, 3n].map((account) => createDevice(account, [HYBRID], 0));
  const to = [bob, carol].map((user) => ({
    peer: peerOf(user),
    record: session.begin(session.NO_SESSIONS, alice.device, peerOf(user), bundleOf(user), 0),
  }));
  const { body, keys } = await envelope.encrypt(alice.device, to, text('hello'), 0);
  const read = (user, key, data = body) =>
    envelope.decrypt(user.device, user.prekeys, peerOf(alice), session.NO_SESSIONS, key, data, 0);
  for (const [i, user] of [bob, carol].entries()) {
    assert.deepEqual((await read(user, keys[i])).content, text('hello'));
  }
  await assert.rejects(read(bob, keys[0], randomBytes(144)), hasCode('mac'));
  const { record } = await read(bob, keys[0]);
  const reply = await envelope.encrypt(bob.device, [{ peer: peerOf(alice), record }], null, 0);
  const result = await envelope.decrypt(alice.device, alice.prekeys, peerOf(bob), keys[0].record,
    reply.keys[0], reply.body, 0);
  assert.equal(result.content, null);
  // A device from which a resent message is withheld gets an empty key with the others' body.
  const withheld = await envelope.decrypt(alice.device, alice.prekeys, peerOf(bob), keys[0].record,
    reply.keys[0], body, 0);
  assert.equal(withheld.content, null);
  const noSession = [{ peer: peerOf(bob), record: session.NO_SESSIONS }];
  await assert.rejects(envelope.encrypt(alice.device, noSession, text('x'), 0), hasCode('session'));
});

test('both parties compute the same safety number and verify the QR code', () => {
  const [a, b] = [1n, 2n].map((account) => ({ account, aik: randomBytes(32) }));
  const number = safety.safetyNumber(a, b);
  assert.match(number, /^\d{60}$/);
  assert.equal(safety.safetyNumber(b, a), number);
  assert.notEqual(safety.safetyNumber(a, { ...b, account: 3n }), number);
  assert.equal(safety.checkQr(a, b, safety.qrCode(b, a)), true);
  assert.equal(safety.checkQr(a, b, safety.qrCode(a, b)), false);
});

test('safety numbers match the golden vectors', () => {
  const { sides, digits, codeOfTheFirst } = golden('safety');
  const [a, b] = sides.map(
    ({ account, aik }) => ({ account: id(account), aik: fromHex(aik) }));
  assert.equal(safety.safetyNumber(a, b), digits);
  assert.equal(toHex(safety.qrCode(a, b)), codeOfTheFirst);
  assert.equal(safety.checkQr(b, a, fromHex(codeOfTheFirst)), true);
});
