// Tests pairwise sessions: handshakes, the Double Ratchet and session selection.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode } from '../cbor.js';
import { CLASSIC, DAY, HYBRID, deleteUsed } from '../prekey.js';
import * as session from '../session.js';
import { bundleOf, peerOf, createDevice, recordOf, text } from './devices.js';

const NOW = 20000 * DAY;

function createPair(suite = HYBRID) {
  const alice = createDevice(1n, [suite], NOW);
  const bob = createDevice(2n, [suite], NOW);
  return { alice, bob };
}

/** Encrypts a message, updates the sender's record, and returns the encrypted key. */
async function send(from, to, message, now = NOW) {
  const record = from.records.get(to);
  assert.notEqual(session.status(record, from.device, peerOf(to), now), 'none');
  const result = await session.encrypt(record, text(message));
  from.records.set(to, result.record);
  return result;
}

async function receive(to, from, key, now = NOW) {
  const result = await session.decrypt(recordOf(to, from), to.device, to.prekeys,
    peerOf(from), key.kind, key.bytes, now);
  to.records.set(from, result.record);
  to.prekeys = result.prekeys;
  return new TextDecoder().decode(result.plaintext);
}

function begin(from, to, bundle = bundleOf(to)) {
  from.records.set(to,
    session.begin(recordOf(from, to), from.device, peerOf(to), bundle, NOW));
}

const hasCode = (code) => (e) => {
  assert.equal(e.code, code, e.message);
  return true;
};

for (const suite of [CLASSIC, HYBRID]) {
  test(`suite ${suite}: the first messages decrypt in any order`, async () => {
    const { alice, bob } = createPair(suite);
    begin(alice, bob);
    const keys = [];
    for (const message of ['a', 'b', 'c']) keys.push(await send(alice, bob, message));
    assert.deepEqual(keys.map((key) => key.kind), [1, 1, 1]);
    assert.equal(await receive(bob, alice, keys[2]), 'c');
    assert.equal(await receive(bob, alice, keys[0]), 'a');
    assert.equal(await receive(alice, bob, await send(bob, alice, 'd')), 'd');
    const next = await send(alice, bob, 'e');
    assert.equal(next.kind, 2);
    assert.equal(await receive(bob, alice, next), 'e');
    assert.equal(await receive(bob, alice, keys[1]), 'b');
    await assert.rejects(receive(bob, alice, keys[1]), hasCode('duplicate'));
  });
}

test('simultaneous initiations converge on one session', async () => {
  const { alice, bob } = createPair();
  begin(alice, bob);
  begin(bob, alice);
  const [a, b] = [await send(alice, bob, 'a'), await send(bob, alice, 'b')];
  assert.equal(await receive(bob, alice, a), 'a');
  assert.equal(await receive(alice, bob, b), 'b');
  for (const message of ['c', 'd']) {
    assert.equal(await receive(bob, alice, await send(alice, bob, message)), message);
    assert.equal(await receive(alice, bob, await send(bob, alice, message)), message);
  }
  const active = (user, other) => user.records.get(other).sessions[0].ek;
  assert.deepEqual(active(alice, bob), active(bob, alice));
  assert.equal(alice.records.get(bob).sessions.length, 2);
});

test('session state survives CBOR serialization', async () => {
  const { alice, bob } = createPair();
  const roundTrip = (value) => decode(encode(value));
  begin(alice, bob);
  for (let i = 0; i < 6; i++) {
    const [from, to] = i % 2 ? [bob, alice] : [alice, bob];
    await send(from, to, 'lost');
    assert.equal(await receive(to, from, await send(from, to, `m${i}`)), `m${i}`);
    for (const [user, other] of [[from, to], [to, from]]) {
      user.records.set(other, roundTrip(user.records.get(other)));
      user.prekeys = roundTrip(user.prekeys);
    }
  }
});

test('a replayed key exchange does not create a session', async () => {
  const { alice, bob } = createPair();
  bob.server = bob.server.filter(({ kind }) => kind !== 3 && kind !== 4);
  begin(alice, bob);
  const [first, second] = [await send(alice, bob, 'a'), await send(alice, bob, 'b')];
  assert.equal(await receive(bob, alice, first), 'a');
  await assert.rejects(receive(bob, alice, first), hasCode('duplicate'));
  bob.records.delete(alice);
  await assert.rejects(receive(bob, alice, first), hasCode('replay'));
  await assert.rejects(receive(bob, alice, second), hasCode('replay'));
});

test('used one-time prekeys are deleted after catch-up', async () => {
  const { alice, bob } = createPair();
  begin(alice, bob);
  const key = await send(alice, bob, 'a');
  await receive(bob, alice, key);
  const before = bob.prekeys;
  bob.prekeys = deleteUsed(before);
  assert.equal(bob.prekeys.keys.length, before.keys.length - 2);
  bob.records.delete(alice);
  await assert.rejects(receive(bob, alice, key), hasCode('prekey'));
});

