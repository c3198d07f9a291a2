import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import { follows, PRIMARY, prove, readList, signList, succeed } from '../devlist.js';
import { randomBytes, signPair, ZEROS } from '../primitives.js';
import { fromHex, golden, id, pairOf } from './golden.js';

const ACCOUNT = 0x123456789abcdef0n;
const refused = (code) => (e) => e.code === code;

function listed(aik, device, { ik = signPair(), auth = signPair(), flags = PRIMARY } = {}) {
  return {
    device, ik: ik.publicKey, auth: auth.publicKey, suites: [2, 1], flags,
    proof: prove(ACCOUNT, aik.publicKey, auth.publicKey, ik),
  };
}

const first = (aik) => ({
  account: ACCOUNT, epoch: 1, previous: ZEROS, day: 20000, aik: aik.publicKey,
  devices: [listed(aik, 1)],
});
/** The next list, with a change. */
const after = ({ succession, ...list }, change) =>
  ({ ...list, epoch: list.epoch + 1, previous: list.hash, ...change });

test('a chain of lists', () => {
  const aik = signPair();
  const one = readList(signList(first(aik), aik));
  assert.equal(one.account, ACCOUNT);
  const add = after(one, { devices: [...one.devices, listed(aik, 2, { flags: 0 })] });
  const two = readList(signList(add, aik));
  const made = (list) => readList(signList(list, aik));
  assert.equal(follows(one, two), 'next');
  assert.equal(follows(two, one), 'older');
  assert.equal(follows(one, one), 'same');
  assert.equal(follows(two, made({ ...add, day: 1 })), 'forked');
  assert.equal(follows(one, made(after(two))), 'gap');
  assert.equal(follows(one, made(after(one, { previous: randomBytes(32) }))), 'forked');
  assert.equal(follows(one, made(after(one, { devices: [listed(aik, 1)] }))), 'reused');
});

test('a new key of the account', () => {
  const [old, aik] = [signPair(), signPair()];
  const one = readList(signList(first(old), old));
  const next = after(one, { aik: aik.publicKey, devices: [listed(aik, 2)] });
  assert.equal(follows(one, readList(signList(next, aik))), 'replaced');
  next.succession = succeed(next, old);
  assert.equal(follows(one, readList(signList(next, aik))), 'succeeded');
  next.succession = succeed(next, { ...signPair(), publicKey: old.publicKey });
  assert.equal(follows(one, readList(signList(next, aik))), 'foreign');
});

test('what is not a list', () => {
  const aik = signPair();
  const list = first(aik);
  const bytes = signList(list, aik);
  assert.throws(() => readList(signList(list, signPair())), refused('signature'));
  const [device] = list.devices;
  const bad = {
    malformed: [
      { epoch: 2 }, { account: 0n }, { account: 1n << 63n }, { devices: [] },
      { devices: [{ ...device, flags: 0 }] }, { devices: [device, device] },
      { devices: [{ ...device, suites: [] }] },
      { devices: [{ ...device, suites: [1, 1] }] },
      { aik: randomBytes(31) }, { devices: Array(7).fill(device) },
    ],
    signature: [
      // Somebody else's keys, without a proof made for this account.
      { devices: [{ ...device, auth: signPair().publicKey }] }, { account: 5n },
    ],
  };
  for (const [code, changes] of Object.entries(bad)) {
    for (const change of changes) {
      assert.throws(() => readList(signList({ ...list, ...change }, aik)), refused(code),
        JSON.stringify(Object.keys(change)));
    }
  }
  for (let at = 0; at < bytes.length; at += 11) {
    const changed = bytes.slice();
    changed[at] ^= 1;
    assert.throws(() => readList(changed), (e) => e.name === 'E2eeError', `byte ${at}`);
  }
});

test('golden: the C suite makes the same bytes, and judges alike', () => {
  const { lists, steps } = golden('devlist');
  const read = lists.map(({ bytes }) => readList(fromHex(bytes)));
  for (const [i, want] of lists.entries()) {
    const aik = pairOf(want.aik_seed);
    const list = {
      account: id(want.account), epoch: want.epoch, previous: fromHex(want.previous),
      day: want.day, aik: aik.publicKey,
      devices: want.devices.map(({ device, identity_seed, auth_seed, suites, flags }) => {
        const [ik, auth] = [pairOf(identity_seed), pairOf(auth_seed).publicKey];
        const proof = prove(id(want.account), aik.publicKey, auth, ik);
        return { device, ik: ik.publicKey, auth, suites, flags, proof };
      }),
    };
    if (want.succeeds) {
      const old = lists.find(({ hash }) => hash === want.previous);
      list.succession = succeed(list, pairOf(old.aik_seed));
    }
    assert.equal(toHex(signList(list, aik)), want.bytes, want.name);
    assert.equal(toHex(read[i].hash), want.hash);
    assert.equal(read[i].account, list.account);
    assert.deepEqual(read[i].devices, list.devices);
  }
  for (const { old, new: next, step } of steps) {
    assert.equal(follows(read[old], read[next]), step, `${next} after ${old}`);
  }
});
