import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fromHex, toHex } from '../bytes.js';
import { decode, encode } from '../cbor.js';
import * as letter from '../envelope.js';
import * as payload from '../payload.js';
import { HYBRID } from '../prekey.js';
import { randomBytes } from '../primitives.js';
import * as safety from '../safety.js';
import * as session from '../session.js';
import { golden, id } from './golden.js';
import { bundleOf, peerOf, person, text } from './devices.js';

const refused = (code) => (e) => e.code === code;

test('CBOR has one spelling', () => {
  const both = [
    [0, '00'], [23, '17'], [24, '1818'], [-1, '20'], [2 ** 53 - 1, '1b001fffffffffffff'],
    [2n ** 64n - 1n, '1bffffffffffffffff'], ['ü', '62c3bc'], [fromHex('0102'), '420102'],
    [[1, [true, false, null]], '820183f5f4f6'],
    [{ 1: 'a', 24: 2, b: 3 }, 'a3016161181802616203'],
  ];
  for (const [value, hex] of both) {
    assert.equal(toHex(encode(value)), hex);
    assert.deepEqual(decode(fromHex(hex)), value);
  }
  const bad = [
    '1817', '190001', '1a0000ffff', '5f', '61ff', 'a2010101', 'a202010101', 'f97e00',
    'a201010102', 'c001', '8201', '0000', '', '9a0fffffff', 'a12000', 'a1613101',
    'a18001', 'a1f601', 'a240010101', 'a201014001',
  ];
  for (const hex of bad) {
    assert.throws(() => decode(fromHex(hex)), refused('malformed'), hex);
  }
});

test('payloads of all lengths around the padding', async () => {
  for (const n of [0, 1, 126, 127, 128, 129, 255, 256]) {
    const content = randomBytes(n);
    const { body, secret } = await payload.seal(content);
    assert.equal(body.length, (Math.floor(n / 128) + 1) * 128 + 16);
    assert.deepEqual(await payload.open(body, secret), content);
    body[n] ^= 1;
    await assert.rejects(payload.open(body, secret), refused('mac'));
  }
});

test('one letter for two devices; an empty one turns the ratchet', async () => {
  const [alice, bob, carol] = [1n, 2n, 3n].map((account) => person(account, [HYBRID], 0));
  const to = [bob, carol].map((who) => ({
    peer: peerOf(who),
    record: session.begin(session.NO_SESSIONS, alice.device, peerOf(who), bundleOf(who), 0),
  }));
  const { body, keys } = await letter.seal(alice.device, to, text('hello'), 0);
  const read = (who, key, of = body) =>
    letter.open(who.device, who.prekeys, peerOf(alice), session.NO_SESSIONS, key, of, 0);
  for (const [i, who] of [bob, carol].entries()) {
    assert.deepEqual((await read(who, keys[i])).content, text('hello'));
  }
  await assert.rejects(read(bob, keys[0], randomBytes(144)), refused('mac'));
  const { record } = await read(bob, keys[0]);
  const back = await letter.seal(bob.device, [{ peer: peerOf(alice), record }], null, 0);
  const got = await letter.open(alice.device, alice.prekeys, peerOf(bob), keys[0].record,
    back.keys[0], back.body, 0);
  assert.equal(got.content, null);
  const nobody = [{ peer: peerOf(bob), record: session.NO_SESSIONS }];
  await assert.rejects(letter.seal(alice.device, nobody, text('x'), 0), refused('session'));
});

test('both see one safety number, and each the other in the code', () => {
  const [a, b] = [1n, 2n].map((account) => ({ account, aik: randomBytes(32) }));
  const number = safety.safetyNumber(a, b);
  assert.match(number, /^\d{60}$/);
  assert.equal(safety.safetyNumber(b, a), number);
  assert.notEqual(safety.safetyNumber(a, { ...b, account: 3n }), number);
  assert.equal(safety.checkQr(a, b, safety.qrCode(b, a)), true);
  assert.equal(safety.checkQr(a, b, safety.qrCode(a, b)), false);
});

test('golden: safety numbers as the C suite shows them', () => {
  const { sides, digits, codeOfTheFirst } = golden('safety');
  const [a, b] = sides.map(
    ({ account, aik }) => ({ account: id(account), aik: fromHex(aik) }));
  assert.equal(safety.safetyNumber(a, b), digits);
  assert.equal(toHex(safety.qrCode(a, b)), codeOfTheFirst);
  assert.equal(safety.checkQr(b, a, fromHex(codeOfTheFirst)), true);
});
