// Verifies responses of GET /v1/transparency/search; see "Key transparency" in
// docs/reference/protocol.md. A search has these options, all of which may be absent:
//
//   log    {key, witnesses, quorum, cluster, head}: the pinned log, from the previous search
//   known  {versions, root, since, checked}: the label's history, from its previous search
//   peer   a head from decodeHead()
//   first, reuse, nonce  as in the request
//
// A head is {epoch, size, root, time, signature}, with the time in Unix seconds.

import { bigEndian, concat, same, utf8 } from './bytes.js';
import { readList } from './devlist.js';
import { fail } from './error.js';
import { fromBase64url, sha256, verify, verifyBare, ZEROS } from './primitives.js';

const RECORDS_MAX = 16;
const RECORD_BYTES = 40;
const RECENT_MS = 86400000;
const COSIGNATURE = 4; // the signature type of c2sp.org/tlog-cosignature
const UNKNOWN = { versions: 0, root: ZEROS, since: 0, checked: 0 };

const hash = (prefix, ...parts) => sha256(concat([prefix], ...parts));
const toNumber = (bytes) => bytes.reduce((n, byte) => n * 256 + byte, 0);
const fromBase64 = (text) => Uint8Array.from(atob(text), (c) => c.charCodeAt(0));
const check = (condition, message) => condition || fail('proof', message);

class Reader {
  constructor(bytes) {
    this.rest = bytes;
  }

  take(n) {
    if (n > this.rest.length) fail('malformed', 'the key log data is truncated');
    const taken = this.rest.subarray(0, n);
    this.rest = this.rest.subarray(n);
    return taken;
  }

  number(n) {
    return toNumber(this.take(n));
  }

  /** Reads a count and that many items of `n` bytes. */
  items(n = 32) {
    return Array.from({ length: this.number(1) }, () => this.take(n));
  }

  end() {
    if (this.rest.length > 0) fail('malformed', 'the key log data has trailing bytes');
  }
}

// ---- Merkle trees (RFC 9162, section 2.1). A tree is {size, root}.

/** Returns the largest power of two below `size`. */
function split(size) {
  let k = 1;
  while (2 * k < size) k *= 2;
  return k;
}

const next = (hashes) => hashes.pop() ?? fail('proof', 'a Merkle proof is too short');

function checkLastLeaf(leaf, size, tree, hashes) {
  const rootOf = (index, n) => {
    if (n === 1) return hash(0, leaf);
    const [k, sibling] = [split(n), next(hashes)];
    return index < k ? hash(1, rootOf(index, k), sibling)
      : hash(1, sibling, rootOf(index - k, n - k));
  };
  check(same(rootOf(size - 1, tree.size), tree.root) && hashes.length === 0,
    `entry ${size - 1} is not in the log`);
}

function checkConsistency(name, old, tree, hashes) {
  // Returns the old and the new root of a subtree with `n` leaves, of which `m` are old.
  const rootsOf = (m, n, isLeftmost) => {
    if (m === n) return Array(2).fill(isLeftmost ? old.root : next(hashes));
    const [k, sibling] = [split(n), next(hashes)];
    if (m <= k) {
      const [before, after] = rootsOf(m, k, isLeftmost);
      return [before, hash(1, after, sibling)];
    }
    return rootsOf(m - k, n - k, false).map((root) => hash(1, sibling, root));
  };
  check(old.size <= tree.size, `${name} is longer than the proven tree`);
  if (old.size > 0) {
    const [before, after] = rootsOf(old.size, tree.size, true);
    check(same(before, old.root) && same(after, tree.root), `${name} is inconsistent`);
  }
  check(hashes.length === 0, `the consistency proof of ${name} is too long`);
}

/** Checks that `leaves` are in `tree`, starting at index `start`. */
function checkRange(leaves, start, tree, hashes) {
  const rootOf = (from, to) => {
    if (to <= start || from >= start + leaves.length) return next(hashes);
    if (to - from === 1) return hash(0, leaves[from - start]);
    const middle = from + split(to - from);
    return hash(1, rootOf(from, middle), rootOf(middle, to));
  };
  hashes.reverse();
  check((leaves.length === 0 || same(rootOf(0, tree.size), tree.root)) && hashes.length === 0,
    'the records are not in the history');
}

// ---- tree heads

