// Replays the golden conversation of three devices (tests/golden/e2ee/session.json). Given the
// same random bytes, every ciphertext, plaintext and error must match the C implementation.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { decodeBundle } from '../bundle.js';
import { toHex } from '../bytes.js';
import * as envelope from '../envelope.js';
import { NO_PREKEYS } from '../prekey.js';
import { signPair } from '../primitives.js';
import { begin } from '../session.js';
import { fixedRandom, fromHex, golden, id } from './golden.js';
import { peerOf, recordOf, text } from './devices.js';

const NOW = 1800000000000;
const ERROR_CODES = { ERR_REPEATED: 'duplicate' };

const { devices, steps } = golden('session');
const users = {};
for (const { name, account, device, suites, ikSeed } of devices) {
  const ik = signPair(() => fromHex(ikSeed));
  users[name] = {
    device: { account: id(account), device, suites, ik }, prekeys: NO_PREKEYS,
    records: new Map(),
  };
}

const stepHandlers = {
  begin(user, { with: name, bundle, secrets, random }) {
    const other = users[name];
    const knownIds = new Set(other.prekeys.keys.map((key) => key.id));
    const fresh = secrets.filter((key) => !knownIds.has(key.id))
      .map((key) => ({ ...key, secret: fromHex(key.secret) }));
    other.prekeys = { ...other.prekeys, keys: [...other.prekeys.keys, ...fresh] };
    user.records.set(other, begin(recordOf(user, other), user.device, peerOf(other),
      decodeBundle(fromHex(bundle)), NOW, fixedRandom(random)));
  },

  async write(user, { content, random, body, keys }) {
    const to = keys.map((key) => users[key.to]);
    const result = await envelope.encrypt(user.device,
      to.map((other) => ({ peer: peerOf(other), record: recordOf(user, other) })),
      content === null ? null : text(content), NOW, fixedRandom(random));
    assert.equal(toHex(result.body), body);
    for (const [i, { kind, bytes }] of keys.entries()) {
      assert.equal(toHex(result.keys[i].bytes), bytes);
      assert.equal(result.keys[i].kind, kind);
      user.records.set(to[i], result.keys[i].record);
    }
  },

  async read(user, { from, kind, bytes, body, content, error }) {
    const other = users[from];
    const key = { kind, bytes: fromHex(bytes) };
    const reading = envelope.decrypt(user.device, user.prekeys, peerOf(other),
      recordOf(user, other), key, fromHex(body), NOW);
    if (error) {
      await assert.rejects(reading, { code: ERROR_CODES[error] });
      return;
    }
    const result = await reading;
    assert.deepEqual(result.content, content === null ? null : text(content));
    user.prekeys = result.prekeys;
    user.records.set(other, result.record);
  },
};

test('the golden conversation replays identically on all devices', async () => {
  for (const [i, { step, by, ...rest }] of steps.entries()) {
    await assert.doesNotReject(async () => stepHandlers[step](users[by], rest),
      `step ${i}: ${by} ${step} ${rest.content}`);
  }
});
