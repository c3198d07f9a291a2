// Follows one account through the key log of a running node, with tests/interop/e2ee/key_log.js.
//
// usage: node key_log.mjs WEB http://HOST:PORT USERS COMMAND...
//        WEB is tests/interop/e2ee with its packages installed. USERS is a JSON array of 40
//        {account, device, token}. The third is erased, and the others have no device list yet.
//        COMMAND makes the terminal client send a message to the first.
import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';

const [web, server, usersJson, program, ...args] = process.argv.slice(2);
const load = (name) => import(pathToFileURL(join(resolve(web), name)));
const { encodePrekeys } = await load('bundle.js');
const { bigEndian, concat } = await load('bytes.js');
const { decodeContent } = await load('content.js');
const { PRIMARY, prove, signList } = await load('devlist.js');
const { decrypt } = await load('envelope.js');
const { decodeHead, encodeHead, searchQuery, verifySearch } = await load('key_log.js');
const { HYBRID, maintain, NO_PREKEYS, unpublished } = await load('prekey.js');
const { fromBase64url, sha256, signPair, toBase64url, ZEROS } = await load('primitives.js');
const { NO_SESSIONS } = await load('session.js');

const [owner, unlisted, erased, ...others] = JSON.parse(usersJson).map((user) => ({
  ...user, label: `account:${user.account}`, account: BigInt(`0x${user.account}`),
  aik: signPair(), ik: signPair(), auth: signPair().publicKey, suites: [HYBRID], hashes: [],
}));

