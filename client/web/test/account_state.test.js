import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex, utf8 } from '../bytes.js';
import { randomBytes } from '../primitives.js';
import * as shared from '../account_state.js';
import { fromHex, golden } from './golden.js';

const CHAT = shared.conversation(5n);
const MESSAGE = shared.message(5n, randomBytes(16));

/** Changes as they were sent, one after the other. */
function sent(...changes) {
  return changes.map((change, i) =>
    [shared.encodeShared(change), { lamport: i + 1, device: 1, mid: randomBytes(16) }]);
}
const all = (messages, from = shared.EMPTY) =>
  messages.reduce((document, [change, at]) => shared.apply(document, change, at), from);

test('golden: the same changes make the same document', () => {
  const { changes, document } = golden('crdt');
  const messages = changes.map(({ change, lamport, device, mid }) =>
    [fromHex(change), { lamport, device, mid: fromHex(mid) }]);
  for (const order of [messages, messages.toReversed(), [...messages, ...messages]]) {
    assert.equal(toHex(shared.encodeShared(all(order))), document);
  }
  assert.deepEqual(shared.decodeShared(fromHex(document)), all(messages));
});

test('the greatest, the last, and what was added meanwhile', () => {
  const { EMPTY, READ, DRAFT, LABEL } = shared;
  const messages = sent(
    shared.write(shared.raise(EMPTY, READ, CHAT, 7), DRAFT, CHAT, utf8('old')),
    shared.write(shared.raise(EMPTY, READ, CHAT, 6), DRAFT, CHAT, utf8('new')),
    shared.add(EMPTY, LABEL, CHAT),
  );
  const document = all(messages);
  assert.equal(shared.find(document, READ, CHAT), 7);
  assert.deepEqual(shared.find(document, DRAFT, CHAT)[2], utf8('new'));
  assert.equal(shared.has(document, LABEL, CHAT), true);
  const removal = sent(shared.remove(EMPTY, LABEL, CHAT, document));
  assert.equal(shared.has(all(removal, document), LABEL, CHAT), false);
  const meanwhile = all(sent(shared.add(EMPTY, LABEL, CHAT)), document);
  assert.equal(shared.has(all(removal, meanwhile), LABEL, CHAT), true);
});

test('a deleted message takes what belongs to it along, in any order', () => {
  const { EMPTY, SAVED, REACTION, HIDDEN } = shared;
  const messages = sent(
    shared.add(EMPTY, SAVED, MESSAGE), shared.add(EMPTY, HIDDEN, MESSAGE),
    shared.write(EMPTY, REACTION, MESSAGE, utf8('+')),
  );
  for (const order of [messages, messages.toReversed()]) {
    assert.deepEqual(Object.keys(all(order)), [String(HIDDEN)]);
  }
});

test('changes that are none', () => {
  const { EMPTY, READ, DRAFT, LABEL } = shared;
  const bad = [
    { [DRAFT]: new Map([[CHAT, [9, 1, utf8('x')]]]) }, { [READ]: new Map([[CHAT, true]]) },
    { [READ]: new Map() }, { [READ]: new Map([['00', 1]]) }, { 99: new Map([[CHAT, 1]]) },
    { [LABEL]: new Map([[CHAT, new Map([['11'.repeat(16), true]])]]) },
  ];
  for (const change of bad) assert.throws(() => all(sent(change)), { code: 'malformed' });
  assert.throws(() => shared.apply(EMPTY, fromHex('a10002'), {}), { code: 'version' });
});
