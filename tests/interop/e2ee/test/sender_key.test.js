// Tests group encryption with sender keys.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { concat, toHex } from '../bytes.js';
import { decode, decodeFirst, encode } from '../cbor.js';
import { DAY } from '../prekey.js';
import * as senderKey from '../sender_key.js';
import { fixedRandom, fromHex, golden, id } from './golden.js';
import { text } from './devices.js';

const FROM = { group: 1n << 63n, gepoch: 3, account: 5n, device: 2, stateHash: new Uint8Array(16) };
const hasCode = (code) => (e) => e.code === code;

/** Encrypts n messages with a new key. `keys` is a recipient's state before the first one. */
async function encryptMessages(n) {
  let key = senderKey.generate(0);
  const keys = senderKey.add([],
    senderKey.decodeDistribution(senderKey.encodeDistribution(key, FROM.group)));
  const messages = [];
  for (let i = 0; i < n; i++) {
    const result = await senderKey.encrypt(key, FROM, text(`m${i}`));
    key = result.key;
    messages.push(result.message);
  }
  return { key, keys, messages };
}

test('group messages decrypt in any order, but only once', async () => {
  let { keys, messages } = await encryptMessages(4);
  for (const i of [2, 0, 3, 1]) {
    const result = await senderKey.decrypt(decode(encode(keys)), FROM, messages[i]);
    assert.deepEqual(result.content, text(`m${i}`));
    keys = result.keys;
    await assert.rejects(senderKey.decrypt(keys, FROM, messages[i]), hasCode('duplicate'));
  }
});

test('a new member cannot decrypt earlier messages', async () => {
  const { key, messages } = await encryptMessages(2);
  const keys = senderKey.add([],
    senderKey.decodeDistribution(senderKey.encodeDistribution(key, FROM.group)));
  await assert.rejects(senderKey.decrypt(keys, FROM, messages[1]), hasCode('duplicate'));
  const { message } = await senderKey.encrypt(key, FROM, text('new'));
  assert.deepEqual((await senderKey.decrypt(keys, FROM, message)).content, text('new'));
});

test('a message is bound to its device, group, epoch and history', async () => {
  const { keys, messages: [message] } = await encryptMessages(1);
  for (const change of [{ group: 1n }, { gepoch: 4 }, { account: 6n }, { device: 3 },
    { stateHash: new Uint8Array(16).fill(1) }]) {
    await assert.rejects(senderKey.decrypt(keys, { ...FROM, ...change }, message),
      hasCode('signature'));
  }
  for (let offset = 0; offset < message.length; offset += 9) {
    const changed = message.slice();
    changed[offset] ^= 1;
    await assert.rejects(senderKey.decrypt(keys, FROM, changed), { name: 'E2eeError' });
  }
  await assert.rejects(senderKey.decrypt([], FROM, message), hasCode('session'));
});

test('unknown fields of a sender key and of a header are skipped', async () => {
  const { key, keys, messages: [message] } = await encryptMessages(1);
  const bytes = senderKey.encodeDistribution(key, FROM.group);
  assert.deepEqual(senderKey.decodeDistribution(encode({ ...decode(bytes), 9: 1 })),
    senderKey.decodeDistribution(bytes));
  // The header is accepted, so that only the signature over it fails.
  const { value, length } = decodeFirst(message);
  const extended = concat(encode({ ...value, 9: 1 }), message.subarray(length));
  await assert.rejects(senderKey.decrypt(keys, FROM, extended), hasCode('signature'));
});

test('a pointer admits only the message with its signature', async () => {
  const { messages } = await encryptMessages(2);
  assert.deepEqual(messages.map((m) => senderKey.matchesPointer(m, messages[0].slice(-64))),
    [true, false]);
  assert.equal(senderKey.matchesPointer(messages[0], new Uint8Array(0)), false);
});

test('a key needs rotation after 7 days, after 1,000 messages, or when retired', () => {
  const key = senderKey.generate(0);
  assert.equal(senderKey.needsRotation(key, 7 * DAY - 1), false);
  assert.equal(senderKey.needsRotation(key, 7 * DAY), true);
  assert.equal(senderKey.needsRotation({ ...key, iteration: 1000 }, 0), true);
  assert.equal(senderKey.needsRotation(senderKey.retire(key), 0), true);
});

test('group messages match the golden vectors', async () => {
  const vector = golden('senderkey');
  const { group, gepoch, account, device, stateHash } = vector.from;
  const from = { group: id(group), gepoch, account: id(account), device,
    stateHash: fromHex(stateHash) };
  let key = senderKey.generate(0, fixedRandom(vector.random));
  assert.equal(key.id, vector.id);
  assert.equal(toHex(senderKey.encodeDistribution(key, from.group)), vector.offer);
  let keys = senderKey.add([], senderKey.decodeDistribution(fromHex(vector.offer)));
  for (const { content, message } of vector.messages) {
    const encrypted = await senderKey.encrypt(key, from, fromHex(content));
    key = encrypted.key;
    assert.equal(toHex(encrypted.message), message);
    const decrypted = await senderKey.decrypt(keys, from, fromHex(message));
    keys = decrypted.keys;
    assert.equal(toHex(decrypted.content), content);
  }
});
