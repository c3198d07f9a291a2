// Tests uploads and downloads against an HTTP server that drops requests, responses and
// uploads.
import assert from 'node:assert/strict';
import { randomFillSync } from 'node:crypto';
import { createServer } from 'node:http';
import { after, before, test } from 'node:test';
import * as attachment from '../attachment.js';
import { concat, fromHex, toHex } from '../bytes.js';
import { sha256 } from '../primitives.js';
import * as transfer from '../transfer.js';

// libsodium's generator is too slow here: about one second per 100 KB.
const randomBytes = (n) => randomFillSync(new Uint8Array(n));

const uploads = new Map(); // id -> {length, digest, bytes}
// nextFault() returns 'cut' (drop the request), 'lost' (drop the response), 'redirect', an HTTP
// status, or undefined.
let http, url, nextFault;
let calls;

const bodyOf = async (request) => {
  const parts = [];
  for await (const part of request) parts.push(part);
  return concat(new Uint8Array(0), ...parts);
};

function create(request) {
  const digest = Buffer.from(/^digest (\S+)$/.exec(request.headers['upload-metadata'])[1],
    'base64');
  const id = toHex(randomBytes(16));
  uploads.set(id, {
    length: Number(request.headers['upload-length']), digest, bytes: new Uint8Array(0),
  });
  return [201, { Location: `${url}/v1/media/${id}` }];
}

function patch(request, upload, body) {
  const [, sum] = request.headers['upload-checksum'].split(' ');
  if (Number(request.headers['upload-offset']) !== upload.bytes.length) return [409, {}];
  if (Buffer.compare(Buffer.from(sum, 'base64'), sha256(body))) return [460, {}];
  upload.bytes = concat(upload.bytes, body);
  return [204, { 'Upload-Offset': upload.bytes.length }];
}

function get(request, upload) {
  const [, from, to] = /^bytes=(\d+)-(\d+)$/.exec(request.headers.range);
  const bytes = upload.bytes.subarray(Number(from), Number(to) + 1);
  return [206, { 'Content-Range': `bytes ${from}-${to}/${upload.length}` }, bytes];
}

async function handleRequest(request, response) {
  const fault = nextFault(request);
  const body = await bodyOf(request);
  calls.push(request.method);
  if (fault === 'cut') return request.socket.destroy();
  if (fault === 'redirect') return response.writeHead(302, { Location: `${url}/nothing` }).end();
  const upload = uploads.get(new URL(request.url, url).pathname.split('/').pop());
  const reply = Number(fault) ? [Number(fault), {}, '{"type":"/problems/quota"}']
    : request.method === 'POST' ? create(request)
      : !upload ? [404, {}]
        : request.method === 'PATCH' ? patch(request, upload, body)
          : request.method === 'GET' ? get(request, upload)
            : [200, { 'Upload-Offset': upload.bytes.length }];
  if (fault === 'lost') return request.socket.destroy();
  response.writeHead(reply[0], reply[1]).end(reply[2]);
  return undefined;
}

before(async () => {
  http = createServer(handleRequest);
  await new Promise((done) => { http.listen(0, '127.0.0.1', done); });
  url = `http://127.0.0.1:${http.address().port}`;
});
after(() => {
  http.close();
  http.closeAllConnections();
});

const server = (faults = {}) => {
  let n = 0;
  calls = [];
  nextFault = () => faults[n++];
  return { url, token: 't', fetch, pause: async () => {} };
};

for (const length of [0, 1, 65535, 65536, 65537, 5 << 20]) {
  test(`a file of ${length} bytes round-trips`, async () => {
    const content = randomBytes(length);
    const { object, pointer } = attachment.encrypt(content, { type: 'a/b' });
    const to = await transfer.upload(server(), object, pointer);
    assert.notDeepEqual(to.object, pointer.object);
    assert.deepEqual(uploads.get(toHex(to.object)).bytes, object);
    assert.deepEqual(await transfer.download(server(), to), content);
  });
}

test('transfers survive lost responses and dropped connections', async () => {
  const content = randomBytes(9 << 20);
  const { object, pointer } = attachment.encrypt(content, { type: 'a/b' });
  const up = server({ 0: 'lost', 2: 'cut', 4: 'lost', 6: 503, 8: 'lost' });
  const to = await transfer.upload(up, object, pointer);
  assert.deepEqual(uploads.get(toHex(to.object)).bytes, object);
  assert.ok(calls.includes('HEAD'));
  assert.deepEqual(await transfer.download(server({ 1: 'cut', 3: 503 }), to), content);
});

test('a download falls back to the gateway after a failed redirect', async () => {
  const content = randomBytes(5 << 20);
  const { object, pointer } = attachment.encrypt(content, { type: 'a/b' });
  const to = await transfer.upload(server(), object, pointer);
  assert.deepEqual(await transfer.download(server({ 0: 'redirect' }), to), content);
  assert.equal(calls.length, 4); // redirect, its target, retry, second range
});

test('an upload resumes after a restart, or starts over if the server discarded it', async () => {
  const { object, pointer } = attachment.encrypt(randomBytes(5 << 20), { type: 'a/b' });
  let saved;
  const stop = { ...server({ 2: 'cut' }), pause: async () => { throw new Error('killed'); } };
  await assert.rejects(transfer.upload(stop, object, pointer, {
    onCreated: (p) => { saved = p; },
  }), /killed/);
  assert.equal(uploads.get(toHex(saved.object)).bytes.length, transfer.REQUEST_BYTES);
  const to = await transfer.upload(server(), object, saved, { resume: true });
  assert.deepEqual([calls, to.object], [['HEAD', 'PATCH'], saved.object]);
  uploads.delete(toHex(saved.object));
  const restarted = await transfer.upload(server(), object, saved, { resume: true });
  assert.notDeepEqual(restarted.object, saved.object);
  assert.deepEqual(uploads.get(toHex(restarted.object)).bytes, object);
});

test('arbitrary byte ranges can be downloaded', async () => {
  const content = randomBytes(300000);
  const { object, pointer } = attachment.encrypt(content, { type: 'video/webm' });
  const to = await transfer.upload(server(), object, pointer);
  for (const [from, end] of [[0, 1], [65535, 65537], [131072, 196608], [299999, 400000]]) {
    assert.deepEqual(await transfer.downloadRange(server(), to, from, end),
      content.slice(from, end));
  }
  assert.equal((await transfer.downloadRange(server(), to, 300000)).length, 0);
});

test('a rejection reports its problem name, and a wrong digest is detected', async () => {
  const { object, pointer } = attachment.encrypt(randomBytes(10), { type: 'a/b' });
  await assert.rejects(transfer.upload(server({ 0: 413 }), object, pointer),
    (e) => transfer.isRejection(e) && e.message === 'quota');
  const to = await transfer.upload(server(), object, pointer);
  await assert.rejects(transfer.download(server(), { ...to, digest: fromHex('00'.repeat(32)) }),
    { code: 'mac' });
});
