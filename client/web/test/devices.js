// Devices for tests, and the part of the server that hands out their prekeys.

import { HYBRID, KEM_LAST, KEM_ONE_TIME, NO_PREKEYS, ONE_TIME, published, tend,
  unpublished } from '../prekey.js';
import { signPair } from '../primitives.js';
import { NO_SESSIONS } from '../session.js';

let next = 1;

export const text = (what) => new TextEncoder().encode(what);

/** A device with its keys; records: sessions by the device they are with. */
export function person(account, suites, now) {
  const device = { account, device: next++, ik: signPair(), suites };
  const made = tend(NO_PREKEYS, device, { oneTime: 0, kem: 0 }, now);
  return {
    device,
    prekeys: published(made, made.next - 1, now),
    server: unpublished(made, device),
    records: new Map(),
  };
}

/** What `who` has of sessions with `other`. */
export const recordOf = (who, other) => who.records.get(other) ?? NO_SESSIONS;

export const peerOf = ({ device: { account, device, ik, suites } }) =>
  ({ account, device, ik: ik.publicKey, suites });

/** What a take hands out: each one-time key once, the oldest first. */
export function bundleOf(who, suite = Math.max(...who.device.suites)) {
  const take = (kind) => {
    const key = who.server.find((one) => one.kind === kind) ?? null;
    if (kind === ONE_TIME || kind === KEM_ONE_TIME) {
      who.server = who.server.filter((one) => one !== key);
    }
    return key;
  };
  return {
    device: who.device.device, list: 1, ik: who.device.ik.publicKey,
    spk: take(suite), opk: take(ONE_TIME),
    kem: suite === HYBRID ? take(KEM_ONE_TIME) ?? take(KEM_LAST) : null,
  };
}
