// Tests signed group changes and the membership rules.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bigEndian, concat, toHex } from '../bytes.js';
import * as group from '../group.js';
import { signPair, ZEROS } from '../primitives.js';
import { fromHex, golden, id, pairOf } from './golden.js';

const littleEndian = (value, size) => bigEndian(value, size).reverse();

/** Encodes a state like the server (base/proto/group_rules.h). Counts must be below 128. */
const encodeState = ({ members, title, ...state }) => toHex(concat(littleEndian(state.group, 8),
  littleEndian(state.epoch, 4), state.hash, littleEndian(state.rules, 4),
  littleEndian(state.timer, 4), state.link ?? ZEROS, [title.length], title, [members.length],
  ...members.flatMap(({ account, role, unapproved }) =>
    [littleEndian(account, 8), [role + (unapproved ? 128 : 0)]])));

test('group changes produce the golden verdicts and states', () => {
  const { group: number, steps } = golden('groupchange');
  let state = group.NO_GROUP;
  for (const { what: description, bytes, verdict, state: after, ...vector } of steps) {
    const change = group.readChange(fromHex(bytes));
    const ik = pairOf(Number(id(vector.actor)));
    group.verifyChange(change, ik.publicKey);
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
  const ik = signPair();
  const first = { group: 1n << 63n, epoch: 1, previous: ZEROS, action: 'create', actor: 5n,
    device: 1, targets: [6n], data: fromHex('01') };
  const bytes = group.signChange(first, ik);
  const change = group.readChange(bytes);
  const other = signPair().publicKey;
  assert.throws(() => group.verifyChange(change, other), { code: 'signature' });
  for (let offset = 0; offset < bytes.length - 64; offset++) {
    const changed = bytes.slice();
    changed[offset] ^= 1;
    assert.throws(() => group.verifyChange(group.readChange(changed), ik.publicKey),
      { name: 'E2eeError' }, `byte ${offset}`);
  }
  const bad = [
    { targets: [6n, 6n] }, { role: 2 }, { number: 1 }, { device: 0 }, { epoch: 2 },
    { actor: 0n }, { group: 1n }, { action: 'add' }, { previous: other },
  ];
  for (const wrong of bad) {
    assert.throws(() => group.readChange(group.signChange({ ...first, ...wrong }, ik)),
      { code: 'malformed' });
  }
});
