import assert from 'node:assert/strict';
import { test } from 'node:test';
import { bigEndian, concat, toHex } from '../bytes.js';
import * as group from '../group.js';
import { signPair, ZEROS } from '../primitives.js';
import { fromHex, golden, id, pairOf } from './golden.js';

const little = (value, size) => bigEndian(value, size).reverse();

/** As the home shard has it (base/proto/group_rules.h); its counts are below 128 here. */
const row = ({ members, title, ...state }) => toHex(concat(little(state.group, 8),
  little(state.epoch, 4), state.hash, little(state.rules, 4), little(state.timer, 4),
  state.link ?? ZEROS, [title.length], title, [members.length],
  ...members.flatMap(({ account, standing, unapproved }) =>
    [little(account, 8), [standing + (unapproved ? 128 : 0)]])));

test('golden: every client and the shard agree on who is in', () => {
  const { group: number, steps } = golden('groupchange');
  let state = group.NO_GROUP;
  for (const { what, bytes, verdict, state: after, ...want } of steps) {
    const change = group.readChange(fromHex(bytes));
    const ik = pairOf(Number(id(want.actor)));
    group.verifyChange(change, ik.publicKey);
    assert.deepEqual(change.targets, want.targets.map(id));
    assert.equal(change.group, id(number));
    const again = group.signChange(change, group.isStatement(change) ? null : ik,
      want.link_seed ? pairOf(want.link_seed) : null);
    assert.equal(toHex(again), bytes, what);
    const got = group.applyChange(state, change);
    assert.equal(got.verdict, verdict, what);
    assert.equal(got.state.group ? row(got.state) : null, after, what);
    ({ state } = got);
  }
});

test('a change that is damaged, or of somebody else', () => {
  const ik = signPair();
  const first = { group: 1n << 63n, epoch: 1, previous: ZEROS, action: 'create', actor: 5n,
    device: 1, targets: [6n], data: fromHex('01') };
  const bytes = group.signChange(first, ik);
  const change = group.readChange(bytes);
  const other = signPair().publicKey;
  assert.throws(() => group.verifyChange(change, other), { code: 'signature' });
  for (let at = 0; at < bytes.length - 64; at++) {
    const changed = bytes.slice();
    changed[at] ^= 1;
    assert.throws(() => group.verifyChange(group.readChange(changed), ik.publicKey),
      { name: 'E2eeError' }, `byte ${at}`);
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
