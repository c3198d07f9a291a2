// Tests the signing, validation and comparison of device lists.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import { compareLists, PRIMARY, prove, readList, signList, signSuccession, unwrapStateKey,
  wrappingKeyOf, wrapStateKey } from '../devlist.js';
import { randomBytes, signPair, ZEROS } from '../primitives.js';
import { fixedRandom, fromHex, golden, id, pairOf } from './golden.js';

const ACCOUNT = 0x123456789abcdef0n;
const hasCode = (code) => (e) => e.code === code;

function deviceEntry(aik, device, { ik = signPair(), auth = signPair(), flags = PRIMARY } = {}) {
  return {
    device, ik: ik.publicKey, auth: auth.publicKey, suites: [2, 1], flags,
    proof: prove(ACCOUNT, aik.publicKey, auth.publicKey, ik),
  };
}

const firstList = (aik) => ({
  account: ACCOUNT, epoch: 1, previous: ZEROS, day: 20000, aik: aik.publicKey,
  devices: [deviceEntry(aik, 1)],
});
/** Returns the successor of a list, with the given fields changed. */
const nextList = ({ succession, ...list }, change) =>
  ({ ...list, epoch: list.epoch + 1, previous: list.hash, ...change });

test('successive, stale and forked lists are classified correctly', () => {
  const aik = signPair();
  const one = readList(signList(firstList(aik), aik));
  assert.equal(one.account, ACCOUNT);
  const add = nextList(one, { devices: [...one.devices, deviceEntry(aik, 2, { flags: 0 })] });
  const two = readList(signList(add, aik));
  const signed = (list) => readList(signList(list, aik));
  assert.equal(compareLists(one, two), 'next');
  assert.equal(compareLists(two, one), 'older');
  assert.equal(compareLists(one, one), 'same');
  assert.equal(compareLists(two, signed({ ...add, day: 1 })), 'forked');
  assert.equal(compareLists(one, signed(nextList(two))), 'gap');
  assert.equal(compareLists(one, signed(nextList(one, { previous: randomBytes(32) }))), 'forked');
  assert.equal(compareLists(one, signed(nextList(one, { devices: [deviceEntry(aik, 1)] }))),
    'reused');
});

test('a new account key is a succession only if the old key signed it', () => {
  const [old, aik] = [signPair(), signPair()];
  const one = readList(signList(firstList(old), old));
  const next = nextList(one, { aik: aik.publicKey, devices: [deviceEntry(aik, 2)] });
  assert.equal(compareLists(one, readList(signList(next, aik))), 'replaced');
  next.succession = signSuccession(next, old);
  assert.equal(compareLists(one, readList(signList(next, aik))), 'succeeded');
  next.succession = signSuccession(next, { ...signPair(), publicKey: old.publicKey });
  assert.equal(compareLists(one, readList(signList(next, aik))), 'foreign');
});

test('malformed and incorrectly signed lists are rejected', () => {
  const aik = signPair();
  const list = firstList(aik);
  const bytes = signList(list, aik);
  assert.throws(() => readList(signList(list, signPair())), hasCode('signature'));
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
      // The proof of possession does not cover this auth key or this account.
      { devices: [{ ...device, auth: signPair().publicKey }] }, { account: 5n },
    ],
  };
  for (const [code, changes] of Object.entries(bad)) {
    for (const change of changes) {
      assert.throws(() => readList(signList({ ...list, ...change }, aik)), hasCode(code),
        JSON.stringify(Object.keys(change)));
    }
  }
  for (let offset = 0; offset < bytes.length; offset += 11) {
    const changed = bytes.slice();
    changed[offset] ^= 1;
    assert.throws(() => readList(changed), (e) => e.name === 'E2eeError', `byte ${offset}`);
  }
});

test('encodings and comparisons match the golden vectors', () => {
  const { lists, steps } = golden('devlist');
  const read = lists.map(({ bytes }) => readList(fromHex(bytes)));
  for (const [i, vector] of lists.entries()) {
    const aik = pairOf(vector.aik_seed);
    const list = {
      account: id(vector.account), epoch: vector.epoch, previous: fromHex(vector.previous),
      day: vector.day, aik: aik.publicKey,
      devices: vector.devices.map(({ device, identity_seed, auth_seed, suites, flags }) => {
        const [ik, auth] = [pairOf(identity_seed), pairOf(auth_seed).publicKey];
        const proof = prove(id(vector.account), aik.publicKey, auth, ik);
        return { device, ik: ik.publicKey, auth, suites, flags, proof };
      }),
    };
    if (vector.succeeds) {
      const old = lists.find(({ hash }) => hash === vector.previous);
      list.succession = signSuccession(list, pairOf(old.aik_seed));
    }
    assert.equal(toHex(signList(list, aik)), vector.bytes, vector.name);
    assert.equal(toHex(read[i].hash), vector.hash);
    assert.equal(read[i].account, list.account);
    assert.deepEqual(read[i].devices, list.devices);
  }
  for (const { old, new: next, step } of steps) {
    assert.equal(compareLists(read[old], read[next]), step, `${next} after ${old}`);
  }
});

test('each device decrypts the golden state key, and only from its own entry', () => {
  const vector = golden('statekey');
  const aik = signPair(fixedRandom(vector.aikSeed));
  const { devices } = readList(fromHex(vector.list));
  assert.equal(devices.length, 2);
  for (const [i, { ik, stateKey }] of devices.entries()) {
    const key = wrappingKeyOf(aik, ik);
    assert.equal(toHex(unwrapStateKey(key, stateKey)), vector.stateKey);
    assert.deepEqual(wrapStateKey(key, fromHex(vector.stateKey), fixedRandom(toHex(stateKey))),
      stateKey);
    assert.throws(() => unwrapStateKey(key, devices[1 - i].stateKey), hasCode('mac'));
  }
});
