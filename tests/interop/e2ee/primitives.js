// Cryptographic primitives with input validation. They wrap libsodium, add HKDF, which its
// JavaScript build lacks, and use WebCrypto for AES-256-CBC.

import sodium from 'libsodium-wrappers-sumo';
import { bigEndian, concat, utf8 } from './bytes.js';
import { fail } from './error.js';

await sodium.ready;

export const ZEROS = new Uint8Array(32); // the default HKDF salt
export const MAC_BYTES = 16;

export const randomBytes = (n) => sodium.randombytes_buf(n);
export const sha256 = (bytes) => sodium.crypto_hash_sha256(bytes);
export const sha512 = (bytes) => sodium.crypto_hash_sha512(bytes);
/** Compares in constant time. */
export const equal = (a, b) => a.length === b.length && sodium.memcmp(a, b);
/** Zeroes the arrays. This is best effort, because the runtime may hold copies. */
export const wipe = (...secrets) => secrets.forEach((s) => sodium.memzero(s));

/** Encodes canonical base64url without padding. */
export const toBase64url = (bytes) =>
  sodium.to_base64(bytes, sodium.base64_variants.URLSAFE_NO_PADDING);
export function fromBase64url(text) {
  try {
    return sodium.from_base64(text, sodium.base64_variants.URLSAFE_NO_PADDING);
  } catch {
    return fail('malformed', 'invalid base64url');
  }
}

/** HMAC-SHA-256 of all parts with a key of any length. */
export function hmac(key, ...parts) {
  const state = sodium.crypto_auth_hmacsha256_init(key);
  for (const part of parts) sodium.crypto_auth_hmacsha256_update(state, part);
  return sodium.crypto_auth_hmacsha256_final(state);
}

/** RFC 5869 with SHA-256; `info` is text or bytes. */
export function hkdf(salt, ikm, info, length) {
  const prk = hmac(salt, ikm);
  const out = new Uint8Array(length);
  const label = typeof info === 'string' ? utf8(info) : info;
  let block = new Uint8Array(0);
  for (let offset = 0, i = 1; offset < length; offset += 32, i++) {
    block = hmac(prk, block, label, bigEndian(i, 1));
    out.set(block.subarray(0, length - offset), offset);
  }
  wipe(prk, block);
  return out;
}

// ---- X25519

export const dhPublic = (secretKey) => sodium.crypto_scalarmult_base(secretKey);

export function dhPair(random = randomBytes) {
  const secretKey = random(32);
  return { publicKey: dhPublic(secretKey), secretKey };
}

/** Returns true if the key is below 2^255 - 19. RFC 7748 accepts larger values, but then one key
 * would have several encodings. */
export function isCanonical(publicKey) {
  if (publicKey.length !== 32 || publicKey[31] > 0x7f) return false;
  return publicKey[31] !== 0x7f || publicKey[0] < 0xed ||
    publicKey.subarray(1, 31).some((byte) => byte !== 0xff);
}

export function dh(secretKey, publicKey) {
  if (!isCanonical(publicKey)) fail('malformed', 'X25519 key is not canonical');
  try {
    return sodium.crypto_scalarmult(secretKey, publicKey);
  } catch {
    return fail('malformed', 'X25519 key has small order');
  }
}

// ---- Ed25519

export function signPair(random = randomBytes) {
  const { publicKey, privateKey } = sodium.crypto_sign_seed_keypair(random(32));
  return { publicKey, secretKey: privateKey };
}

export const signBare = (secretKey, bytes) =>
  sodium.crypto_sign_detached(bytes, secretKey);

export function verifyBare(publicKey, bytes, signature) {
  return publicKey.length === 32 && signature.length === 64 &&
    sodium.crypto_sign_verify_detached(signature, bytes, publicKey);
}

/** Returns true if the key is canonical, on the curve and in the prime-order subgroup. */
export const isValidPoint = (publicKey) =>
  sodium.crypto_core_ed25519_is_valid_point(publicKey);

/** Prefixes the signed data with a label and a zero byte, for domain separation. */
const labeled = (label, body) => concat(utf8(label), Uint8Array.of(0), ...body);

export const sign = (secretKey, label, ...body) =>
  signBare(secretKey, labeled(label, body));
