// Tests the rotation, refilling and expiry of prekeys.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { DAY, HYBRID, KEM_LAST, KEM_ONE_TIME, ONE_TIME, markPublished, deleteUsed, maintain,
  unpublished, markUsed } from '../prekey.js';
import { createDevice } from './devices.js';

const ALL = { oneTime: 100, kem: 20 };
const ids = (prekeys, kind) =>
  prekeys.keys.filter((key) => key.kind === kind).map((key) => key.id);

test('signed prekeys rotate, and old ones are kept for messages in transit', () => {
  const { device, prekeys } = createDevice(1n, [HYBRID], 0);
  assert.equal(ids(prekeys, ONE_TIME).length, 100);
  assert.equal(ids(prekeys, KEM_ONE_TIME).length, 20);
  assert.deepEqual(maintain(prekeys, device, ALL, 7 * DAY - 1), prekeys);

  const second = maintain(prekeys, device, ALL, 7 * DAY);
  const fresh = unpublished(second, device);
  assert.deepEqual(fresh.map((key) => key.kind), [HYBRID, KEM_LAST]);
  assert.deepEqual(unpublished(second, device), fresh); // a retry uploads the same keys
  const uploaded = markPublished(second, second.next - 1, 20 * DAY);
  assert.deepEqual(unpublished(uploaded, device), []);

  // The first key expires 30 days after its successor was published. By then a third exists.
  const countAt = (now) => ids(maintain(uploaded, device, ALL, now), HYBRID).length;
  assert.equal(countAt(50 * DAY), 3);
  assert.equal(countAt(50 * DAY + 1), 2);
});

test('one-time prekeys are refilled when low, and deleted when used or expired', () => {
  const { device, prekeys } = createDevice(1n, [HYBRID], 0);
  const fresh = (remaining) => unpublished(maintain(prekeys, device, remaining, 1), device).length;
  assert.equal(fresh({ oneTime: 26, kem: 7 }), 0);
  assert.equal(fresh({ oneTime: 25, kem: 6 }), 75 + 14);

  // The server serves the oldest keys first, so the newest remain.
  const later = maintain(prekeys, device, { oneTime: 30, kem: 20 }, 91 * DAY);
  assert.deepEqual(ids(later, ONE_TIME), ids(prekeys, ONE_TIME).slice(-30));

  const [opkId] = ids(prekeys, ONE_TIME);
  const [spkId] = ids(prekeys, HYBRID);
  const used = markUsed(prekeys, { spkId, opkId, kemId: 0, ek: new Uint8Array(32).fill(9) });
  assert.equal(used.seen.length, 1);
  assert.equal(ids(used, ONE_TIME).includes(opkId), true);
  const pruned = deleteUsed(used);
  assert.equal(ids(pruned, ONE_TIME).includes(opkId), false);
  assert.deepEqual(pruned.seen, []); // a replay is no longer possible
});

test('the number of stored prekeys is bounded if the server keeps reporting none', () => {
  const { device, prekeys: first } = createDevice(1n, [1], 0);
  let prekeys = first;
  for (let i = 0; i < 12; i++) {
    const more = maintain(prekeys, device, { oneTime: 0, kem: 0 }, i);
    prekeys = markPublished(more, more.next - 1, i);
  }
  assert.equal(ids(prekeys, ONE_TIME).length, 1000);
});
