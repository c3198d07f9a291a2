// Test devices, and a model of the server's prekey directory.

import { HYBRID, KEM_LAST, KEM_ONE_TIME, NO_PREKEYS, ONE_TIME, markPublished, maintain,
  unpublished } from '../prekey.js';
import { signPair } from '../primitives.js';
import { NO_SESSIONS } from '../session.js';

let next = 1;

export const text = (string) => new TextEncoder().encode(string);

/** Creates a device with published prekeys. `records` maps other devices to session records. */
export function createDevice(account, suites, now) {
  const device = { account, device: next++, ik: signPair(), suites };
  const generated = maintain(NO_PREKEYS, device, { oneTime: 0, kem: 0 }, now);
  return {
    device,
    prekeys: markPublished(generated, generated.next - 1, now),
    server: unpublished(generated, device),
    records: new Map(),
  };
}

/** Returns the session record that `user` has for `other`. */
export const recordOf = (user, other) => user.records.get(other) ?? NO_SESSIONS;

export const peerOf = ({ device: { account, device, ik, suites } }) =>
  ({ account, device, ik: ik.publicKey, suites });

/** Claims a prekey bundle. Each one-time prekey is returned once, oldest first. */
export function bundleOf(user, suite = Math.max(...user.device.suites)) {
  const claim = (kind) => {
    const key = user.server.find((prekey) => prekey.kind === kind) ?? null;
    if (kind === ONE_TIME || kind === KEM_ONE_TIME) {
      user.server = user.server.filter((prekey) => prekey !== key);
    }
    return key;
  };
  return {
    device: user.device.device, list: 1, ik: user.device.ik.publicKey,
    spk: claim(suite), opk: claim(ONE_TIME),
    kem: suite === HYBRID ? claim(KEM_ONE_TIME) ?? claim(KEM_LAST) : null,
  };
}
