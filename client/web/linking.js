// A new device joins an account: it shows a QR code, a primary device scans it.
//
//   new device                          server            primary device
//   keys ---------------------------->  gives the link an id
//   QR: quipu:link?v=1&id=ID&h=HASH ~~~~~~~~~~~~~~~~~~~>  scans
//                                       offer ----------> same hash? seals the grant,
//   opens it  <----------------------   grant <---------- publishes the longer list
//   both show six digits, and the user looks whether they are equal
//
// The server carries everything and can neither read the grant nor put other keys into
// the offer, as their hash came by eye.  The C twin is client/e2ee/linking.c.

import { concat, isBytes } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { pointer } from './content.js';
import { refuse } from './error.js';
import { aeadOpen, aeadSeal, equal, fromBase64url, hkdf, randomBytes, sha256, toBase64url,
  xwingDecapsulate, xwingEncapsulate, xwingPublic, ZEROS } from './primitives.js';

const KEM_CT = 1120;
const NONCE = new Uint8Array(24); // each key seals one grant
const URL = /^quipu:link\?v=1&id=([\w-]{22})&h=([\w-]{43})$/;

const OFFER = { 1: 16, 2: 1216, 3: 32, 4: 32 }; // bytes

/** On the new device: {kem, seed}; the seed stays. */
export function start(random = randomBytes) {
  const seed = random(32);
  return { kem: xwingPublic(seed), seed };
}

/** With the link's id and the public halves of the device's keys. */
export const offerOf = ({ id, kem, ik, auth }) => encode({ 1: id, 2: kem, 3: ik, 4: auth });

/** {id, kem, ik, auth} of an offer. */
export function readOffer(offer) {
  const fields = decode(offer);
  if (Object.keys(fields ?? {}).length !== 4 ||
      !Object.entries(OFFER).every(([key, length]) => isBytes(fields[key], length))) {
    refuse('malformed', 'no offer to link a device');
  }
  const { 1: id, 2: kem, 3: ik, 4: auth } = fields;
  return { id, kem, ik, auth };
}

/** The link's id and the hash of the keys: what goes by eye. */
function codeOf({ id, kem, ik, auth }) {
  return concat(id, sha256(concat(kem, ik, auth)));
}

export function qrCode(offer) {
  const code = codeOf(readOffer(offer));
  const [id, hash] = [code.subarray(0, 16), code.subarray(16)].map(toBase64url);
  return `quipu:link?v=1&id=${id}&h=${hash}`;
}

/** Key and digits. */
function derive(secret) {
  const [a, b, c, d] = hkdf(ZEROS, secret, 'quipu/1 link-confirm', 4);
  const number = ((a * 256 + b) * 256 + c) * 256 + d;
  const digits = String(number % 1000000).padStart(6, '0');
  return [hkdf(ZEROS, secret, 'quipu/1 link', 32), digits];
}

/** On the primary device: {sealed, digits}.  grant {account: BigInt, aik, list, stateKey,
 * archive: pointer or absent}.  Refused when the server's offer is not what was scanned. */
export function seal(offer, scanned, grant, random = randomBytes) {
  const [, id, hash] = URL.exec(scanned) ?? refuse('malformed', 'no code to link a device');
  const keys = readOffer(offer);
  const code = codeOf(keys);
  if (!equal(code, concat(fromBase64url(id), fromBase64url(hash)))) {
    refuse('identity', 'the keys are not those of the device that was scanned');
  }
  const { ciphertext, sharedSecret } = xwingEncapsulate(keys.kem, random);
  const [key, digits] = derive(sharedSecret);
  const { account, aik, list, stateKey, archive } = grant;
  const clear = encode({ 1: account, 2: aik, 3: list, 4: stateKey,
    5: archive && pointer.put(archive) });
  return { sealed: concat(ciphertext, aeadSeal(key, NONCE, clear, code)), digits };
}

/** On the new device: {grant, digits}. */
export function open(offer, seed, sealed) {
  if (sealed.length < KEM_CT + 16) refuse('malformed', 'no grant for a new device');
  const [key, digits] = derive(xwingDecapsulate(seed, sealed.subarray(0, KEM_CT)));
  const clear = aeadOpen(key, NONCE, sealed.subarray(KEM_CT), codeOf(readOffer(offer)));
  const { 1: account, 2: aik, 3: list, 4: stateKey, 5: archive, ...rest } = decode(clear);
  if (Object.keys(rest).length || !isUint(account) || !isBytes(aik, 32) ||
      !isBytes(list) || !isBytes(stateKey, 32) || archive && !pointer.good(archive)) {
    refuse('malformed', 'a damaged grant');
  }
  return {
    grant: { account: BigInt(account), aik, list, stateKey,
      ...archive && { archive: pointer.get(archive) } },
    digits,
  };
}
