// State at rest: rows sealed under a master key, and secrets behind a passphrase.  The C
// twins are client/e2ee/vault.c, client/e2ee/key_wrap.c and recovery.c.
//
//   row   nonce (24) | XChaCha20-Poly1305 box; table, row and version are authenticated,
//         so that no row can stand in another's place
//   box   CBOR {1: version, 2: passes, 3: KiB, 4: salt, 5: nonce, 6: box}; Argon2id makes
//         the key, so that each guess costs time and memory

import sodium from 'libsodium-wrappers-sumo';
import { bigEndian, concat, isBytes, utf8 } from './bytes.js';
import { decode, encode } from './cbor.js';
import { refuse } from './error.js';
import { aeadOpen, aeadSeal, equal, randomBytes, sha256, wipe } from './primitives.js';

const NONCE = 24;
const VERSION = 1;

/** What one guess costs: {passes, memory in KiB}. */
export const INTERACTIVE = { passes: 2, memory: 65536 }; // in a browser
export const SENSITIVE = { passes: 4, memory: 1048576 }; // seconds; to recover an account

// ---- rows

/** place {table, row: bytes, version}; a version that is known from elsewhere makes an old
 * copy of the row fail. */
const placed = ({ table, row, version = 0 }) =>
  concat(utf8('quipu/1 store'), [0], bigEndian(table, 4), row, bigEndian(version, 8));

export function sealRow(masterKey, place, data, random = randomBytes) {
  const nonce = random(NONCE);
  return concat(nonce, aeadSeal(masterKey, nonce, data, placed(place)));
}

export const openRow = (masterKey, place, sealed) =>
  aeadOpen(masterKey, sealed.subarray(0, NONCE), sealed.subarray(NONCE), placed(place));

// ---- behind a passphrase

/** The same bytes from every keyboard. */
function keyOf(passphrase, salt, { passes, memory }) {
  return sodium.crypto_pwhash(32, passphrase.normalize('NFC'), salt, passes, memory * 1024,
    sodium.crypto_pwhash_ALG_ARGON2ID13);
}

function lock(purpose, passphrase, cost, secret, random) {
  if (passphrase === '') refuse('malformed', 'an empty passphrase');
  const [salt, nonce] = [random(16), random(NONCE)];
  const key = keyOf(passphrase, salt, cost);
  const box = aeadSeal(key, nonce, secret, utf8(`${purpose}\0`));
  wipe(key);
  return { 1: VERSION, 2: cost.passes, 3: cost.memory, 4: salt, 5: nonce, 6: box };
}

function unlock(purpose, passphrase, box) {
  const { 1: version, 2: passes, 3: memory, 4: salt, 5: nonce, 6: sealed } = box ?? {};
  if (version !== VERSION) refuse('version', `a passphrase's box of version ${version}`);
  const within = (value, least, most) =>
    Number.isInteger(value) && value >= least && value <= most;
  // Nobody should be made to compute more than the dearest.
  if (!within(passes, 1, SENSITIVE.passes) || !within(memory, 8, SENSITIVE.memory) ||
      !isBytes(salt, 16) || !isBytes(nonce, NONCE) || !isBytes(sealed)) {
    refuse('malformed', 'a damaged box');
  }
  const key = keyOf(passphrase, salt, { passes, memory });
  const secret = aeadOpen(key, nonce, sealed, utf8(`${purpose}\0`));
  wipe(key);
  return secret;
}

/** The key file of a store; without a passphrase its bytes are the secret. */
export function sealMasterKey(key, passphrase, cost = INTERACTIVE, random = randomBytes) {
  return encode(passphrase === null ? { 1: VERSION, 2: key, 3: sha256(key).slice(0, 8) }
    : { 1: VERSION, 4: lock('quipu/1 master-key', passphrase, cost, key, random) });
}

export function openMasterKey(file, passphrase) {
  const { 1: version, 2: key, 3: check, 4: box } = decode(file) ?? {};
  if (version !== VERSION) refuse('version', `key file of version ${version}`);
  if (box) return unlock('quipu/1 master-key', passphrase ?? '', box);
  if (!isBytes(key, 32) || !isBytes(check, 8) || !equal(sha256(key).slice(0, 8), check)) {
    refuse('malformed', 'a damaged key file');
  }
  return key;
}

/** What brings an account back when all its devices are lost: {account: BigInt, aikSeed,
 * stateKey}.  The server keeps it. */
export function sealRecovery(secrets, passphrase, cost = SENSITIVE, random = randomBytes) {
  const { account, aikSeed, stateKey } = secrets;
  const clear = encode({ 1: account, 2: aikSeed, 3: stateKey });
  return encode(lock('quipu/1 recovery', passphrase, cost, clear, random));
}

export function openRecovery(box, passphrase) {
  const { 1: account, 2: aikSeed, 3: stateKey } =
    decode(unlock('quipu/1 recovery', passphrase, decode(box)));
  return { account: BigInt(account), aikSeed, stateKey };
}
