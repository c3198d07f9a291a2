// What the server keeps for an account without being able to read it: the snapshot of its
// devices' state, and its profile.  The C twin is client/e2ee/blob.c.
//
//   blob  nonce (24) | XChaCha20-Poly1305 box of the bytes, 0x80 and zeros up to the size
//         that attachment.js pads to

import { paddedLength } from './attachment.js';
import { bigEndian, concat, utf8 } from './bytes.js';
import { refuse } from './error.js';
import { aeadOpen, aeadSeal, hkdf, randomBytes, ZEROS } from './primitives.js';

const NONCE = 24;
const END = 0x80;

const placed = (account) => concat(utf8('quipu/1 blob'), [0], bigEndian(account, 8));

/** kind 'state' or 'profile'; contacts are given the profile's key alone. */
export const keyOf = (kind, stateKey) => hkdf(ZEROS, stateKey, `quipu/1 ${kind}-blob`, 32);

export function seal(key, account, data, random = randomBytes) {
  const nonce = random(NONCE);
  const padded = new Uint8Array(paddedLength(data.length + 1));
  padded.set(data);
  padded[data.length] = END;
  return concat(nonce, aeadSeal(key, nonce, padded, placed(account)));
}

export function open(key, account, sealed) {
  const padded = aeadOpen(key, sealed.subarray(0, NONCE), sealed.subarray(NONCE),
    placed(account));
  const end = padded.findLastIndex((byte) => byte !== 0);
  if (padded[end] !== END) refuse('malformed', 'padding');
  return padded.slice(0, end);
}
