// Tests the encoding of message content and the encryption of attachments.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as attachment from '../attachment.js';
import { toHex } from '../bytes.js';
import { decode, encode } from '../cbor.js';
import { classOf, decodeContent, encodeContent, matchesEnvelope } from '../content.js';
import { randomBytes } from '../primitives.js';
import { fixedRandom, fromHex, golden, id } from './golden.js';

const file = (length) => Uint8Array.from({ length }, (_, i) => (i * 7) % 251);
const mid = randomBytes(16);
const sample = { kind: 'TEXT', conversation: 5n, mid, sent: 1, text: 'hello' };

test('content of every kind matches the golden vectors', () => {
  const pointer = (fields) => ({ ...fields, object: fromHex(fields.object),
    key: fromHex(fields.key), digest: fromHex(fields.digest),
    ...fields.thumbnail && { thumbnail: fromHex(fields.thumbnail) } });
  const converters = {
    conversation: id, mid: fromHex, data: fromHex,
    reference: ([sender, m]) => ({ sender: id(sender), mid: fromHex(m) }),
    messages: (v) => v.map(fromHex), attachments: (v) => v.map(pointer),
    head: fromHex, profile: ([version, key]) => ({ version, key: fromHex(key) }), group: id,
    version: BigInt, hash: fromHex, tableKey: fromHex, recipient: fromHex,
  };
  const all = golden('content');
  assert.equal(all.length, 19);
  for (const { cbor, ...expected } of all) {
    const content = Object.fromEntries(Object.entries(expected)
      .map(([name, value]) => [name, converters[name]?.(value) ?? value]));
    assert.deepEqual(decodeContent(fromHex(cbor)), content, expected.kind);
    assert.equal(toHex(encodeContent(content)), cbor, expected.kind);
  }
});

test('profiles and queries survive a round trip', () => {
  const { text, ...base } = sample;
  const group = 2n ** 63n + 7n;
  for (const content of [
    { ...sample, profile: { version: 1765000000, key: new Uint8Array(16) } },
    { ...base, kind: 'GROUP_QUERY', group, version: 3n },
    { ...base, kind: 'GROUP_ANSWER', group, text,
      data: new Uint8Array(32), picture: new Uint8Array(12288) },
    { ...base, kind: 'TIMER_QUERY', timer: 0 },
  ]) {
    assert.deepEqual(decodeContent(encodeContent(content)), content, content.kind);
  }
});

test('content that violates the rules of its kind is rejected', () => {
  assert.equal(classOf(sample), 1);
  assert.equal(matchesEnvelope(decodeContent(encodeContent(sample)), 5n, mid), true);
  assert.equal(matchesEnvelope(sample, 6n, mid), false);
  const bad = [
    { text: '' }, { text: undefined }, { text: 'x'.repeat(32769) }, { mid: undefined },
    { reason: 1 }, { kind: 'EDIT' }, { kind: 'TIMER' }, { forwarded: 0 }, { flags: 2 },
    { ranges: [] },
  ];
  for (const change of bad) {
    assert.throws(() => encodeContent({ ...sample, ...change }), { code: 'malformed' });
  }
  const newer = encode({ ...decode(encodeContent(sample)), 1: 99 });
  assert.throws(() => decodeContent(newer), { code: 'version' });
});

test('encrypted attachments match the golden vectors', () => {
  for (const { random, pointer: expected, ...sizes } of golden('attachment')) {
    const { padded, sealedLength, sealed } = sizes;
    const content = file(expected.length);
    const { type } = expected;
    const { object, pointer } = attachment.encrypt(content, { type }, fixedRandom(random));
    assert.equal(attachment.paddedLength(expected.length), padded);
    assert.equal(object.length, sealedLength);
    assert.equal(toHex(pointer.object), expected.object);
    assert.equal(toHex(pointer.digest), expected.digest);
    if (sealed) assert.equal(toHex(object), sealed);
    assert.deepEqual(attachment.decrypt(pointer, object), content);
  }
});

test('a chunk decrypts alone, and reordering or truncation is detected', () => {
  const content = file(140000);
  const { object, pointer } = attachment.encrypt(content, { type: 'image/png' });
  const chunkAt = (i) => {
    const { from, to } = attachment.chunkRange(pointer.length, i);
    return object.slice(from, to);
  };
  assert.deepEqual(attachment.decryptChunk(pointer, 1, chunkAt(1)), content.slice(65536, 131072));
  assert.throws(() => attachment.decryptChunk(pointer, 0, chunkAt(1)), { code: 'mac' });
  const shorter = { ...pointer, length: 131072 };
  assert.throws(() => attachment.decryptChunk(shorter, 1, chunkAt(1)), { code: 'mac' });
  assert.throws(() => attachment.decrypt(pointer, object.slice(0, -1)), { code: 'mac' });
});
