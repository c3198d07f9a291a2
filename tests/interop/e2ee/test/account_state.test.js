// Tests merging and validation of the account state CRDT.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex, utf8 } from '../bytes.js';
import { randomBytes } from '../primitives.js';
import * as state from '../account_state.js';
import { fromHex, golden } from './golden.js';

const CHAT = state.conversation(5n);

/** Encodes the deltas as messages with increasing timestamps. */
function asMessages(...changes) {
  return changes.map((change, i) =>
    [state.encodeState(change), { lamport: i + 1, device: 1, mid: randomBytes(16) }]);
}
const applyAll = (messages, from = state.EMPTY) =>
  messages.reduce((document, [change, origin]) => state.apply(document, change, origin), from);

test('golden deltas produce the golden document in any order', () => {
  const { changes, document } = golden('crdt');
  const messages = changes.map(({ change, lamport, device, mid }) =>
    [fromHex(change), { lamport, device, mid: fromHex(mid) }]);
  for (const order of [messages, messages.toReversed(), [...messages, ...messages]]) {
    assert.equal(toHex(state.encodeState(applyAll(order))), document);
  }
  assert.deepEqual(state.decodeState(fromHex(document)), applyAll(messages));
});

test('maximum, last-writer-wins and observed-remove values merge correctly', () => {
  const { EMPTY, READ, DRAFT, LABEL } = state;
  const messages = asMessages(
    state.write(state.raise(EMPTY, READ, CHAT, 7), DRAFT, CHAT, utf8('old')),
    state.write(state.raise(EMPTY, READ, CHAT, 6), DRAFT, CHAT, utf8('new')),
    state.add(EMPTY, LABEL, CHAT),
  );
  const document = applyAll(messages);
  assert.equal(state.find(document, READ, CHAT), 7);
  assert.deepEqual(state.find(document, DRAFT, CHAT)[2], utf8('new'));
  assert.equal(state.has(document, LABEL, CHAT), true);
  const removal = asMessages(state.remove(EMPTY, LABEL, CHAT, document));
  assert.equal(state.has(applyAll(removal, document), LABEL, CHAT), false);
  const concurrent = applyAll(asMessages(state.add(EMPTY, LABEL, CHAT)), document);
  assert.equal(state.has(applyAll(removal, concurrent), LABEL, CHAT), true);
});

test('invalid deltas are rejected', () => {
  const { EMPTY, READ, DRAFT, LABEL } = state;
  const bad = [
    { [DRAFT]: new Map([[CHAT, [9, 1, utf8('x')]]]) }, { [READ]: new Map([[CHAT, true]]) },
    { [READ]: new Map() }, { [READ]: new Map([['00', 1]]) }, { 99: new Map([[CHAT, 1]]) },
    { [LABEL]: new Map([[CHAT, new Map([['11'.repeat(16), true]])]]) },
  ];
  for (const change of bad) {
    assert.throws(() => applyAll(asMessages(change)), { code: 'malformed' });
  }
  assert.throws(() => state.apply(EMPTY, fromHex('a10002'), {}), { code: 'version' });
});
