// Links a new device to an account, as specified in client/e2ee/account/linking.h.
//
// The new device posts a link request with its public keys, and shows their hash in a QR code.
// The primary device scans the code, verifies the request, and encrypts a grant with the
// account's secrets. The user then compares six digits on both devices.
//
// The server relays both messages. It cannot read the grant or substitute keys, because the
// hash travels out of band.

import { concat, isBytes } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { fail } from './error.js';
import { aeadDecrypt, aeadEncrypt, equal, fromBase64url, hkdf, randomBytes, sha256, toBase64url,
  xwingDecapsulate, xwingEncapsulate, xwingPublic, ZEROS } from './primitives.js';

const KEM_CT = 1120;
const NONCE = new Uint8Array(24); // each key encrypts only one grant
const URL = /^quipu:link\?v=1&id=([\w-]{22})&h=([\w-]{43})$/;

const REQUEST_FIELDS = { 1: 16, 2: 1216, 3: 32, 4: 32 }; // field sizes in bytes

/** Generates the new device's KEM key pair: the public key `kem` and the private `seed`. */
export function start(random = randomBytes) {
  const seed = random(32);
  return { kem: xwingPublic(seed), seed };
}

/** Encodes the link ID and the device's public keys. */
export const encodeRequest = ({ id, kem, ik, auth }) => encode({ 1: id, 2: kem, 3: ik, 4: auth });

/** Decodes a link request into {id, kem, ik, auth}. */
export function decodeRequest(request) {
  const fields = decode(request);
  if (Object.keys(fields ?? {}).length !== 4 ||
      !Object.entries(REQUEST_FIELDS).every(([key, length]) => isBytes(fields[key], length))) {
    fail('malformed', 'invalid link request');
  }
  const { 1: id, 2: kem, 3: ik, 4: auth } = fields;
  return { id, kem, ik, auth };
}

/** Returns the contents of the QR code: the link ID and the hash of the keys. */
function codeOf({ id, kem, ik, auth }) {
  return concat(id, sha256(concat(kem, ik, auth)));
}

export function qrCode(request) {
  const code = codeOf(decodeRequest(request));
  const [id, hash] = [code.subarray(0, 16), code.subarray(16)].map(toBase64url);
  return `quipu:link?v=1&id=${id}&h=${hash}`;
}

/** Derives the grant's encryption key and the confirmation digits. */
function derive(secret) {
  const [a, b, c, d] = hkdf(ZEROS, secret, 'quipu/1 link-confirm', 4);
  const number = ((a * 256 + b) * 256 + c) * 256 + d;
  const digits = String(number % 1000000).padStart(6, '0');
  return [hkdf(ZEROS, secret, 'quipu/1 link', 32), digits];
}

/** Encrypts a grant {account: BigInt, aik, list, stateKey} on the primary device, and
 * returns {encrypted, digits}. Throws if the request does not match the scanned code. */
export function encryptGrant(request, scanned, grant, random = randomBytes) {
  const [, id, hash] = URL.exec(scanned) ?? fail('malformed', 'not a device link code');
  const keys = decodeRequest(request);
  const code = codeOf(keys);
  if (!equal(code, concat(fromBase64url(id), fromBase64url(hash)))) {
    fail('identity', 'the keys from the server do not match the scanned code');
  }
  const { ciphertext, sharedSecret } = xwingEncapsulate(keys.kem, random);
  const [key, digits] = derive(sharedSecret);
  const { account, aik, list, stateKey } = grant;
  const plain = encode({ 1: account, 2: aik, 3: list, 4: stateKey });
  return { encrypted: concat(ciphertext, aeadEncrypt(key, NONCE, plain, code)), digits };
}

/** Decrypts the grant on the new device and returns {grant, digits}. */
export function decryptGrant(request, seed, encrypted) {
  if (encrypted.length < KEM_CT + 16) fail('malformed', 'the link grant is truncated');
  const [key, digits] = derive(xwingDecapsulate(seed, encrypted.subarray(0, KEM_CT)));
  const plain = aeadDecrypt(key, NONCE, encrypted.subarray(KEM_CT), codeOf(decodeRequest(request)));
  const { 1: account, 2: aik, 3: list, 4: stateKey, ...rest } = decode(plain);
  if (Object.keys(rest).length || !isUint(account) || !isBytes(aik, 32) ||
      !isBytes(list) || !isBytes(stateKey, 32)) {
    fail('malformed', 'invalid link grant');
  }
  return { grant: { account: BigInt(account), aik, list, stateKey }, digits };
}
