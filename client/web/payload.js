// A message's content, encrypted once for all devices.  Its key and tag then go to each
// device through that device's session.

import sodium from 'libsodium-wrappers-sumo';
import { concat } from './bytes.js';
import { refuse } from './error.js';
import { aesDecrypt, aesEncrypt, checkTag, messageKeys, randomBytes, tag } from './primitives.js';

const KEY_BYTES = 32;
const PAD_TO = 128; // so that the length tells little
const INFO = 'OMEMO Payload';

/** 0x80 and zeros, up to a multiple of 128 bytes. */
export const pad = (content) => sodium.pad(content, PAD_TO);

export function unpad(padded) {
  try {
    return sodium.unpad(padded, PAD_TO);
  } catch {
    return refuse('malformed', 'padding');
  }
}

/** {body, secret}: the ciphertext, and the 48 bytes for the sessions. */
export async function seal(content, random = randomBytes) {
  const key = random(KEY_BYTES);
  const keys = messageKeys(key, INFO);
  const body = await aesEncrypt(keys, pad(content));
  return { body, secret: concat(key, tag(keys, body)) };
}

export async function open(body, secret) {
  if (secret.length !== KEY_BYTES + 16) refuse('malformed', 'no key of a payload');
  const keys = messageKeys(secret.subarray(0, KEY_BYTES), INFO);
  if (!checkTag(keys, secret.subarray(KEY_BYTES), body)) refuse('mac', 'another payload');
  return unpad(await aesDecrypt(keys, body));
}
