import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decode, encode } from '../cbor.js';
import { CLASSIC, DAY, HYBRID, settle } from '../prekey.js';
import * as session from '../session.js';
import { bundleOf, peerOf, person, recordOf, text } from './devices.js';

const NOW = 20000 * DAY;

function two(suite = HYBRID) {
  const alice = person(1n, [suite], NOW);
  const bob = person(2n, [suite], NOW);
  return { alice, bob };
}

/** `from` says `what` to `to`; gives the key that travels. */
async function say(from, to, what, now = NOW) {
  const record = from.records.get(to);
  assert.notEqual(session.need(record, from.device, peerOf(to), now), 'none');
  const got = await session.encrypt(record, text(what));
  from.records.set(to, got.record);
  return got;
}

async function hear(to, from, key, now = NOW) {
  const got = await session.decrypt(recordOf(to, from), to.device, to.prekeys,
    peerOf(from), key.kind, key.bytes, now);
  to.records.set(from, got.record);
  to.prekeys = got.prekeys;
  return new TextDecoder().decode(got.plaintext);
}

function begin(from, to, bundle = bundleOf(to)) {
  from.records.set(to,
    session.begin(recordOf(from, to), from.device, peerOf(to), bundle, NOW));
}

const refused = (code) => (e) => {
  assert.equal(e.code, code, e.message);
  return true;
};

for (const suite of [CLASSIC, HYBRID]) {
  test(`suite ${suite}: a talk, its first messages in any order`, async () => {
    const { alice, bob } = two(suite);
    begin(alice, bob);
    const keys = [];
    for (const what of ['a', 'b', 'c']) keys.push(await say(alice, bob, what));
    assert.deepEqual(keys.map((key) => key.kind), [1, 1, 1]);
    assert.equal(await hear(bob, alice, keys[2]), 'c');
    assert.equal(await hear(bob, alice, keys[0]), 'a');
    assert.equal(await hear(alice, bob, await say(bob, alice, 'd')), 'd');
    const next = await say(alice, bob, 'e');
    assert.equal(next.kind, 2);
    assert.equal(await hear(bob, alice, next), 'e');
    assert.equal(await hear(bob, alice, keys[1]), 'b');
    await assert.rejects(hear(bob, alice, keys[1]), refused('duplicate'));
  });
}

test('both begin at once: they meet in one session', async () => {
  const { alice, bob } = two();
  begin(alice, bob);
  begin(bob, alice);
  const [a, b] = [await say(alice, bob, 'a'), await say(bob, alice, 'b')];
  assert.equal(await hear(bob, alice, a), 'a');
  assert.equal(await hear(alice, bob, b), 'b');
  for (const what of ['c', 'd']) {
    assert.equal(await hear(bob, alice, await say(alice, bob, what)), what);
    assert.equal(await hear(alice, bob, await say(bob, alice, what)), what);
  }
  const active = (who, other) => who.records.get(other).sessions[0].ek;
  assert.deepEqual(active(alice, bob), active(bob, alice));
  assert.equal(alice.records.get(bob).sessions.length, 2);
});

test('all state survives as bytes', async () => {
  const { alice, bob } = two();
  const stored = (value) => decode(encode(value));
  begin(alice, bob);
  for (let i = 0; i < 6; i++) {
    const [from, to] = i % 2 ? [bob, alice] : [alice, bob];
    await say(from, to, 'lost');
    assert.equal(await hear(to, from, await say(from, to, `m${i}`)), `m${i}`);
    for (const [who, other] of [[from, to], [to, from]]) {
      who.records.set(other, stored(who.records.get(other)));
      who.prekeys = stored(who.prekeys);
    }
  }
});

test('a key exchange opens one session, and none when it is played again', async () => {
  const { alice, bob } = two();
  bob.server = bob.server.filter(({ kind }) => kind !== 3 && kind !== 4);
  begin(alice, bob);
  const [first, second] = [await say(alice, bob, 'a'), await say(alice, bob, 'b')];
  assert.equal(await hear(bob, alice, first), 'a');
  await assert.rejects(hear(bob, alice, first), refused('duplicate'));
  bob.records.delete(alice);
  await assert.rejects(hear(bob, alice, first), refused('replay'));
  await assert.rejects(hear(bob, alice, second), refused('replay'));
});

test('one-time keys are gone after catch-up, the last resort stays', async () => {
  const { alice, bob } = two();
  begin(alice, bob);
  const key = await say(alice, bob, 'a');
  await hear(bob, alice, key);
  const before = bob.prekeys;
  bob.prekeys = settle(before);
  assert.equal(bob.prekeys.keys.length, before.keys.length - 2);
  bob.records.delete(alice);
  await assert.rejects(hear(bob, alice, key), refused('prekey'));
});

