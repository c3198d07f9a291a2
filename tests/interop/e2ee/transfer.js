// Uploads encrypted attachments with tus 1.0 (https://tus.io/protocols/resumable-upload, with
// the creation and checksum extensions), and downloads them with range requests.
//
// `server` is {url, token, fetch, pause}. `pause(tries)` implements the caller's backoff: it is
// awaited before each retry, and throws to give up.
//
// After a lost response the client queries the server's offset. A permanent rejection throws an
// E2eeError with code 'refused' and the problem name as its message.

import { CHUNK, decryptChunk, paddedLength, chunkRange } from './attachment.js';
import { concat, fromHex, toHex } from './bytes.js';
import { E2eeError, fail } from './error.js';
import { equal, sha256 } from './primitives.js';

export const REQUEST_BYTES = 4 << 20; // browsers cannot stream request bodies
const ROOT = '/v1/media';
const TRANSIENT_STATUSES = [401, 408, 423, 425, 429, 460, 500, 502, 503, 504, 507];

const base64 = (bytes) => btoa(String.fromCharCode(...bytes));

/** Returns the response, or null after a network error or a transient status. */
async function sendRequest(server, method, path, headers, body) {
  let response;
  try {
    response = await server.fetch(server.url + path, {
      method, body, headers: { Authorization: `Bearer ${server.token}`, ...headers },
    });
  } catch {
    return null;
  }
  return TRANSIENT_STATUSES.includes(response.status) ? null : response;
}

async function problemOf(response) {
  const problem = await response.json().catch(() => ({}));
  return String(problem.type ?? `http-${response.status}`).split('/').pop();
}

const tus = (server, method, path, headers, body) =>
  sendRequest(server, method, path, { 'Tus-Resumable': '1.0.0', ...headers }, body);

/** Creates an upload and returns its 16-byte object ID. */
async function create(server, object, digest) {
  for (let tries = 0; ; tries++) {
    const response = await tus(server, 'POST', ROOT, {
      'Upload-Length': object.length,
      'Upload-Metadata': `digest ${base64(digest)}`,
    });
    if (response?.ok) {
      const [, id] = /\/([0-9a-f]{32})$/.exec(response.headers.get('Location') ?? '') ?? [];
      return id ? fromHex(id) : fail('malformed', 'the upload response has no valid Location');
    }
    if (response) fail('refused', await problemOf(response));
    await server.pause(tries);
  }
}

/** Uploads the result of attachment.encrypt() and returns the pointer to send in the message.
 * `onCreated(pointer)` is awaited before any data is sent. To continue after a restart, persist
 * that pointer with the object, and pass it with `resume` set. */
export async function upload(server, object, pointer,
  { resume = false, onCreated, progress } = {}) {
  let to = pointer;
  if (!resume) {
    to = { ...pointer, object: await create(server, object, pointer.digest) };
    await onCreated?.(to);
  }
  const path = `${ROOT}/${toHex(to.object)}`;
  let position = resume ? null : 0; // null until the server is queried
  for (let tries = 0; position !== object.length;) {
    const piece = position === null ? null : object.subarray(position, position + REQUEST_BYTES);
    const response = piece
      ? await tus(server, 'PATCH', path, {
        'Upload-Offset': position,
        'Upload-Checksum': `sha256 ${base64(sha256(piece))}`,
        'Content-Type': 'application/offset+octet-stream',
      }, piece)
      : await tus(server, 'HEAD', path);
    const offset = response?.headers.get('Upload-Offset');
    if (response?.ok && /^\d+$/.test(offset ?? '') && Number(offset) <= object.length) {
      if (piece && Number(offset) > position) tries = 0;
      position = Number(offset);
      progress?.(position, object.length);
    } else if ([404, 410, 422].includes(response?.status)) {
      await server.pause(tries); // the upload expired or failed its digest check
      return upload(server, object, pointer, { onCreated, progress });
    } else if (response && response.status !== 409) {
      fail('refused', await problemOf(response));
    } else {
      position = null;
      await server.pause(tries++);
    }
  }
  return to;
}

/** Fetches the bytes from `from` up to `to` of the encrypted object. */
async function fetchRange(server, pointer, from, to) {
  let received = new Uint8Array(0);
  for (let tries = 0; from + received.length < to;) {
    // Retries disable the redirect to the CDN, in case the CDN caused the failure.
    const response = await sendRequest(server, 'GET',
      `${ROOT}/${toHex(pointer.object)}${tries ? '?direct=1' : ''}`,
      { Range: `bytes=${from + received.length}-${to - 1}` });
    const cdnFailed = response?.redirected && response.status !== 206;
    if (response && response.status !== 206 && !cdnFailed) {
      fail('refused', await problemOf(response));
    }
    const body = response && !cdnFailed && await response.arrayBuffer().catch(() => null);
    if (body?.byteLength) {
      received = concat(received, new Uint8Array(body));
      tries = 0;
    } else {
      await server.pause(tries++);
    }
  }
  if (from + received.length !== to) fail('malformed', 'the server exceeded the range');
  return received;
}

/** Downloads a byte range of the file, for example for video playback. Each chunk is
 * authenticated, but only download() verifies the sender's digest. */
export async function downloadRange(server, pointer, from, to = pointer.length) {
  const end = Math.min(to, pointer.length);
  if (from >= end) return new Uint8Array(0);
  const [first, last] = [Math.floor(from / CHUNK), Math.floor((end - 1) / CHUNK)];
  const start = chunkRange(pointer.length, first).from;
  const bytes = await fetchRange(server, pointer, start, chunkRange(pointer.length, last).to);
  const chunks = [];
  for (let i = first; i <= last; i++) {
    const span = chunkRange(pointer.length, i);
    chunks.push(decryptChunk(pointer, i, bytes.subarray(span.from - start, span.to - start)));
  }
  return concat(...chunks).slice(from - first * CHUNK, end - first * CHUNK);
}

/** Downloads the entire file and verifies its digest. */
export async function download(server, pointer, { progress } = {}) {
  const count = Math.max(1, Math.ceil(paddedLength(pointer.length) / CHUNK));
  const total = chunkRange(pointer.length, count - 1).to;
  const pieces = [];
  for (let position = 0; position < total; position += REQUEST_BYTES) {
    pieces.push(await fetchRange(server, pointer, position,
      Math.min(position + REQUEST_BYTES, total)));
    progress?.(Math.min(position + REQUEST_BYTES, total), total);
  }
  const object = concat(...pieces);
  if (!equal(sha256(object), pointer.digest)) fail('mac', 'attachment digest mismatch');
  return concat(...Array.from({ length: count }, (_, i) => {
    const { from, to } = chunkRange(pointer.length, i);
    return decryptChunk(pointer, i, object.subarray(from, to));
  }));
}

/** Returns true if the error is a permanent rejection by the server. */
export const isRejection = (e) => e instanceof E2eeError && e.code === 'refused';
