// The published talk of three devices (tests/golden/e2ee/session.json), played again: with
// the same dice every message must come out as the C suite wrote it, and every device must
// read, or refuse, what that one did.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeBundle } from '../bundle.js';
import { toHex } from '../bytes.js';
import * as letter from '../envelope.js';
import { NO_PREKEYS } from '../prekey.js';
import { signPair } from '../primitives.js';
import { begin } from '../session.js';
import { diceOf, fromHex, golden, id } from './golden.js';
import { peerOf, recordOf, text } from './devices.js';

const NOW = 1800000000000;
const REFUSED = { ERR_REPEATED: 'duplicate' };

const { devices, steps } = golden('session');
const people = {};
for (const { name, account, device, suites, ikSeed } of devices) {
  const ik = signPair(() => fromHex(ikSeed));
  people[name] = {
    device: { account: id(account), device, suites, ik }, prekeys: NO_PREKEYS,
    records: new Map(),
  };
}

const play = {
  begin(who, { with: name, bundle, secrets, random }) {
    const other = people[name];
    const there = new Set(other.prekeys.keys.map((key) => key.id));
    const fresh = secrets.filter((key) => !there.has(key.id))
      .map((key) => ({ ...key, secret: fromHex(key.secret) }));
    other.prekeys = { ...other.prekeys, keys: [...other.prekeys.keys, ...fresh] };
    who.records.set(other, begin(recordOf(who, other), who.device, peerOf(other),
      decodeBundle(fromHex(bundle)), NOW, diceOf(random)));
  },

  async write(who, { content, random, body, keys }) {
    const to = keys.map((key) => people[key.to]);
    const got = await letter.seal(who.device,
      to.map((other) => ({ peer: peerOf(other), record: recordOf(who, other) })),
      content === null ? null : text(content), NOW, diceOf(random));
    assert.equal(toHex(got.body), body);
    for (const [i, { kind, bytes }] of keys.entries()) {
      assert.equal(toHex(got.keys[i].bytes), bytes);
      assert.equal(got.keys[i].kind, kind);
      who.records.set(to[i], got.keys[i].record);
    }
  },

  async read(who, { from, kind, bytes, body, content, error }) {
    const other = people[from];
    const key = { kind, bytes: fromHex(bytes) };
    const reading = letter.open(who.device, who.prekeys, peerOf(other),
      recordOf(who, other), key, fromHex(body), NOW);
    if (error) {
      await assert.rejects(reading, { code: REFUSED[error] });
      return;
    }
    const got = await reading;
    assert.deepEqual(got.content, content === null ? null : text(content));
    who.prekeys = got.prekeys;
    who.records.set(other, got.record);
  },
};

test('golden: a talk with the C suite, from all ends', async () => {
  for (const [i, { step, by, ...rest }] of steps.entries()) {
    await assert.doesNotReject(async () => play[step](people[by], rest),
      `step ${i}: ${by} ${step} ${rest.content}`);
  }
});
