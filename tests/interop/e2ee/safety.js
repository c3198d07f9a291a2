// Safety numbers, with which two users detect a man-in-the-middle attack by comparing 60 digits
// or scanning a QR code. client/e2ee/account/safety.h specifies the algorithm.

import { bigEndian, concat } from './bytes.js';
import { fail } from './error.js';
import { equal, sha512 } from './primitives.js';
import { read, write } from './protobuf.js';

const ITERATIONS = 5200; // makes a search for collisions expensive
const VERSION = 1;
const FINGERPRINT = [[1, 'fingerprint', 32]];
const QR = [[1, 'version', 'u32'], [2, 'own', 'bytes'], [3, 'peer', 'bytes']];

/** Returns the 64-byte fingerprint of an encoded account ID and its identity key. */
export function fingerprint(account, identity) {
  let hash = sha512(concat(bigEndian(0, 2), identity, account, identity));
  for (let i = 1; i < ITERATIONS; i++) hash = sha512(concat(hash, identity));
  return hash;
}

function digits(hash) {
  return Array.from({ length: 6 }, (_, group) => {
    const bytes = hash.subarray(group * 5, group * 5 + 5);
    const number = bytes.reduce((value, byte) => value * 256 + byte, 0);
    return String(number % 100000).padStart(5, '0');
  }).join('');
}

const accountFingerprint = ({ account, aik }) => fingerprint(bigEndian(account, 8), aik);

/** Returns the 60 digits. `own` and `peer` are {account: BigInt, aik}. */
export function safetyNumber(own, peer) {
  return [own, peer].map((side) => digits(accountFingerprint(side))).sort().join('');
}

export function qrCode(own, peer) {
  const side = (party) =>
    write(FINGERPRINT, { fingerprint: accountFingerprint(party).slice(0, 32) });
  return write(QR, { version: VERSION, own: side(own), peer: side(peer) });
}

/** Returns true if the contact's QR code holds the same two fingerprints. */
export function checkQr(own, peer, scanned) {
  const remote = read(QR, scanned);
  if (remote.version !== VERSION) {
    fail('malformed', `unsupported QR code version ${remote.version}`);
  }
  const local = read(QR, qrCode(own, peer));
  const first = equal(local.own, remote.peer);
  return equal(local.peer, remote.own) && first;
}
