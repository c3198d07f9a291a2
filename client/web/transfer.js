// Sealed files to the server and back: tus 1.0 up (https://tus.io/protocols/
// resumable-upload: creation, checksum), ranges down.  The C twin is client/transfer/tus.c.
//
// `server` is what the page has: {url, token, fetch, pause}.  `fetch` is the platform's
// own; `pause(tries)` is awaited before a call is made again, and throws when it has been
// enough: how long one waits is the caller's, as this package has no clock.
//
// A call that had no answer may have done its work, so the server is asked how far it is; a
// creation is made again, and the server forgets the first one in a day.
// What is refused for good is thrown as 'refused', with the problem's name.

import { CHUNK, openChunk, paddedLength, placeOf } from './attachment.js';
import { concat, fromHex, toHex } from './bytes.js';
import { E2eeError, refuse } from './error.js';
import { equal, sha256 } from './primitives.js';

export const PIECE = 4 << 20; // bytes of one PATCH: a browser cannot send a body in a stream
const ROOT = '/v1/media';
const PASSING = [401, 408, 423, 425, 429, 460, 500, 502, 503, 504, 507];

const base64 = (bytes) => btoa(String.fromCharCode(...bytes));

/** The answer; null when there was none, or one that may be another next time. */
async function call(server, method, path, headers, body) {
  let answer;
  try {
    answer = await server.fetch(server.url + path, {
      method, body, headers: { Authorization: `Bearer ${server.token}`, ...headers },
    });
  } catch {
    return null;
  }
  return PASSING.includes(answer.status) ? null : answer;
}

async function problemOf(answer) {
  const problem = await answer.json().catch(() => ({}));
  return String(problem.type ?? `http-${answer.status}`).split('/').pop();
}

const tus = (server, method, path, headers, body) =>
  call(server, method, path, { 'Tus-Resumable': '1.0.0', ...headers }, body);

/** The server's name for it, 16 bytes. */
async function create(server, object, digest) {
  for (let tries = 0; ; tries++) {
    const answer = await tus(server, 'POST', ROOT, {
      'Upload-Length': object.length,
      'Upload-Metadata': `digest ${base64(digest)}`,
    });
    if (answer?.ok) {
      const [, id] = /\/([0-9a-f]{32})$/.exec(answer.headers.get('Location') ?? '') ?? [];
      return id ? fromHex(id) : refuse('malformed', 'an upload without a place');
    }
    if (answer) refuse('refused', await problemOf(answer));
    await server.pause(tries);
  }
}

/** Upload what attachment.seal() made; gives the pointer that goes into the message.
 * `begun(pointer)` is awaited before the first byte leaves: who keeps that pointer with
 * the object can go on after a restart, by giving it as `pointer` with `again`. */
export async function upload(server, object, pointer, { again = false, begun, progress } = {}) {
  let to = pointer;
  if (!again) {
    to = { ...pointer, object: await create(server, object, pointer.digest) };
    await begun?.(to);
  }
  const path = `${ROOT}/${toHex(to.object)}`;
  let at = again ? null : 0; // null: only the server knows
  for (let tries = 0; at !== object.length;) {
    const piece = at === null ? null : object.subarray(at, at + PIECE);
    const answer = piece
      ? await tus(server, 'PATCH', path, {
        'Upload-Offset': at,
        'Upload-Checksum': `sha256 ${base64(sha256(piece))}`,
        'Content-Type': 'application/offset+octet-stream',
      }, piece)
      : await tus(server, 'HEAD', path);
    const offset = answer?.headers.get('Upload-Offset');
    if (answer?.ok && /^\d+$/.test(offset ?? '') && Number(offset) <= object.length) {
      if (piece && Number(offset) > at) tries = 0;
      at = Number(offset);
      progress?.(at, object.length);
    } else if ([404, 410, 422].includes(answer?.status)) {
      await server.pause(tries); // it has expired, or other bytes came there
      return upload(server, object, pointer, { begun, progress });
    } else if (answer && answer.status !== 409) {
      refuse('refused', await problemOf(answer));
    } else {
      at = null;
      await server.pause(tries++);
    }
  }
  return to;
}

/** Bytes `from` to `to` of the sealed object. */
async function range(server, pointer, from, to) {
  let have = new Uint8Array(0);
  for (let tries = 0; from + have.length < to;) {
    // The server may send us where its files lie; if that is of no use, it has them too.
    const answer = await call(server, 'GET',
      `${ROOT}/${toHex(pointer.object)}${tries ? '?here=1' : ''}`,
      { Range: `bytes=${from + have.length}-${to - 1}` });
    const there = answer?.redirected && answer.status !== 206;
    if (answer && answer.status !== 206 && !there) refuse('refused', await problemOf(answer));
    const got = answer && !there && await answer.arrayBuffer().catch(() => null);
    if (got?.byteLength) {
      have = concat(have, new Uint8Array(got));
      tries = 0;
    } else {
      await server.pause(tries++);
    }
  }
  if (from + have.length !== to) refuse('malformed', 'more than was asked for');
  return have;
}

/** A part of the content, out of the middle too: what a player asks for.  Its chunks are
 * authentic, but only download() knows that the sender made them (attachment.js). */
export async function part(server, pointer, from, to = pointer.length) {
  const end = Math.min(to, pointer.length);
  if (from >= end) return new Uint8Array(0);
  const [first, last] = [Math.floor(from / CHUNK), Math.floor((end - 1) / CHUNK)];
  const start = placeOf(pointer.length, first).from;
  const sealed = await range(server, pointer, start, placeOf(pointer.length, last).to);
  const chunks = [];
  for (let i = first; i <= last; i++) {
    const place = placeOf(pointer.length, i);
    chunks.push(openChunk(pointer, i, sealed.subarray(place.from - start, place.to - start)));
  }
  return concat(...chunks).slice(from - first * CHUNK, end - first * CHUNK);
}

/** The whole file, compared with what the sender made. */
export async function download(server, pointer, { progress } = {}) {
  const count = Math.max(1, Math.ceil(paddedLength(pointer.length) / CHUNK));
  const total = placeOf(pointer.length, count - 1).to;
  const pieces = [];
  for (let at = 0; at < total; at += PIECE) {
    pieces.push(await range(server, pointer, at, Math.min(at + PIECE, total)));
    progress?.(Math.min(at + PIECE, total), total);
  }
  const object = concat(...pieces);
  if (!equal(sha256(object), pointer.digest)) refuse('mac', 'another file');
  return concat(...Array.from({ length: count }, (_, i) => {
    const { from, to } = placeOf(pointer.length, i);
    return openChunk(pointer, i, object.subarray(from, to));
  }));
}

/** Was this refused by the server, and not by the code? */
export const refused = (e) => e instanceof E2eeError && e.code === 'refused';
