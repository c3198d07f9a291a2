// Links a new device to an account, as specified in docs/reference/protocol.md (Linking).
//
// A request is {kem, ik, auth}, and a code is {id, hash, secret, name}. A channel is the function
// that exports values from the HPKE context.

import { bigEndian, concat, isBytes, same, utf8 } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { prove, readList } from './devlist.js';
import { fail } from './error.js';
import { aeadDecrypt, aeadEncrypt, equal, fromBase64url, hmac, randomBytes, sha256, sign,
  toBase64url, verify, xwingDecapsulate, xwingEncapsulate, ZEROS } from './primitives.js';

const KEM_CT = 1120;
const NONCE = 24;
const SIGNATURE = 64;
const PREFIX = 'quipu:link?v=1&c=';
const XWING = 0x647a;

export const hashOf = ({ kem, ik, auth }) => sha256(concat(kem, ik, auth));

export const formatCode = ({ id, hash, secret, name }) =>
  PREFIX + toBase64url(concat(id, hash, secret, name));

export function parseCode(text) {
  const bytes = text.startsWith(PREFIX) ? fromBase64url(text.slice(PREFIX.length)) : [];
  if (bytes.length <= 80 || bytes.length > 80 + 128) fail('malformed', 'not a link code');
  return { id: bytes.slice(0, 16), hash: bytes.slice(16, 48), secret: bytes.slice(48, 80),
    name: bytes.slice(80) };
}

/** Returns the export function of an HPKE context in PSK mode (RFC 9180, sections 4, 5.1, 5.3). */
export function hpkeExporter(kemId, sharedSecret, info, psk, pskId) {
  const suite = concat(utf8('HPKE-v1HPKE'), ...[kemId, 1, 0xffff].map((id) => bigEndian(id, 2)));
  const extract = (salt, label, ikm) => hmac(salt, suite, utf8(label), ikm);
  const expand = (prk, label, data) =>
    hmac(prk, bigEndian(32, 2), suite, utf8(label), data, Uint8Array.of(1));
  const context = concat(Uint8Array.of(1), extract(ZEROS, 'psk_id_hash', pskId),
    extract(ZEROS, 'info_hash', info));
  const exporterSecret = expand(extract(sharedSecret, 'secret', psk), 'exp', context);
  return (label) => expand(exporterSecret, 'sec', utf8(label));
}

const openChannel = (sharedSecret, { id, hash, secret, name }) =>
  hpkeExporter(XWING, sharedSecret, concat(utf8('quipu/1 link'), hash, name), secret, id);

function encrypt(key, plaintext, random) {
  const nonce = random(NONCE);
  return concat(nonce, aeadEncrypt(key, nonce, plaintext));
}

const decrypt = (key, message) => aeadDecrypt(key, message.slice(0, NONCE), message.slice(NONCE));

export const digits = (channel) =>
  String(Buffer.from(channel('digits')).readBigUInt64BE() % 1000000n).padStart(6, '0');

export function makeOffer(request, code, { account, aik, name }, random = randomBytes) {
  if (!equal(hashOf(request), code.hash)) fail('identity', 'the keys do not match the code');
  const { ciphertext, sharedSecret } = xwingEncapsulate(request.kem, random);
  const channel = openChannel(sharedSecret, code);
  const offer = encrypt(channel('offer'), encode({ 1: account, 2: aik, 3: name }), random);
  return { channel, message: concat(ciphertext, offer) };
}

export function readOffer(seed, code, message) {
  if (message.length < KEM_CT) fail('malformed', 'the offer is truncated');
  const channel = openChannel(xwingDecapsulate(seed, message.slice(0, KEM_CT)), code);
  const { 1: account, 2: aik, 3: name } = decode(decrypt(channel('offer'), message.slice(KEM_CT)));
  if (!isUint(account) || !isBytes(aik, 32) || typeof name !== 'string') {
    fail('malformed', 'invalid offer');
  }
  return { channel, offer: { account: BigInt(account), aik, name } };
}

export const makeAcceptance = (channel, { account, aik }, auth, ik, random = randomBytes) =>
  encrypt(channel('acceptance'), encode({ 1: prove(account, aik, auth, ik) }), random);

export function makeGrant(channel, { list, wrappingKey, keyLog }, aik, random = randomBytes) {
  const body = encode({ 1: list, 2: wrappingKey, 3: keyLog });
  const signature = sign(aik.secretKey, 'quipu/1 link-grant', channel('binding'), sha256(body));
  return encrypt(channel('grant'), concat(body, signature), random);
}

export function readGrant(channel, offer, request, message) {
  const plaintext = decrypt(channel('grant'), message);
  const [body, signature] = [plaintext.slice(0, -SIGNATURE), plaintext.slice(-SIGNATURE)];
  if (!verify(offer.aik, signature, 'quipu/1 link-grant', channel('binding'), sha256(body))) {
    fail('signature', 'invalid grant signature');
  }
  const { 1: list, 2: wrappingKey, 3: keyLog } = decode(body);
  if (!isBytes(list) || !isBytes(wrappingKey, 32) || !isBytes(keyLog)) {
    fail('malformed', 'invalid grant');
  }
  const { account, aik, devices } = readList(list);
  if (account !== offer.account || !same(aik, offer.aik) ||
      !devices.some(({ ik }) => same(ik, request.ik))) {
    fail('identity', 'the device list does not match the exchange');
  }
  return { list, wrappingKey, keyLog };
}
