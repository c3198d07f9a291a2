// An invitation into a group: a text that goes from hand to hand, also as a QR code; and the
// group's title, as its signed changes have it.  The C twins are client/e2ee/invitation.c and
// title.c, whose headers say what they are for.
//
//   invitation   quipu:group/1/ and in base64url: group (8) | seed of the link's key (32) |
//                begin of the hash of the change that made the link (16) | title

import { bigEndian, concat, same, utf8 } from './bytes.js';
import { refuse } from './error.js';
import { aeadSeal, fromBase64url, signPair, toBase64url } from './primitives.js';

const HEAD = 'quipu:group/';
const VERSION = '1';
const [SEED, MADE, TITLE] = [8, 40, 56]; // where they begin
const TITLE_MAX = 256;
const STEP = 64; // titles are padded to multiples of it
const NONCE = new Uint8Array(24); // a key seals one title
const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

export const invitationText = ({ group, seed, made, title = '' }) =>
  `${HEAD}${VERSION}/${toBase64url(concat(bigEndian(group, 8), seed, made, utf8(title)))}`;

function titleOf(bytes) {
  try {
    return decoder.decode(bytes);
  } catch {
    return refuse('malformed', 'title');
  }
}

/** {group: BigInt, seed, made, title} */
export function readInvitation(text) {
  const [, version, code] = /^quipu:group\/(\d+)\/([\w-]+)$/.exec(text) ??
    refuse('malformed', 'no invitation');
  if (version !== VERSION) refuse('version', `an invitation of version ${version}`);
  const bytes = fromBase64url(code);
  if (bytes.length < TITLE || bytes.length > TITLE + TITLE_MAX || bytes[0] < 0x80 ||
      bytes.subarray(TITLE).includes(0)) refuse('malformed', 'invitation');
  const group = bytes.subarray(0, SEED).reduce((n, byte) => n * 256n + BigInt(byte), 0n);
  return { group, seed: bytes.slice(SEED, MADE), made: bytes.slice(MADE, TITLE),
    title: titleOf(bytes.subarray(TITLE)) };
}

/** What signs a join (group.js), and as `data` of a link change its public half. */
export const linkPair = ({ seed }) => signPair(() => seed);

/** Did the server lead us into another group that has the same link?  `change` is one of the
 * history that came after we joined. */
export const isMisled = (invitation, { action, data, hash }) =>
  action === 'link' && same(data, linkPair(invitation).publicKey) &&
  !same(hash.subarray(0, TITLE - MADE), invitation.made);

/** `data` of a title change.  Members get key and text in a message, kind GROUP. */
export function sealTitle(key, group, title) {
  const text = utf8(title);
  const padded = new Uint8Array(Math.floor(text.length / STEP) * STEP + STEP);
  padded.set(text);
  padded[text.length] = 0x80;
  return aeadSeal(key, NONCE, padded,
    concat(utf8('quipu/1 group-title'), [0], bigEndian(group, 8)));
}

/** Is the text the one that was sealed? */
export const isTitle = (sealed, key, group, title) => same(sealed, sealTitle(key, group, title));
