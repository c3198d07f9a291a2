// What messages say, and the files beside them.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as attachment from '../attachment.js';
import { toHex } from '../bytes.js';
import { decode, encode } from '../cbor.js';
import { classOf, decodeContent, encodeContent, fits } from '../content.js';
import { randomBytes } from '../primitives.js';
import { diceOf, fromHex, golden, id } from './golden.js';

const file = (length) => Uint8Array.from({ length }, (_, i) => (i * 7) % 251);
const mid = randomBytes(16);
const said = { kind: 'TEXT', conversation: 5n, mid, sent: 1, text: 'hello' };

test('golden: contents of every kind', () => {
  const pointer = (about) => ({ ...about, object: fromHex(about.object),
    key: fromHex(about.key), digest: fromHex(about.digest),
    ...about.thumbnail && { thumbnail: fromHex(about.thumbnail) } });
  const forms = {
    conversation: id, mid: fromHex, mentions: (v) => v.map(id), data: fromHex,
    resend: fromHex,
    reference: ([sender, m]) => ({ sender: id(sender), mid: fromHex(m) }),
    messages: (v) => v.map(fromHex), attachments: (v) => v.map(pointer),
    head: ([size, root]) => ({ size, root: fromHex(root) }),
  };
  const all = golden('content');
  assert.equal(all.length, 16);
  for (const { cbor, ...want } of all) {
    const content = Object.fromEntries(Object.entries(want)
      .map(([name, value]) => [name, forms[name]?.(value) ?? value]));
    assert.deepEqual(decodeContent(fromHex(cbor)), content, want.kind);
    assert.equal(toHex(encodeContent(content)), cbor, want.kind);
  }
});

test('contents that break the rules of their kind', () => {
  assert.equal(classOf(said), 1);
  assert.equal(fits(decodeContent(encodeContent(said)), 5n, mid), true);
  assert.equal(fits(said, 6n, mid), false);
  const bad = [
    { text: '' }, { text: undefined }, { text: 'x'.repeat(32769) }, { mid: undefined },
    { reason: 1 }, { kind: 'EDIT' }, { kind: 'TIMER' }, { forwarded: 0 }, { flags: 2 },
    { mentions: [] },
  ];
  for (const change of bad) {
    assert.throws(() => encodeContent({ ...said, ...change }), { code: 'malformed' });
  }
  const newer = encode({ ...decode(encodeContent(said)), 1: 99 });
  assert.throws(() => decodeContent(newer), { code: 'version' });
});

test('golden: files are sealed to the same bytes', () => {
  for (const { random, pointer: want, ...sizes } of golden('attachment')) {
    const { padded, sealedLength, sealed } = sizes;
    const content = file(want.length);
    const { type } = want;
    const { object, pointer } = attachment.seal(content, { type }, diceOf(random));
    assert.equal(attachment.paddedLength(want.length), padded);
    assert.equal(object.length, sealedLength);
    assert.equal(toHex(pointer.object), want.object);
    assert.equal(toHex(pointer.digest), want.digest);
    if (sealed) assert.equal(toHex(object), sealed);
    assert.deepEqual(attachment.open(pointer, object), content);
  }
});

test('a chunk alone, another one, and a file that was cut', () => {
  const content = file(140000);
  const { object, pointer } = attachment.seal(content, { type: 'image/png' });
  const at = (i) => {
    const { from, to } = attachment.placeOf(pointer.length, i);
    return object.slice(from, to);
  };
  assert.deepEqual(attachment.openChunk(pointer, 1, at(1)), content.slice(65536, 131072));
  assert.throws(() => attachment.openChunk(pointer, 0, at(1)), { code: 'mac' });
  const shorter = { ...pointer, length: 131072 };
  assert.throws(() => attachment.openChunk(shorter, 1, at(1)), { code: 'mac' });
  assert.throws(() => attachment.open(pointer, object.slice(0, -1)), { code: 'mac' });
});