test('a server cannot change a bundle', () => {
  const { alice, bob } = createPair();
  const other = createDevice(3n, [HYBRID], NOW);
  const foreign = bundleOf(other);
  const assertRejected = (code, change) => {
    const bundle = bundleOf(bob);
    assert.throws(() => begin(alice, bob, { ...bundle, ...change(bundle) }), hasCode(code));
  };
  assertRejected('identity', () => ({ ik: foreign.ik }));
  assertRejected('identity', () => ({ device: foreign.device }));
  assertRejected('signature', () => ({ spk: foreign.spk }));
  assertRejected('signature', ({ spk }) => ({ spk: { ...spk, id: 9999 } }));
  assertRejected('signature', () => ({ kem: foreign.kem }));
  assertRejected('signature', ({ kem }) => ({ kem: { ...kem, kind: 5 } }));
  assertRejected('prekey', () => ({ kem: null }));
  assertRejected('suite', ({ spk }) => ({ spk: { ...spk, kind: 1 } }));
});

test('a substituted one-time prekey fails the first MAC check', async () => {
  const { alice, bob } = createPair();
  begin(alice, bob, { ...bundleOf(bob), opk: bundleOf(alice).opk });
  await assert.rejects(receive(bob, alice, await send(alice, bob, 'a')), hasCode('mac'));
});

test('a one-time prekey is required in suite 1 and optional in suite 2', async () => {
  const classic = createPair(CLASSIC);
  classic.bob.server = classic.bob.server.filter(({ kind }) => kind !== 3);
  assert.throws(() => begin(classic.alice, classic.bob), hasCode('prekey'));
  const { alice, bob } = createPair();
  bob.server = bob.server.filter(({ kind }) => kind !== 3);
  begin(alice, bob);
  assert.equal(await receive(bob, alice, await send(alice, bob, 'a')), 'a');
});

test('suite 1 is accepted only from a device that lacks suite 2', async () => {
  const bob = createDevice(2n, [HYBRID, CLASSIC], NOW);
  const old = createDevice(3n, [CLASSIC], NOW);
  begin(old, bob, bundleOf(bob, CLASSIC));
  assert.equal(await receive(bob, old, await send(old, bob, 'a')), 'a');

  const alice = createDevice(1n, [CLASSIC], NOW);
  begin(alice, bob, bundleOf(bob, CLASSIC));
  const key = await send(alice, bob, 'a');
  alice.device.suites = [HYBRID, CLASSIC]; // the signed list shows both suites
  await assert.rejects(receive(bob, alice, key), hasCode('suite'));
});

test('a forged message changes nothing', async () => {
  const { alice, bob } = createPair();
  begin(alice, bob);
  const key = await send(alice, bob, 'a');
  for (let offset = 0; offset < key.bytes.length; offset += 31) {
    const bytes = key.bytes.slice();
    bytes[offset] ^= 4;
    const before = encode([bob.prekeys, bob.records.get(alice) ?? null]);
    await assert.rejects(receive(bob, alice, { ...key, bytes }));
    assert.deepEqual(encode([bob.prekeys, bob.records.get(alice) ?? null]), before);
  }
  assert.equal(await receive(bob, alice, key), 'a');
});

test('a message may skip at most 1,000 messages in a chain', async () => {
  const { alice, bob } = createPair();
  begin(alice, bob);
  const keys = [];
  for (let i = 0; i <= 1001; i++) keys.push(await send(alice, bob, String(i)));
  await assert.rejects(receive(bob, alice, keys[1001]), hasCode('jump'));
  assert.equal(await receive(bob, alice, keys[1000]), '1000');
  assert.equal(await receive(bob, alice, keys[1001]), '1001');
  assert.equal(await receive(bob, alice, keys[0]), '0');
  assert.equal(await receive(bob, alice, keys[999]), '999');
});

test('delayed messages decrypt within the last five chains', async () => {
  const { alice, bob } = createPair();
  begin(alice, bob);
  const late = [];
  for (let i = 0; i < 6; i++) {
    late.push(await send(alice, bob, `late ${i}`));
    await receive(bob, alice, await send(alice, bob, 'a'));
    await receive(alice, bob, await send(bob, alice, 'b'));
  }
  assert.equal(await receive(bob, alice, late[1]), 'late 1');
  await assert.rejects(receive(bob, alice, late[0]));
});

test('a long chain requests exactly one heartbeat', async () => {
  const { alice, bob } = createPair();
  begin(alice, bob);
  const beats = [];
  for (let i = 0; i < 56; i++) {
    const key = await send(alice, bob, 'a');
    const result = await session.decrypt(recordOf(bob, alice), bob.device, bob.prekeys,
      peerOf(alice), key.kind, key.bytes, NOW);
    bob.records.set(alice, result.record);
    bob.prekeys = result.prekeys;
    if (result.heartbeat) beats.push(i);
  }
  assert.deepEqual(beats, [53]);
});

test('after 30 days an unconfirmed session expires and a confirmed one is stale', async () => {
  const { alice, bob } = createPair();
  const status = (now) => session.status(recordOf(alice, bob), alice.device, peerOf(bob), now);
  assert.equal(status(NOW), 'none');
  begin(alice, bob);
  assert.equal(status(NOW), 'ready');
  assert.equal(status(NOW + 31 * DAY), 'none');
  await receive(bob, alice, await send(alice, bob, 'a'));
  await receive(alice, bob, await send(bob, alice, 'b'));
  assert.equal(status(NOW + 30 * DAY), 'ready');
  assert.equal(status(NOW + 31 * DAY), 'stale');
});
