// Encryption at rest: rows under a master key, and secrets under a passphrase. The formats are
// specified in client/e2ee/vault.h and key_wrap.h.
//
//   row          nonce (24) | XChaCha20-Poly1305 ciphertext; the associated data binds the
//                table, row key and version, so rows cannot be swapped
//   wrapped key  CBOR {1: version, 2: passes, 3: KiB, 4: salt, 5: nonce, 6: ciphertext},
//                under a key derived with Argon2id

import sodium from 'libsodium-wrappers-sumo';
import { bigEndian, concat, isBytes, utf8 } from './bytes.js';
import { decode, encode } from './cbor.js';
import { fail } from './error.js';
import { aeadDecrypt, aeadEncrypt, equal, randomBytes, sha256, wipe } from './primitives.js';

const NONCE = 24;
const VERSION = 1;

/** Argon2id cost parameters. `memory` is in KiB. */
export const INTERACTIVE = { passes: 2, memory: 65536 }; // suitable for a browser
export const SENSITIVE = { passes: 4, memory: 1048576 }; // the highest that is accepted

// ---- rows

/** A row's context is {table, row: bytes, version}. A caller that tracks versions elsewhere can
 * use `version` to reject old copies. */
const associatedData = ({ table, row, version = 0 }) =>
  concat(utf8('quipu/1 store'), [0], bigEndian(table, 4), row, bigEndian(version, 8));

export function encryptRow(masterKey, context, data, random = randomBytes) {
  const nonce = random(NONCE);
  return concat(nonce, aeadEncrypt(masterKey, nonce, data, associatedData(context)));
}

export const decryptRow = (masterKey, context, encrypted) =>
  aeadDecrypt(masterKey, encrypted.subarray(0, NONCE), encrypted.subarray(NONCE),
    associatedData(context));

// ---- passphrase-based key wrapping

/** The passphrase is normalized so that all input methods produce the same bytes. */
function deriveKey(passphrase, salt, { passes, memory }) {
  return sodium.crypto_pwhash(32, passphrase.normalize('NFC'), salt, passes, memory * 1024,
    sodium.crypto_pwhash_ALG_ARGON2ID13);
}

function wrapSecret(purpose, passphrase, cost, secret, random) {
  if (passphrase === '') fail('malformed', 'the passphrase is empty');
  const [salt, nonce] = [random(16), random(NONCE)];
  const key = deriveKey(passphrase, salt, cost);
  const wrapped = aeadEncrypt(key, nonce, secret, utf8(`${purpose}\0`));
  wipe(key);
  return { 1: VERSION, 2: cost.passes, 3: cost.memory, 4: salt, 5: nonce, 6: wrapped };
}

function unwrapSecret(purpose, passphrase, wrapped) {
  const { 1: version, 2: passes, 3: memory, 4: salt, 5: nonce, 6: encrypted } = wrapped ?? {};
  if (version !== VERSION) fail('version', `unsupported wrapped key version ${version}`);
  const within = (value, min, max) =>
    Number.isInteger(value) && value >= min && value <= max;
  // Limit the cost, because the parameters are untrusted.
  if (!within(passes, 1, SENSITIVE.passes) || !within(memory, 8, SENSITIVE.memory) ||
      !isBytes(salt, 16) || !isBytes(nonce, NONCE) || !isBytes(encrypted)) {
    fail('malformed', 'the wrapped key is corrupt');
  }
  const key = deriveKey(passphrase, salt, { passes, memory });
  const secret = aeadDecrypt(key, nonce, encrypted, utf8(`${purpose}\0`));
  wipe(key);
  return secret;
}

/** Encodes the key file. If `passphrase` is null, the file contains the unencrypted key. */
export function exportMasterKey(key, passphrase, cost = INTERACTIVE, random = randomBytes) {
  return encode(passphrase === null ? { 1: VERSION, 2: key, 3: sha256(key).slice(0, 8) }
    : { 1: VERSION, 4: wrapSecret('quipu/1 master-key', passphrase, cost, key, random) });
}

export function importMasterKey(file, passphrase) {
  const { 1: version, 2: key, 3: check, 4: wrapped } = decode(file) ?? {};
  if (version !== VERSION) fail('version', `unsupported key file version ${version}`);
  if (wrapped) return unwrapSecret('quipu/1 master-key', passphrase ?? '', wrapped);
  if (!isBytes(key, 32) || !isBytes(check, 8) || !equal(sha256(key).slice(0, 8), check)) {
    fail('malformed', 'the key file is corrupt');
  }
  return key;
}