const originOf = (cluster, { epoch }) => `quipu/${cluster}/keys/${epoch}`;
const checkpointOf = (cluster, head) =>
  `${originOf(cluster, head)}\n${head.size}\n${btoa(String.fromCharCode(...head.root))}\n`;
const isCosigned = (key, checkpoint, { time, signature }) =>
  verifyBare(key, utf8(`cosignature/v1\ntime ${time}\n${checkpoint}`), signature);

/** Returns the valid {time, signature} of a key among a note's signature lines, if there is one. */
export function findCosignature(checkpoint, lines, { name, key }) {
  const id = sha256(concat(utf8(`${name}\n`), [COSIGNATURE], key)).subarray(0, 4);
  return lines.split('\n').filter((line) => line.startsWith(`— ${name} `))
    .map((line) => fromBase64(line.slice(name.length + 3)))
    .filter((bytes) => same(bytes.subarray(0, 4), id))
    .map((bytes) => ({ time: toNumber(bytes.subarray(4, 12)), signature: bytes.slice(12) }))
    .find((signed) => isCosigned(key, checkpoint, signed));
}

export function parseVerifierKey(text) {
  const [, name, key] = /^([^+]+)\+[0-9a-f]{8}\+(.+)$/.exec(text) ??
    fail('malformed', 'invalid witness key');
  return { name, key: fromBase64(key).subarray(1) };
}

/** Verifies a signed note with the keys of `log`, and returns `log` with that head. */
function readNote(log, note, now) {
  const match = /^(quipu\/([0-9a-f]{32})\/keys\/(\d+)\n(\d+)\n([\w+/]{43}=)\n)\n((?:— .+\n)+)$/
    .exec(note) ?? fail('malformed', 'the tree head is no checkpoint of a key log');
  const [, checkpoint, cluster, epoch, size, root, lines] = match;
  const head = { epoch: Number(epoch), size: Number(size), root: fromBase64(root) };
  if (checkpoint !== checkpointOf(cluster, head)) fail('malformed', 'noncanonical tree head');
  if (log.head && originOf(log.cluster, log.head) !== originOf(cluster, head)) {
    fail('identity', 'the tree head belongs to another log');
  }
  const own = findCosignature(checkpoint, lines, { name: originOf(cluster, head), key: log.key }) ??
    fail('signature', 'the log has not signed the tree head');
  const witnessed = [...new Set(log.witnesses)]
    .map((text) => findCosignature(checkpoint, lines, parseVerifierKey(text))).filter(Boolean);
  if (witnessed.length < log.quorum) fail('signature', 'too few witnesses have cosigned the head');
  const isRecent = ({ time }) => now - 1000 * time <= RECENT_MS;
  if (witnessed.filter(isRecent).length < log.quorum) {
    fail('stale', 'the cosignatures are over a day old');
  }
  return { ...log, cluster, head: { ...head, ...own } };
}

/** Encodes a head for the field `head` of a message. */
export const encodeHead = ({ epoch, size, root, time, signature }) =>
  concat(bigEndian(epoch, 4), bigEndian(size, 8), root, bigEndian(time, 8), signature);

/** Decodes the head in a message, and verifies that the pinned `log` has signed it. */
export function decodeHead(log, bytes) {
  const reader = new Reader(bytes);
  const head = { epoch: reader.number(4), size: reader.number(8), root: reader.take(32),
    time: reader.number(8), signature: reader.take(64) };
  reader.end();
  if (!isCosigned(log.key, checkpointOf(log.cluster, head), head)) {
    fail('signature', "the log has not signed the peer's tree head");
  }
  return head;
}

// ---- searches

function positionsOf({ since, checked }, size) {
  const sizes = new Set();
  for (let step = 1; step <= size; step *= 2) {
    sizes.add(Math.ceil(since / step) * step).add(Math.floor(size / step) * step);
  }
  return [...sizes].filter((n) => n > checked && n <= size).sort((a, b) => a - b);
}

/** Reads a lookup of `path` in the map with the given root, and returns the history there. */
function readLookup(reader, path, root) {
  const siblings = reader.items();
  const hasLeaf = reader.number(1);
  if (hasLeaf > 1) fail('malformed', 'invalid leaf flag');
  const leaf = hasLeaf ? reader.take(68) : null;
  const computed = siblings.reduceRight((node, sibling, depth) =>
    (path[depth >> 3] & (0x80 >> (depth & 7)) ? hash(3, sibling, node) : hash(3, node, sibling)),
  leaf ? hash(2, leaf) : ZEROS);
  check(same(computed, root), 'the lookup does not match the map');
  return leaf && same(leaf.subarray(0, 32), path)
    ? { size: toNumber(leaf.subarray(32, 36)), root: leaf.subarray(36) } : { size: 0, root: ZEROS };
}

