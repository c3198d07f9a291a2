// Tests signed group changes and the membership rules.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bigEndian, concat, toHex } from '../bytes.js';
import * as group from '../group.js';
import { ZEROS } from '../primitives.js';
import { fromHex, golden, id, pairOf, resultOf } from './golden.js';

const littleEndian = (value, size) => bigEndian(value, size).reverse();

/** Encodes a state like the server (docs/reference/protocol.md). Counts must be below 128. */
const encodeState = ({ members, title, ...state }) => toHex(concat(littleEndian(state.group, 8),
  littleEndian(state.epoch, 4), state.hash, littleEndian(state.rules, 4),
  littleEndian(state.timer, 4), state.link ?? ZEROS, state.tableKeyHash, [Number(state.departed)],
  [title.length], title, [members.length],
  ...members.flatMap(({ account, role, identity, admitted, request }) => [littleEndian(account, 8),
    [request ? 0 : role], identity, littleEndian(admitted, 4), request ?? []])));
const readVerified = (bytes) => group.verifyChange(group.readChange(bytes));

test('group changes produce the golden verdicts and states', () => {
  const { group: number, steps } = golden('groupchange');
  let state = group.NO_GROUP;
  for (const { what: description, bytes, verdict, state: after, ...vector } of steps) {
    const change = readVerified(fromHex(bytes));
    const ik = pairOf(Number(id(vector.actor)));
    assert.deepEqual(change.targets, vector.targets.map(id));
    assert.equal(change.group, id(number));
    const resigned = group.signChange(change, group.isStatement(change) ? null : ik,
      vector.link_seed ? pairOf(vector.link_seed) : null);
    assert.equal(toHex(resigned), bytes, description);
    const result = group.applyChange(state, change);
    assert.equal(result.verdict, verdict, description);
    assert.equal(result.state.group ? encodeState(result.state) : null, after, description);
    ({ state } = result);
  }
});

test('corrupt, malformed and incorrectly signed changes are rejected', () => {
  const ik = pairOf(1);
  const bytes = fromHex(golden('groupchange').steps.find(({ verdict }) => verdict === 'ok').bytes);
  const first = readVerified(bytes);
  assert.throws(() => readVerified(group.signChange(first, pairOf(2))), { code: 'signature' });
  for (let offset = 0; offset < bytes.length - 64; offset++) {
    const changed = bytes.slice();
    changed[offset] ^= 1;
    assert.throws(() => readVerified(changed), { name: 'E2eeError' }, `byte ${offset}`);
  }
  const bad = {
    malformed: [{ targets: [6n, 6n, 7n] }, { role: 2 }, { number: 1 }, { device: 0 }, { epoch: 2 },
      { actor: 0n }, { group: 1n }, { action: 'add' }, { identities: ZEROS }, { list: undefined },
      { actor: 9n }],
    signature: [{ device: 2 }, { group: 1n << 63n }, { previous: first.hash },
      { list: concat(first.list.subarray(0, -32), ZEROS) }],
  };
  for (const [code, cases] of Object.entries(bad)) {
    for (const wrong of cases) {
      assert.throws(() => readVerified(group.signChange({ ...first, ...wrong }, ik)), { code });
    }
  }
});

test('the signers and identities of a new group produce the golden results', () => {
  for (const { what, bytes, result } of golden('groupcreate')) {
    assert.equal(resultOf(() => readVerified(fromHex(bytes))), result, what);
  }
});

test('a member may react where only admins send', () => {
  const { state } = group.applyChange(group.NO_GROUP,
    readVerified(fromHex(golden('groupcreate')[0].bytes)));
  const restricted = { ...state, rules: group.ONLY_ADMINS.SEND };
  assert.deepEqual([1, 3].map((recordClass) => group.maySend(restricted, 7n, recordClass)),
    [false, true]);
});
