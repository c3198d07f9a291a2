// The signed list of an account's devices, compatible with base/proto/devlist.c.
//
// The account identity key (AIK) signs the list, so the server cannot add a device. Each list
// contains the hash of its predecessor, which exposes rollbacks and forks. Each device signs a
// proof of possession, so that no account can list another account's keys.
//
//   list    deterministic CBOR followed by the signature:
//           {1: account, 2: epoch, 3: previous hash, 4: day, 5: AIK, 6: [device],
//            7: succession, an optional signature of a new AIK by the previous one}
//   device  {1: ID, 2: identity key, 3: auth key, 4: suites, 5: flags, 6: proof,
//            7: the encrypted state key, optional}
//   hash    SHA-256 of the list, including its signature

import { bigEndian, concat, isBytes, same } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { fail } from './error.js';
import { aeadDecrypt, aeadEncrypt, hkdf, isValidPoint, randomBytes, sha256, sign, verify,
  ZEROS } from './primitives.js';

export const PRIMARY = 1; // device flag
const DEVICES_MAX = 6;
const SUITES_MAX = 4;
const BYTES_MAX = 1636;
const SIGNATURE = 64;
const NONCE = 24;

const U32 = 2 ** 32 - 1;
const isU32 = (v) => Number.isInteger(v) && v >= 0 && v <= U32;
const bytes = (n) => (v) => isBytes(v, n);
const isSuites = (v) => Array.isArray(v) && v.length >= 1 && v.length <= SUITES_MAX &&
  v.every((suite, i) => isU32(suite) && suite > 0 && suite < 256 && v.indexOf(suite) === i);

// Each field is [CBOR key, property name, validator].
const DEVICE = [
  [1, 'device', isU32], [2, 'ik', bytes(32)], [3, 'auth', bytes(32)],
  [4, 'suites', isSuites], [5, 'flags', isU32], [6, 'proof', bytes(64)],
];
const LIST = [
  [1, 'account', isUint], [2, 'epoch', isU32],
  [3, 'previous', bytes(32)], [4, 'day', isU32], [5, 'aik', bytes(32)],
  [6, 'devices', (v) => Array.isArray(v) && v.length >= 1 && v.length <= DEVICES_MAX],
];
const STATE_KEY = [7, 'stateKey', bytes(72)];
const SUCCESSION = [7, 'succession', bytes(64)];

const toCbor = (fields, object) =>
  Object.fromEntries(fields.map(([key, name]) => [key, object[name]]));

function fromCbor(fields, map) {
  if (Object.keys(map ?? {}).length !== fields.length) {
    fail('malformed', 'wrong number of device list fields');
  }
  return Object.fromEntries(fields.map(([key, name, isValid]) => {
    if (!isValid(map[key])) fail('malformed', `invalid device list field: ${name}`);
    return [name, map[key]];
  }));
}

const body = (list) => encode({
  ...toCbor([...LIST, SUCCESSION], list),
  6: list.devices.map((device) => toCbor([...DEVICE, STATE_KEY], device)),
});

// ---- reading

/** Returns a description of the first violated rule, or null. */
function validationError({ account, epoch, previous, devices, succession }) {
  const first = same(previous, ZEROS);
  const hasDuplicate = (name) => devices.some((device, i) =>
    devices.some((other, k) => k < i && same(other[name], device[name])));
  if (account === 0n || account >> 63n) return 'the account ID is out of range';
  if (epoch === 0 || first !== (epoch === 1)) return 'the epoch and previous hash disagree';
  if (succession && first) return 'the first list cannot have a succession signature';
  if (devices.some(({ device }, i) => device <= (i ? devices[i - 1].device : 0))) {
    return 'device IDs are not ascending';
  }
  if (hasDuplicate('ik') || hasDuplicate('auth')) return 'two devices share a key';
  return devices.some(({ flags }) => flags & PRIMARY) ? null : 'no primary device';
}

/** Decodes a list into {account: BigInt, epoch, previous, day, aik, devices, signature, hash},
 * and verifies only its signature, as the reader of a group change or a profile must. */
