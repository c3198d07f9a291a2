// Files beside the messages: sealed here, kept by a server that sees size and digest
// only, opened by who has the pointer out of a message.  The C twin is
// client/e2ee/attachment.c.
//
//   object   chunks of 65,536 bytes of content and padding, each with its 16-byte tag
//   nonce    prefix (19) | number of the chunk (4, big-endian) | last (1)
//
// Each chunk can be fetched and opened alone.  Its tag proves that somebody with the key
// made it; only the digest of the whole proves that the sender did.

import { bigEndian, concat } from './bytes.js';
import { refuse } from './error.js';
import { aeadOpen, aeadSeal, equal, hkdf, randomBytes, sha256, ZEROS } from './primitives.js';

export const CHUNK = 65536;
const TAG = 16;

/** Padmé: at most 12 % more, and only the length's leading bits remain visible. */
export function paddedLength(length) {
  if (length < 2) return length;
  const e = length.toString(2).length - 1;
  const step = 2 ** (e - e.toString(2).length);
  return Math.ceil(length / step) * step;
}

/** An empty file has a chunk too, so that its end is proven. */
const chunksOf = (padded) => Math.max(1, Math.ceil(padded / CHUNK));

/** Where a chunk lies in the object, for a range request: {from, to, last}, `to` being
 * the byte after it.  Byte x of the content is in chunk x / 65,536. */
export function placeOf(length, chunk) {
  const padded = paddedLength(length);
  const last = chunk === chunksOf(padded) - 1;
  const from = chunk * (CHUNK + TAG);
  return { from, to: last ? padded + (chunk + 1) * TAG : from + CHUNK + TAG, last };
}

/** Key and nonce of a chunk. */
function secretsOf(key, chunk, last) {
  const okm = hkdf(ZEROS, key, 'quipu/1 attachment', 32 + 19);
  return [okm.slice(0, 32), concat(okm.slice(32), bigEndian(chunk, 4), [last])];
}

/** {object, pointer}; the pointer goes into a message, `about` (type, name, width ...)
 * with it, and pointer.object into the URL. */
export function seal(content, about, random = randomBytes) {
  const [id, key] = [random(16), random(32)];
  const padded = new Uint8Array(paddedLength(content.length));
  padded.set(content);
  const object = concat(...Array.from({ length: chunksOf(padded.length) }, (_, i) => {
    const { last } = placeOf(content.length, i);
    const chunk = padded.subarray(i * CHUNK, (i + 1) * CHUNK);
    return aeadSeal(...secretsOf(key, i, last), chunk);
  }));
  const pointer = {
    object: id, key, length: content.length, digest: sha256(object), ...about,
  };
  return { object, pointer };
}

/** The content in one chunk of the object. */
export function openChunk({ key, length }, chunk, bytes) {
  const { last } = placeOf(length, chunk);
  const clear = aeadOpen(...secretsOf(key, chunk, last), bytes);
  const here = Math.max(0, length - chunk * CHUNK);
  if (clear.subarray(here).some((byte) => byte !== 0)) refuse('malformed', 'padding');
  return clear.subarray(0, here);
}

export function open(pointer, object) {
  if (!equal(sha256(object), pointer.digest)) refuse('mac', 'another file');
  const count = chunksOf(paddedLength(pointer.length));
  return concat(...Array.from({ length: count }, (_, i) => {
    const { from, to } = placeOf(pointer.length, i);
    return openChunk(pointer, i, object.subarray(from, to));
  }));
}
