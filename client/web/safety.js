// Safety numbers: 60 digits that are equal on both phones when nobody stands between
// them; and the same as a QR code.

import { bigEndian, concat } from './bytes.js';
import { refuse } from './error.js';
import { equal, sha512 } from './primitives.js';
import { read, write } from './protobuf.js';

const ITERATIONS = 5200; // makes a search for a similar number dear
const VERSION = 1;
const SIDE = [[1, 'fingerprint', 32]];
const QR = [[1, 'version', 'u32'], [2, 'own', 'bytes'], [3, 'peer', 'bytes']];

/** 64 bytes of one side; `identity` is its account's key, in any form. */
export function fingerprint(account, identity) {
  let hash = sha512(concat(bigEndian(0, 2), identity, account, identity));
  for (let i = 1; i < ITERATIONS; i++) hash = sha512(concat(hash, identity));
  return hash;
}

function digits(hash) {
  return Array.from({ length: 6 }, (_, group) => {
    const five = hash.subarray(group * 5, group * 5 + 5);
    const number = five.reduce((value, byte) => value * 256 + byte, 0);
    return String(number % 100000).padStart(5, '0');
  }).join('');
}

const ofAccount = ({ account, aik }) => fingerprint(bigEndian(account, 8), aik);

/** 60 digits; own and peer {account: BigInt, aik}. */
export function safetyNumber(own, peer) {
  return [own, peer].map((side) => digits(ofAccount(side))).sort().join('');
}

export function qrCode(own, peer) {
  const side = (who) => write(SIDE, { fingerprint: ofAccount(who).slice(0, 32) });
  return write(QR, { version: VERSION, own: side(own), peer: side(peer) });
}

/** Is what was scanned the other side's view of the same two? */
export function checkQr(own, peer, scanned) {
  const theirs = read(QR, scanned);
  if (theirs.version !== VERSION) refuse('malformed', `version ${theirs.version}`);
  const mine = read(QR, qrCode(own, peer));
  const first = equal(mine.own, theirs.peer);
  return equal(mine.peer, theirs.own) && first;
}
