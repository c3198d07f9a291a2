import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY, HYBRID, KEM_LAST, KEM_ONE_TIME, ONE_TIME, published, settle, tend,
  unpublished, use } from '../prekey.js';
import { person } from './devices.js';

const ALL = { oneTime: 100, kem: 20 };
const ids = (prekeys, kind) =>
  prekeys.keys.filter((key) => key.kind === kind).map((key) => key.id);

test('signed prekeys have successors, and live on for what is under way', () => {
  const { device, prekeys } = person(1n, [HYBRID], 0);
  assert.equal(ids(prekeys, ONE_TIME).length, 100);
  assert.equal(ids(prekeys, KEM_ONE_TIME).length, 20);
  assert.deepEqual(tend(prekeys, device, ALL, 7 * DAY - 1), prekeys);

  const second = tend(prekeys, device, ALL, 7 * DAY);
  const fresh = unpublished(second, device);
  assert.deepEqual(fresh.map((key) => key.kind), [HYBRID, KEM_LAST]);
  assert.deepEqual(unpublished(second, device), fresh); // no answer: the same again
  const there = published(second, second.next - 1, 20 * DAY);
  assert.deepEqual(unpublished(there, device), []);

  // 30 days after the server had the successor, which has one itself by then.
  const kept = (now) => ids(tend(there, device, ALL, now), HYBRID).length;
  assert.equal(kept(50 * DAY), 3);
  assert.equal(kept(50 * DAY + 1), 2);
});

test('one-time prekeys are made when few are left, and go when used or old', () => {
  const { device, prekeys } = person(1n, [HYBRID], 0);
  const fresh = (left) => unpublished(tend(prekeys, device, left, 1), device).length;
  assert.equal(fresh({ oneTime: 26, kem: 7 }), 0);
  assert.equal(fresh({ oneTime: 25, kem: 6 }), 75 + 14);

  // The server hands out the oldest first: what is left there are the newest.
  const later = tend(prekeys, device, { oneTime: 30, kem: 20 }, 91 * DAY);
  assert.deepEqual(ids(later, ONE_TIME), ids(prekeys, ONE_TIME).slice(-30));

  const [opkId] = ids(prekeys, ONE_TIME);
  const [spkId] = ids(prekeys, HYBRID);
  const used = use(prekeys, { spkId, opkId, kemId: 0, ek: device.ik.publicKey });
  assert.equal(used.seen.length, 1);
  assert.equal(ids(used, ONE_TIME).includes(opkId), true);
  const settled = settle(used);
  assert.equal(ids(settled, ONE_TIME).includes(opkId), false);
  assert.deepEqual(settled.seen, []); // it cannot be answered again
});

test('a server that always wants more does not fill the store', () => {
  const { device, prekeys: first } = person(1n, [1], 0);
  let prekeys = first;
  for (let i = 0; i < 12; i++) {
    const more = tend(prekeys, device, { oneTime: 0, kem: 0 }, i);
    prekeys = published(more, more.next - 1, i);
  }
  assert.equal(ids(prekeys, ONE_TIME).length, 1000);
});
