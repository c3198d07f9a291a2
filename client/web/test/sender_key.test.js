import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import { decode, encode } from '../cbor.js';
import { DAY } from '../prekey.js';
import * as senderkey from '../sender_key.js';
import { diceOf, fromHex, golden, id } from './golden.js';
import { text } from './devices.js';

const FROM = { group: 1n << 63n, gepoch: 3, account: 5n, device: 2 };
const refused = (code) => (e) => e.code === code;

/** n messages of a new key, and what a member had before the first. */
async function written(n) {
  let key = senderkey.make(0);
  const keys = senderkey.add([], senderkey.offered(senderkey.offer(key, FROM.group)));
  const messages = [];
  for (let i = 0; i < n; i++) {
    const got = await senderkey.seal(key, FROM, text(`m${i}`));
    key = got.key;
    messages.push(got.message);
  }
  return { key, keys, messages };
}

test('a group message, in any order, once', async () => {
  let { keys, messages } = await written(4);
  for (const i of [2, 0, 3, 1]) {
    const got = await senderkey.open(decode(encode(keys)), FROM, messages[i]);
    assert.deepEqual(got.content, text(`m${i}`));
    keys = got.keys;
    await assert.rejects(senderkey.open(keys, FROM, messages[i]), refused('duplicate'));
  }
});

test('who joins later reads nothing older', async () => {
  const { key, messages } = await written(2);
  const keys = senderkey.add([], senderkey.offered(senderkey.offer(key, FROM.group)));
  await assert.rejects(senderkey.open(keys, FROM, messages[1]), refused('duplicate'));
  const { message } = await senderkey.seal(key, FROM, text('new'));
  assert.deepEqual((await senderkey.open(keys, FROM, message)).content, text('new'));
});

test('written by this device, for this group and epoch', async () => {
  const { keys, messages: [message] } = await written(1);
  for (const change of [{ group: 1n }, { gepoch: 4 }, { account: 6n }, { device: 3 }]) {
    await assert.rejects(senderkey.open(keys, { ...FROM, ...change }, message),
      refused('signature'));
  }
  for (let at = 0; at < message.length; at += 9) {
    const changed = message.slice();
    changed[at] ^= 1;
    await assert.rejects(senderkey.open(keys, FROM, changed), { name: 'E2eeError' });
  }
  await assert.rejects(senderkey.open([], FROM, message), refused('session'));
});

test('a key is replaced after 7 days, 1,000 messages, or when somebody left', () => {
  const key = senderkey.make(0);
  assert.equal(senderkey.due(key, 7 * DAY - 1), false);
  assert.equal(senderkey.due(key, 7 * DAY), true);
  assert.equal(senderkey.due({ ...key, iteration: 1000 }, 0), true);
  assert.equal(senderkey.due(senderkey.retire(key), 0), true);
});

test('golden: the C suite writes the same messages', async () => {
  const want = golden('senderkey');
  const { group, gepoch, account, device } = want.from;
  const from = { group: id(group), gepoch, account: id(account), device };
  let key = senderkey.make(0, diceOf(want.random));
  assert.equal(key.id, want.id);
  assert.equal(toHex(senderkey.offer(key, from.group)), want.offer);
  let keys = senderkey.add([], senderkey.offered(fromHex(want.offer)));
  for (const { content, message } of want.messages) {
    const sealed = await senderkey.seal(key, from, fromHex(content));
    key = sealed.key;
    assert.equal(toHex(sealed.message), message);
    const opened = await senderkey.open(keys, from, fromHex(message));
    keys = opened.keys;
    assert.equal(toHex(opened.content), content);
  }
});
