// Signed profiles and the entries of a group's table of profile keys; see "Profiles" and "Profile
// keys of a group" in docs/reference/protocol.md.
//
//   profile  {version, name, picture, unknown}: `unknown` has the map keys of a later format
//   signer   {list: the encoded device list, device, ik: the device's key pair}

import * as blob from './blob.js';
import { bigEndian, concat, isBytes, toHex, utf8 } from './bytes.js';
import { decode, encode } from './cbor.js';
import { readSignerList } from './devlist.js';
import { fail } from './error.js';
import { hasFingerprint, hasOlderList, listIdentity } from './group.js';
import { aeadDecrypt, aeadEncrypt, hkdf, randomBytes, sign, verify, ZEROS } from './primitives.js';

const KEY_BYTES = 16;
const NAME_MAX = 128;
const PICTURE_MAX = 12288;
const SIGNATURE = 64;
const LABEL = 'quipu/1 profile';

// ---- profiles

export const deriveKey = (stateKey) => blob.deriveKey('profile', stateKey).slice(0, KEY_BYTES);
const cipherKey = (key) => hkdf(ZEROS, key, 'quipu/1 profile', 32);

export function encrypt(key, account, profile, { list, device, ik }, random = randomBytes) {
  const { version, name, picture, unknown } = profile;
  const map = encode({ 1: encode({ ...unknown, 1: version, 2: name, 3: picture }), 2: list,
    3: device });
  return blob.encrypt(cipherKey(key), account, concat(map, sign(ik.secretKey, LABEL, map)), random);
}

function decodeProfile(bytes) {
  const { 1: version, 2: name, 3: picture, ...unknown } = decode(bytes) ?? {};
  const fits = (value, max) => isBytes(value) && value.length > 0 && value.length <= max;
  if (!Number.isSafeInteger(version) || version < 1 ||
      name !== undefined && !(typeof name === 'string' && fits(utf8(name), NAME_MAX)) ||
      picture !== undefined && !fits(picture, PICTURE_MAX)) fail('malformed', 'invalid profile');
  return { version, name, picture, unknown };
}

/** Returns {profile, signer}. `known` is the account's identity as the reader knows it, and
 * `signer` is the identity of the profile's list (see group.js). */
export function decrypt(key, account, known, encrypted) {
  const plaintext = blob.decrypt(cipherKey(key), account, encrypted);
  const [map, signature] = [plaintext.subarray(0, -SIGNATURE), plaintext.subarray(-SIGNATURE)];
  const { 1: profile, 2: encodedList, 3: device } = decode(map) ?? {};
  if (!isBytes(profile) || !isBytes(encodedList)) fail('malformed', 'invalid signed profile');
  const list = readSignerList(encodedList);
  const ik = list.devices.find((listed) => listed.device === device)?.ik;
  if (!ik || !verify(ik, signature, LABEL, map)) {
    fail('signature', `invalid profile signature from device ${device}`);
  }
  const signer = listIdentity(list);
  if (!hasFingerprint(signer, known) || hasOlderList(signer, known)) {
    fail('identity', 'the profile is signed under another identity key or an older device list');
  }
  return { profile: decodeProfile(profile), signer };
}

// ---- profile keys of a group. An entry is: account (8) | random (8) | ciphertext (32)

const entryKey = (tableKey) => hkdf(ZEROS, tableKey, 'quipu/1 group-profile-key', 32);
const entryNonce = (group, entry) => concat(bigEndian(group, 8), entry.subarray(0, 16));

export function encryptEntry(tableKey, group, { account, key }, random = randomBytes) {
  const start = concat(bigEndian(account, 8), random(8));
  return concat(start, aeadEncrypt(entryKey(tableKey), entryNonce(group, start), key));
}

/** Returns {account, key}. */
export function decryptEntry(tableKey, group, entry) {
  if (entry.length !== 48) fail('malformed', `invalid profile key entry: ${entry.length} bytes`);
  return {
    account: BigInt(`0x${toHex(entry.subarray(0, 8))}`),
    key: aeadDecrypt(entryKey(tableKey), entryNonce(group, entry), entry.subarray(16)),
  };
}
