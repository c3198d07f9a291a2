// Attachment encryption, compatible with client/content/attachment.h. The server learns only the
// size and digest of the encrypted object. The key travels in an attachment pointer inside a
// message.
//
//   object  the padded file in chunks of 65,536 bytes, each followed by a 16-byte tag
//   nonce   prefix (19) | chunk index (4, big-endian) | last-chunk flag (1)
//
// A chunk can be fetched and decrypted on its own. Any holder of the key can produce valid
// tags, so only the digest of the entire object authenticates the sender.

import { bigEndian, concat } from './bytes.js';
import { fail } from './error.js';
import { aeadDecrypt, aeadEncrypt, equal, hkdf, randomBytes, sha256, ZEROS } from './primitives.js';

export const CHUNK = 65536;
const TAG = 16;

/** Padmé padding, which adds at most 12 % and reveals only the leading bits of the length. */
export function paddedLength(length) {
  if (length < 2) return length;
  const e = length.toString(2).length - 1;
  const step = 2 ** (e - e.toString(2).length);
  return Math.ceil(length / step) * step;
}

/** An empty file still has one chunk, which carries the last-chunk flag. */
const chunkCount = (padded) => Math.max(1, Math.ceil(padded / CHUNK));

/** Returns {from, to, last}, the byte range of a chunk in the object. `to` is exclusive. */
export function chunkRange(length, chunk) {
  const padded = paddedLength(length);
  const last = chunk === chunkCount(padded) - 1;
  const from = chunk * (CHUNK + TAG);
  return { from, to: last ? padded + (chunk + 1) * TAG : from + CHUNK + TAG, last };
}

/** Key and nonce of a chunk. */
function deriveKeyAndNonce(key, chunk, last) {
  const okm = hkdf(ZEROS, key, 'quipu/1 attachment', 32 + 19);
  return [okm.slice(0, 32), concat(okm.slice(32), bigEndian(chunk, 4), [last])];
}

/** Encrypts a file and returns {object, pointer}. `metadata` (type, name, width and so on) is
 * copied into the pointer. */
export function encrypt(content, metadata, random = randomBytes) {
  const [id, key] = [random(16), random(32)];
  const padded = new Uint8Array(paddedLength(content.length));
  padded.set(content);
  const object = concat(...Array.from({ length: chunkCount(padded.length) }, (_, i) => {
    const { last } = chunkRange(content.length, i);
    const chunk = padded.subarray(i * CHUNK, (i + 1) * CHUNK);
    return aeadEncrypt(...deriveKeyAndNonce(key, i, last), chunk);
  }));
  const pointer = {
    object: id, key, length: content.length, digest: sha256(object), ...metadata,
  };
  return { object, pointer };
}

/** Decrypts one chunk and returns its plaintext without padding. */
export function decryptChunk({ key, length }, chunk, bytes) {
  const { last } = chunkRange(length, chunk);
  const plain = aeadDecrypt(...deriveKeyAndNonce(key, chunk, last), bytes);
  const size = Math.max(0, length - chunk * CHUNK);
  if (plain.subarray(size).some((byte) => byte !== 0)) fail('malformed', 'invalid padding');
  return plain.subarray(0, size);
}

export function decrypt(pointer, object) {
  if (!equal(sha256(object), pointer.digest)) fail('mac', 'attachment digest mismatch');
  const count = chunkCount(paddedLength(pointer.length));
  return concat(...Array.from({ length: count }, (_, i) => {
    const { from, to } = chunkRange(pointer.length, i);
    return decryptChunk(pointer, i, object.subarray(from, to));
  }));
}