export const verify = (publicKey, signature, label, ...body) =>
  verifyBare(publicKey, labeled(label, body), signature);

/** This and the next function convert Ed25519 keys to X25519. */
export const dhSecretOf = (secretKey) =>
  sodium.crypto_sign_ed25519_sk_to_curve25519(secretKey);
export function dhPublicOf(publicKey) {
  try {
    return sodium.crypto_sign_ed25519_pk_to_curve25519(publicKey);
  } catch {
    return fail('malformed', 'invalid Ed25519 public key');
  }
}

// ---- ML-KEM-768; a private key is kept as its 64-byte seed

export const KEM_PUBLIC_BYTES = 1184;
export const KEM_CIPHERTEXT_BYTES = 1088;

export function kemPair(seed) {
  const { publicKey, privateKey } = sodium.crypto_kem_mlkem768_seed_keypair(seed);
  return { publicKey, secretKey: privateKey };
}

export function kemEncapsulate(publicKey, random = randomBytes) {
  try {
    return sodium.crypto_kem_mlkem768_enc_deterministic(publicKey, random(32));
  } catch {
    return fail('malformed', 'invalid ML-KEM-768 public key');
  }
}

export function kemDecapsulate(seed, ciphertext) {
  if (ciphertext.length !== KEM_CIPHERTEXT_BYTES) {
    fail('malformed', `invalid ML-KEM-768 ciphertext length: ${ciphertext.length} bytes`);
  }
  const { secretKey } = kemPair(seed);
  const secret = sodium.crypto_kem_mlkem768_dec(ciphertext, secretKey);
  wipe(secretKey);
  return secret;
}

// ---- X-Wing: ML-KEM-768 with X25519; the private key is its seed

export const xwingPublic = (seed) => sodium.crypto_kem_xwing_seed_keypair(seed).publicKey;
export const xwingDecapsulate = (seed, ciphertext) =>
  sodium.crypto_kem_xwing_dec(ciphertext, seed);
export function xwingEncapsulate(publicKey, random = randomBytes) {
  try {
    return sodium.crypto_kem_xwing_enc_deterministic(publicKey, random(64));
  } catch {
    return fail('malformed', 'invalid X-Wing public key');
  }
}

// ---- XChaCha20-Poly1305

export const aeadEncrypt = (key, nonce, plaintext, ad = null) =>
  sodium.crypto_aead_xchacha20poly1305_ietf_encrypt(plaintext, ad, null, nonce, key);
export function aeadDecrypt(key, nonce, ciphertext, ad = null) {
  try {
    return sodium.crypto_aead_xchacha20poly1305_ietf_decrypt(null, ciphertext, ad, nonce, key);
  } catch {
    return fail('mac', 'cannot decrypt: wrong key or corrupt data');
  }
}

// ---- AES-256-CBC with HMAC-SHA-256 truncated to 16 bytes, as in OMEMO

/** Derives the cipher key, MAC key and IV of one message. */
export function messageKeys(ikm, info) {
  const okm = hkdf(ZEROS, ikm, info, 80);
  return { cipher: okm.slice(0, 32), mac: okm.slice(32, 64), iv: okm.slice(64) };
}

const aesKey = (keys, usage) =>
  crypto.subtle.importKey('raw', keys.cipher, 'AES-CBC', false, [usage]);

export async function aesEncrypt(keys, plaintext) {
  const key = await aesKey(keys, 'encrypt');
  return new Uint8Array(
    await crypto.subtle.encrypt({ name: 'AES-CBC', iv: keys.iv }, key, plaintext));
}

/** Verify the MAC first, to avoid a padding oracle. */
export async function aesDecrypt(keys, ciphertext) {
  const key = await aesKey(keys, 'decrypt');
  try {
    return new Uint8Array(
      await crypto.subtle.decrypt({ name: 'AES-CBC', iv: keys.iv }, key, ciphertext));
  } catch {
    return fail('malformed', 'invalid AES-CBC padding');
  }
}

export const tag = (keys, ...parts) => hmac(keys.mac, ...parts).slice(0, MAC_BYTES);

export function checkTag(keys, mac, ...parts) {
  return mac.length === MAC_BYTES && equal(mac, tag(keys, ...parts));
}
