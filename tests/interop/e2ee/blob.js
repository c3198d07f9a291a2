// Encrypts the account state snapshot and the profile that the server stores, as specified in
// client/content/blob.h. A blob is a 24-byte nonce followed by the XChaCha20-Poly1305 ciphertext
// of the data, padded with 0x80 and zeros.

import { paddedLength } from './attachment.js';
import { bigEndian, concat, utf8 } from './bytes.js';
import { fail } from './error.js';
import { aeadDecrypt, aeadEncrypt, hkdf, randomBytes, ZEROS } from './primitives.js';

const NONCE = 24;
const PAD_MARKER = 0x80;

const associatedData = (account) => concat(utf8('quipu/1 blob'), [0], bigEndian(account, 8));

/** Derives the key for 'state' or 'profile'. profile.js shortens the latter. */
export const deriveKey = (kind, stateKey) => hkdf(ZEROS, stateKey, `quipu/1 ${kind}-blob`, 32);

export function encrypt(key, account, data, random = randomBytes) {
  const nonce = random(NONCE);
  const padded = new Uint8Array(paddedLength(data.length + 1));
  padded.set(data);
  padded[data.length] = PAD_MARKER;
  return concat(nonce, aeadEncrypt(key, nonce, padded, associatedData(account)));
}

export function decrypt(key, account, encrypted) {
  const padded = aeadDecrypt(key, encrypted.subarray(0, NONCE), encrypted.subarray(NONCE),
    associatedData(account));
  const end = padded.findLastIndex((byte) => byte !== 0);
  if (padded[end] !== PAD_MARKER) fail('malformed', 'invalid blob padding');
  return padded.slice(0, end);
}
