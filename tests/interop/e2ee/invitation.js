// Group invite links and encrypted group titles. client/e2ee/group/invitation.h and title.h describe
// the design. A link is "quipu:group/1/" followed by these bytes in base64url:
//
//   group (8) | invite key seed (32) | hash of the change that created it (16) | title

import { bigEndian, concat, same, utf8 } from './bytes.js';
import { fail } from './error.js';
import { aeadEncrypt, fromBase64url, sha256, signPair, toBase64url } from './primitives.js';

const PREFIX = 'quipu:group/';
const VERSION = '1';
const [SEED, HASH, TITLE] = [8, 40, 56]; // byte offsets
const TITLE_MAX = 256;
const PAD_BLOCK = 64; // titles are padded to a multiple of this
const NONCE = new Uint8Array(24); // each key encrypts only one title
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const invitationText = ({ group, seed, changeHash, title = '' }) =>
  `${PREFIX}${VERSION}/${toBase64url(concat(bigEndian(group, 8), seed, changeHash, utf8(title)))}`;

function decodeTitle(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return fail('malformed', 'the invitation title is not UTF-8');
  }
}

/** Parses a link into {group: BigInt, seed, changeHash, title}. */
export function readInvitation(text) {
  const [, version, code] = /^quipu:group\/(\d+)\/([\w-]+)$/.exec(text) ??
    fail('malformed', 'not a group invite link');
  if (version !== VERSION) fail('version', `unsupported invite link version ${version}`);
  const bytes = fromBase64url(code);
  if (bytes.length < TITLE || bytes.length > TITLE + TITLE_MAX || bytes[0] < 0x80 ||
      bytes.subarray(TITLE).includes(0)) fail('malformed', 'invalid invite link');
  const group = bytes.subarray(0, SEED).reduce((n, byte) => n * 256n + BigInt(byte), 0n);
  return { group, seed: bytes.slice(SEED, HASH), changeHash: bytes.slice(HASH, TITLE),
    title: decodeTitle(bytes.subarray(TITLE)) };
}

/** Returns the key pair that signs a join. Its public key is the `data` of a link change. */
export const inviteKeyPair = ({ seed }) => signPair(() => seed);

/** Returns true if a change creates the invitation's key but has the wrong hash, which means
 * that the server substituted the group. Apply it to each change fetched after joining. */
export const hashMismatch = (invitation, { action, data, hash }) =>
  action === 'link' && same(data, inviteKeyPair(invitation).publicKey) &&
  !same(hash.subarray(0, TITLE - HASH), invitation.changeHash);

/** Returns the `data` of a title change. Members receive the key, the title and the optional
 * picture and description in a GROUP message. */
export function encryptTitle(key, group, title, picture = new Uint8Array(), description = '') {
  const extras = picture.length || description
    ? sha256(concat(sha256(picture), utf8(description))) : [];
  const text = utf8(title);
  const padded = new Uint8Array(Math.floor(text.length / PAD_BLOCK) * PAD_BLOCK + PAD_BLOCK);
  padded.set(text);
  padded[text.length] = 0x80;
  return aeadEncrypt(key, NONCE, padded,
    concat(utf8('quipu/1 group-title'), [0], bigEndian(group, 8), extras));
}

/** Returns true if `encrypted` is the encryption of `title`, `picture` and `description`. */
export const titleMatches = (encrypted, key, group, title, picture, description) =>
  same(encrypted, encryptTitle(key, group, title, picture, description));