function readRecords(reader, history, first) {
  const start = (first || Math.max(history.size, 1)) - 1;
  const records = reader.items(RECORD_BYTES);
  check(records.length === Math.max(0, Math.min(RECORDS_MAX, history.size - start)),
    'the response has the wrong number of records');
  checkRange(records, start, history, reader.items());
  return records.map((record, i) =>
    ({ version: start + i + 1, time: toNumber(record.subarray(0, 8)), value: record.slice(8) }));
}

/** Returns one device list per record, or none: those of an erased account are gone. */
function checkLists(label, records, encoded) {
  if (encoded.length === 0) return [];
  const lists = encoded.map((text) => readList(fromBase64url(text)));
  check(lists.length === records.length && lists.every(({ account, epoch, hash: value }, i) =>
    label === `account:${account.toString(16).padStart(16, '0')}` &&
    epoch === records[i].version && same(value, records[i].value)),
  'the device lists are not the logged ones');
  return lists;
}

/** Returns the query string of a search. */
export function searchQuery(label, { log, known = UNKNOWN, peer, first = 0, reuse, nonce = 0 } = {}) {
  const { versions, since, checked } = known;
  return `label=${label}&${new URLSearchParams({ from: log?.head.size ?? 0, peer: peer?.size ?? 0,
    versions, since, checked, first, reuse: reuse ? 1 : 0, nonce })}`;
}

/** Verifies the parsed JSON response to searchQuery(label, options), at `now` in Unix milliseconds.
 * Returns {log, known, records: [{version, time, value}], value, lists, positions, isPeerProven}.
 * `value` is that of the last returned record, or zeros. */
export function verifySearch(label, response, options = {}, now = Date.now()) {
  const { log: pinned, known = UNKNOWN, peer, first = 0, reuse, nonce } = options;
  const { key, witnesses = [], quorum = 0 } = response;
  const log = pinned && reuse && response.head === undefined ? pinned
    : readNote(pinned ?? { key: fromBase64url(key), witnesses, quorum }, response.head, now);
  const { head } = log;
  if (nonce && log !== pinned && !verify(log.key, fromBase64url(response.signature ?? ''),
    'quipu/1 key-log', bigEndian(nonce, 8), bigEndian(head.size, 8), head.root)) {
    fail('stale', 'the tree head is not signed for this request');
  }
  if (head.size < (pinned?.head.size ?? 0)) fail('stale', 'the tree head precedes the pinned one');

  const reader = new Reader(fromBase64url(response.proof));
  const isPeerProven = peer?.epoch === head.epoch && peer.size <= head.size;
  checkConsistency('the pinned log', pinned?.head ?? { size: 0 }, head, reader.items());
  checkConsistency("the peer's log", isPeerProven ? peer : { size: 0 }, head, reader.items());

  const history = { size: reader.number(4), root: reader.take(32) };
  let latest = { size: known.versions, root: known.root };
  checkConsistency('the known history', latest, history, reader.items());
  check(label !== 'oprf-key' || history.size <= 1, 'the key for discovery has changed');
  const records = readRecords(reader, history, first);

  const path = sha256(utf8(`quipu/1 map\0${label}`));
  const positions = positionsOf(known, head.size);
  for (const size of positions) {
    const entry = reader.take(32 + RECORD_BYTES + 32);
    checkLastLeaf(entry, size, head, reader.items());
    const there = readLookup(reader, path, entry.subarray(-32));
    checkConsistency(`the history at size ${size}`, there, history, reader.items());
    check(there.size >= latest.size, `the history has shrunk at size ${size}`);
    latest = there;
  }
  reader.end();
  // Without positions, only the known history connects the response to the log.
  check(latest.size === history.size && same(latest.root, history.root),
    'the history is not that of the tree head');

  const since = known.since > 0 && history.size === known.versions ? known.since : head.size;
  return {
    log, records, positions, isPeerProven, value: records.at(-1)?.value ?? ZEROS,
    known: { versions: history.size, root: history.root, since, checked: head.size },
    lists: checkLists(label, records, response.lists),
  };
}
