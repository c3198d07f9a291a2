// OMEMO 2 payload encryption (XEP-0384). The content is encrypted once for all devices, and its
// key and MAC are sent to each device through a ratchet session.

import sodium from 'libsodium-wrappers-sumo';
import { concat } from './bytes.js';
import { fail } from './error.js';
import { aesDecrypt, aesEncrypt, checkTag, messageKeys, randomBytes, tag } from './primitives.js';

const KEY_BYTES = 32;
const PAD_TO = 128; // hides the exact length
const INFO = 'OMEMO Payload';

/** Pads with 0x80 and zeros to a multiple of 128 bytes. */
export const pad = (content) => sodium.pad(content, PAD_TO);

export function unpad(padded) {
  try {
    return sodium.unpad(padded, PAD_TO);
  } catch {
    return fail('malformed', 'invalid payload padding');
  }
}

/** Returns {body, secret}: the ciphertext, and the 48 bytes of key and MAC. */
export async function encrypt(content, random = randomBytes) {
  const key = random(KEY_BYTES);
  const keys = messageKeys(key, INFO);
  const body = await aesEncrypt(keys, pad(content));
  return { body, secret: concat(key, tag(keys, body)) };
}

export async function decrypt(body, secret) {
  if (secret.length !== KEY_BYTES + 16) fail('malformed', 'the payload key has the wrong length');
  const keys = messageKeys(secret.subarray(0, KEY_BYTES), INFO);
  if (!checkTag(keys, secret.subarray(KEY_BYTES), body)) fail('mac', 'invalid payload MAC');
  return unpad(await aesDecrypt(keys, body));
}