test('a server cannot change a bundle', () => {
  const { alice, bob } = two();
  const other = person(3n, [HYBRID], NOW);
  const theirs = bundleOf(other);
  const refusedWith = (code, change) => {
    const bundle = bundleOf(bob);
    assert.throws(() => begin(alice, bob, { ...bundle, ...change(bundle) }), refused(code));
  };
  refusedWith('identity', () => ({ ik: theirs.ik }));
  refusedWith('identity', () => ({ device: theirs.device }));
  refusedWith('signature', () => ({ spk: theirs.spk }));
  refusedWith('signature', ({ spk }) => ({ spk: { ...spk, id: 9999 } }));
  refusedWith('signature', () => ({ kem: theirs.kem }));
  refusedWith('signature', ({ kem }) => ({ kem: { ...kem, kind: 5 } }));
  refusedWith('prekey', () => ({ kem: null }));
  refusedWith('suite', ({ spk }) => ({ spk: { ...spk, kind: 1 } }));
});

test('a one-time prekey is not signed; a foreign one leads to no session', async () => {
  const { alice, bob } = two();
  begin(alice, bob, { ...bundleOf(bob), opk: bundleOf(alice).opk });
  await assert.rejects(hear(bob, alice, await say(alice, bob, 'a')), refused('mac'));
});

test('no one-time prekey: suite 1 refuses, suite 2 goes on', async () => {
  const classic = two(CLASSIC);
  classic.bob.server = classic.bob.server.filter(({ kind }) => kind !== 3);
  assert.throws(() => begin(classic.alice, classic.bob), refused('prekey'));
  const { alice, bob } = two();
  bob.server = bob.server.filter(({ kind }) => kind !== 3);
  begin(alice, bob);
  assert.equal(await hear(bob, alice, await say(alice, bob, 'a')), 'a');
});

test('who speaks suite 2 takes suite 1 only from who has no other', async () => {
  const bob = person(2n, [HYBRID, CLASSIC], NOW);
  const old = person(3n, [CLASSIC], NOW);
  begin(old, bob, bundleOf(bob, CLASSIC));
  assert.equal(await hear(bob, old, await say(old, bob, 'a')), 'a');

  const alice = person(1n, [CLASSIC], NOW);
  begin(alice, bob, bundleOf(bob, CLASSIC));
  const key = await say(alice, bob, 'a');
  alice.device.suites = [HYBRID, CLASSIC]; // as its signed list says
  await assert.rejects(hear(bob, alice, key), refused('suite'));
});

test('a forged message changes nothing', async () => {
  const { alice, bob } = two();
  begin(alice, bob);
  const key = await say(alice, bob, 'a');
  for (let at = 0; at < key.bytes.length; at += 31) {
    const bytes = key.bytes.slice();
    bytes[at] ^= 4;
    const before = encode([bob.prekeys, bob.records.get(alice) ?? null]);
    await assert.rejects(hear(bob, alice, { ...key, bytes }));
    assert.deepEqual(encode([bob.prekeys, bob.records.get(alice) ?? null]), before);
  }
  assert.equal(await hear(bob, alice, key), 'a');
});

test('1,000 messages may be missing in a chain, and no more', async () => {
  const { alice, bob } = two();
  begin(alice, bob);
  const keys = [];
  for (let i = 0; i <= 1001; i++) keys.push(await say(alice, bob, String(i)));
  await assert.rejects(hear(bob, alice, keys[1001]), refused('jump'));
  assert.equal(await hear(bob, alice, keys[1000]), '1000');
  assert.equal(await hear(bob, alice, keys[1001]), '1001');
  assert.equal(await hear(bob, alice, keys[0]), '0');
  assert.equal(await hear(bob, alice, keys[999]), '999');
});

test('late messages are read within five chains', async () => {
  const { alice, bob } = two();
  begin(alice, bob);
  const late = [];
  for (let i = 0; i < 6; i++) {
    late.push(await say(alice, bob, `late ${i}`));
    await hear(bob, alice, await say(alice, bob, 'a'));
    await hear(alice, bob, await say(bob, alice, 'b'));
  }
  assert.equal(await hear(bob, alice, late[1]), 'late 1');
  await assert.rejects(hear(bob, alice, late[0]));
});

test('a long chain is answered once', async () => {
  const { alice, bob } = two();
  begin(alice, bob);
  const beats = [];
  for (let i = 0; i < 56; i++) {
    const key = await say(alice, bob, 'a');
    const got = await session.decrypt(recordOf(bob, alice), bob.device, bob.prekeys,
      peerOf(alice), key.kind, key.bytes, NOW);
    bob.records.set(alice, got.record);
    bob.prekeys = got.prekeys;
    if (got.heartbeat) beats.push(i);
  }
  assert.deepEqual(beats, [53]);
});

test('a session without an answer ends after 30 days; a used one is renewed', async () => {
  const { alice, bob } = two();
  const need = (now) => session.need(recordOf(alice, bob), alice.device, peerOf(bob), now);
  assert.equal(need(NOW), 'none');
  begin(alice, bob);
  assert.equal(need(NOW), 'ready');
  assert.equal(need(NOW + 31 * DAY), 'none');
  await hear(bob, alice, await say(alice, bob, 'a'));
  await hear(alice, bob, await say(bob, alice, 'b'));
  assert.equal(need(NOW + 30 * DAY), 'ready');
  assert.equal(need(NOW + 31 * DAY), 'stale');
});