export function readSignerList(bytes) {
  if (bytes.length > BYTES_MAX || bytes.length < SIGNATURE) {
    fail('malformed', `invalid device list size: ${bytes.length} bytes`);
  }
  const signed = bytes.slice(0, -SIGNATURE);
  const map = decode(signed);
  const list = fromCbor(map && 7 in map ? [...LIST, SUCCESSION] : LIST, map);
  list.account = BigInt(list.account);
  list.devices = list.devices.map((device) =>
    fromCbor(device?.[7] ? [...DEVICE, STATE_KEY] : DEVICE, device));
  const error = validationError(list);
  if (error) fail('malformed', `invalid device list: ${error}`);
  const signature = bytes.slice(-SIGNATURE);
  if (!verify(list.aik, signature, 'quipu/1 device-list', signed)) {
    fail('signature', 'invalid device list signature');
  }
  return { ...list, signature, hash: sha256(bytes) };
}

/** Like readSignerList(), and also verifies the keys and proofs. Use compareLists() to check the
 * result against the pinned list. */
export function readList(bytes) {
  const list = readSignerList(bytes);
  if (!isValidPoint(list.aik)) fail('signature', 'invalid account identity key');
  for (const { device, ik, auth, proof } of list.devices) {
    if (!isValidPoint(ik) || !isValidPoint(auth) ||
        !verify(ik, proof, 'quipu/1 device', ...proofBody(list, auth))) {
      fail('signature', `invalid proof of possession for device ${device}`);
    }
  }
  return list;
}

// ---- signing

const proofBody = ({ account, aik }, auth) => [bigEndian(account, 8), aik, auth];
const successionBody = ({ account, aik, previous }, oldAik) =>
  [bigEndian(account, 8), oldAik, aik, previous];

/** Signs a device's proof of possession with its identity key pair `ik`. */
export const prove = (account, aik, auth, ik) =>
  sign(ik.secretKey, 'quipu/1 device', ...proofBody({ account, aik }, auth));
/** Signs the new AIK with the previous one, for the `succession` field. */
export const signSuccession = (list, oldAik) =>
  sign(oldAik.secretKey, 'quipu/1 succession', ...successionBody(list, oldAik.publicKey));

/** Encodes a list and signs it with the key pair `aik`. */
export function signList(list, aik) {
  const bytes = body(list);
  return concat(bytes, sign(aik.secretKey, 'quipu/1 device-list', bytes));
}

// ---- the state key

/** Derives the wrapping key of the device with the public key `ik` from the key pair `aik`. */
export const wrappingKeyOf = (aik, ik) =>
  hkdf(ik, aik.secretKey.subarray(0, 32), 'quipu/1 wrapping-key', 32);

/** Returns the field `stateKey` of a device. */
export function wrapStateKey(wrappingKey, stateKey, random = randomBytes) {
  const nonce = random(NONCE);
  return concat(nonce, aeadEncrypt(wrappingKey, nonce, stateKey));
}

export const unwrapStateKey = (wrappingKey, wrapped) =>
  aeadDecrypt(wrappingKey, wrapped.subarray(0, NONCE), wrapped.subarray(NONCE));

// ---- comparing

/** Returns how `list` relates to `old`. Both must come from readList().
 *   same       identical
 *   next       the successor, signed by the same AIK
 *   succeeded  the successor, with a new AIK that the old one signed
 *   replaced   the successor, with an unendorsed new AIK
 *   older      an earlier epoch
 *   gap        intermediate lists are missing
 *   forked     the lists conflict; keep both as evidence
 *   reused     a device ID reappears with different keys
 *   foreign    another account's list, or an invalid succession signature */
export function compareLists(old, list) {
  if (list.account !== old.account) return 'foreign';
  if (list.epoch === old.epoch) return same(list.hash, old.hash) ? 'same' : 'forked';
  if (list.epoch < old.epoch) return 'older';
  if (list.epoch > old.epoch + 1) return 'gap';
  if (!same(list.previous, old.hash)) return 'forked';
  const sameAik = same(old.aik, list.aik);
  if (list.succession && (sameAik || !verify(old.aik, list.succession,
    'quipu/1 succession', ...successionBody(list, old.aik)))) return 'foreign';
  const reused = list.devices.some(({ device, ik, auth }) => old.devices.some((prior) =>
    prior.device === device && !(same(prior.ik, ik) && same(prior.auth, auth))));
  if (reused) return 'reused';
  return sameAik ? 'next' : list.succession ? 'succeeded' : 'replaced';
}