async function call({ token }, method, path, body) {
  const headers = { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' };
  const response = await fetch(server + path, { method, headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
  return response.json();
}

const request = (label, options) =>
  call(owner, 'GET', `/v1/transparency/search?${searchQuery(label, options)}`);
const search = async (label, options) =>
  verifySearch(label, await request(label, options), options);

/** Publishes the user's next device list. Returns the search that proves it. */
async function publish(user) {
  const { account, device, aik, ik, auth, suites, hashes } = user;
  const list = signList({
    account, epoch: hashes.length + 1, previous: hashes.at(-1) ?? ZEROS, day: 20000,
    aik: aik.publicKey,
    devices: [{ device, ik: ik.publicKey, auth, suites, flags: PRIMARY,
      proof: prove(account, aik.publicKey, auth, ik) }],
  }, aik);
  await call(user, 'PUT', '/v1/devices/list', { list: toBase64url(list) });
  hashes.push(sha256(list));
  const result = await search(user.label);
  assert.deepEqual(result.value, hashes.at(-1));
  return result;
}

async function growLog(size) {
  let { log } = await search(owner.label);
  while (log.head.size < size) ({ log } = await publish(others.pop()));
  assert.equal(log.head.size, size);
  return log;
}

function flip(bytes, i) {
  const copy = Uint8Array.from(bytes);
  copy[i] ^= 1 << (i % 8);
  return copy;
}

const rejects = (label, response, options, expected, note) => assert.throws(
  () => verifySearch(label, response, options), { name: 'E2eeError', ...expected }, note);

/** Like search(), and checks that the proof fails if it has any other byte or length. */
async function searchAndTamper(label, options) {
  const response = await request(label, options);
  const result = verifySearch(label, response, options);
  const proof = fromBase64url(response.proof);
  const forgeries = [...Array.from(proof, (_, i) => flip(proof, i)), proof.subarray(0, -1),
    concat(proof, [0])];
  forgeries.forEach((forged, i) => rejects(label, { ...response, proof: toBase64url(forged) },
    options, {}, `forgery ${i} of ${searchQuery(label, options)}`));
  return { ...result, response };
}

// ---- One label, followed with state

const { label } = owner;
let state = {};
async function follow(options) {
  const result = await searchAndTamper(label, { ...state, ...options });
  state = { log: result.log, known: result.known };
  return result;
}
const valuesOf = ({ records }) => records.map(({ value }) => value);

assert.deepEqual((await search(erased.label)).value, ZEROS);
await growLog(3);
let result = await follow();
assert.deepEqual([result.positions, result.records, state.known.versions], [[2, 3], [], 0]);

await publish(owner);
const early = await growLog(5);
result = await follow({ reuse: true });
assert.ok(result.response.head, 'a changed label needs a new head');
assert.deepEqual([result.positions, result.value], [[4, 5], owner.hashes[0]]);
assert.ok(Math.abs(result.records[0].time - Date.now()) < 3600000);

await growLog(11);
assert.deepEqual((await follow()).positions, [6, 8, 10, 11]);
assert.deepEqual([state.known.since, state.known.checked], [5, 11]);

// Another search moves the pinned head, and the log then grows beyond it.
await growLog(13);
state.log = (await search(unlisted.label, { log: state.log })).log;
const { head: ahead } = await growLog(14);
result = await follow({ reuse: true, peer: early.head });
assert.deepEqual([result.response.head, result.positions, result.isPeerProven],
  [undefined, [12, 13], true]);
rejects(label, result.response, state, { code: 'malformed' });
assert.deepEqual((await follow({ reuse: true })).positions, []);
result = await follow({ reuse: true, peer: ahead });
assert.deepEqual([result.positions, result.isPeerProven], [[14], true]);
assert.equal((await follow({ peer: { ...ahead, size: 99 } })).isPeerProven, false);

// An audit of 19 versions takes two pages.
for (let size = 16; size <= 50; size += 2) {
  await publish(owner);
  await growLog(size);
}
await growLog(55);
result = await follow({ first: 2 });
assert.deepEqual(result.positions, [16, 32, 48, 52, 54, 55]);
assert.deepEqual(valuesOf(result), owner.hashes.slice(1, 17));
assert.deepEqual(valuesOf(await follow({ first: 18, reuse: true })), owner.hashes.slice(17));
assert.deepEqual(state.known, { ...state.known, versions: 19, since: 55, checked: 55 });
for (let first = 1; first <= 21; first++) {
  assert.deepEqual(valuesOf(await search(label, { ...state, first })),
    owner.hashes.slice(first - 1, first + 15));
}

// ---- The head in a message from the C client

const prekeys = maintain(NO_PREKEYS, owner, { oneTime: 0, kem: 0 }, Date.now());
await call(owner, 'PUT', '/v1/keys',
  { keys: toBase64url(encodePrekeys(unpublished(prekeys, owner))) });
execFileSync(program, args); // fetches the owner's keys, and pins the latest head
execFileSync(program, args);
let record = NO_SESSIONS;
let encoded;
for (const { from, key, body } of (await call(owner, 'GET', '/v1/sync')).items) {
  if (!key) continue;
  const [{ account, devices: [sender] }] = (await search(`account:${from}`)).lists;
  const received = await decrypt(owner, prekeys, { ...sender, account }, record,
    { ...key, bytes: fromBase64url(key.bytes) }, fromBase64url(body), Date.now());
  ({ record } = received);
  encoded = decodeContent(received.content).head ?? encoded;
}
const peer = decodeHead(state.log, encoded);
assert.deepEqual([peer.size, encodeHead(peer)], [55, encoded]);
assert.ok((await follow({ peer })).isPeerProven);
encoded.forEach((_, i) =>
  assert.throws(() => decodeHead(state.log, flip(encoded, i)), { code: 'signature' }));

// ---- Genuine responses that contradict the client's state

async function contradicts(options, message) {
  rejects(label, await request(label, options), options, { message });
}
const forked = { ...early.head, root: flip(early.head.root, 0) };
await contradicts({ log: { ...early, head: forked } }, /pinned log is inconsistent/);
await contradicts({ ...state, peer: forked }, /peer's log is inconsistent/);
await contradicts({ log: { ...early, head: { ...early.head, size: 56 } } }, /precedes/);
await contradicts({ log: { ...early, head: { ...early.head, epoch: 9 } } }, /another log/);
await contradicts({ log: { ...early, key: signPair().publicKey } }, /has not signed/);
await contradicts({ known: { ...state.known, versions: 7 } }, /known history is inconsistent/);
await contradicts({ known: { ...state.known, versions: 20 } }, /known history is longer/);
// The client was shown all versions at size 33, and the map lacks them afterwards.
await contradicts({ known: { ...state.known, since: 33, checked: 33 } }, /shrunk at size 34/);

// ---- Other forgeries

const genuine = await request(label);
rejects(unlisted.label, genuine, {}, { code: 'proof' });
rejects(label, { ...genuine, lists: (await request(label, { first: 18 })).lists.slice(0, 1) },
  {}, { message: /not the logged ones/ });
rejects(label, { ...genuine, head: genuine.head.replace('\n55\n', '\n54\n') }, {},
  { code: 'signature' });
assert.throws(() => verifySearch(label, genuine, {}, Date.now() + 2 * 86400000), { code: 'stale' });
const challenged = await request(label, { nonce: 7 });
verifySearch(label, challenged, { nonce: 7 });
rejects(label, challenged, { nonce: 8 }, { code: 'stale' });
const unwitnessed = genuine.head.replace(/— (?!quipu\/).*\n/g, '');
rejects(label, { ...await request(label, state), head: unwitnessed, witnesses: [], quorum: 0 },
  state, { message: /too few witnesses/ });

// A search at an unchanged head has no positions, so its history must be the known one.
const absent = await searchAndTamper(unlisted.label);
const fake = concat(bigEndian(Date.now(), 8), owner.hashes[0]);
const invented = concat([0, 0], bigEndian(1, 4), sha256(concat([0], fake)), [0, 1], fake, [0]);
rejects(unlisted.label, { proof: toBase64url(invented) },
  { log: absent.log, known: absent.known, reuse: true }, { message: /not that of the tree head/ });

// ---- Labels without a value

result = await searchAndTamper(erased.label, { first: 1 });
assert.deepEqual([result.records.length, result.value, result.lists], [2, ZEROS, []]);

// Lookups of absent labels end both at empty subtrees and at the leaves of other labels.
for (let i = 1; i <= 64; i++) {
  assert.equal((await search(`account:${i.toString(16).padStart(16, '0')}`)).known.versions, 0);
}
