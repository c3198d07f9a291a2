// The signed list of an account's devices; the C twin is base/proto/devlist.c.
//
// Only the account's identity key (AIK) can make one, so a server cannot add a device of
// its own; each list names the one before, so a server cannot hand out old ones or two
// at a time; and each device proves its keys, so nobody lists another's.
//
//   bytes      deterministic CBOR, then the signature
//              {1: account, 2: epoch, 3: hash of the list before, 4: day, 5: AIK,
//               6: [device], 7: succession, when the AIK is new and the old one signs}
//   device     {1: number, 2: IK, 3: auth key, 4: suites, 5: flags, 6: proof}
//   hash       SHA-256 of all bytes

import { bigEndian, concat, isBytes, same } from './bytes.js';
import { decode, encode, isUint } from './cbor.js';
import { refuse } from './error.js';
import { goodPoint, sha256, sign, verify, ZEROS } from './primitives.js';

export const PRIMARY = 1; // flag
const DEVICES_MAX = 6;
const SUITES_MAX = 4;
const BYTES_MAX = 1400;
const SIGNATURE = 64;

const U32 = 2 ** 32 - 1;
const isU32 = (v) => Number.isInteger(v) && v >= 0 && v <= U32;
const bytes = (n) => (v) => isBytes(v, n);
const isSuites = (v) => Array.isArray(v) && v.length >= 1 && v.length <= SUITES_MAX &&
  v.every((suite, i) => isU32(suite) && suite > 0 && suite < 256 && v.indexOf(suite) === i);

// [key, name, test]
const DEVICE = [
  [1, 'device', isU32], [2, 'ik', bytes(32)], [3, 'auth', bytes(32)],
  [4, 'suites', isSuites], [5, 'flags', isU32], [6, 'proof', bytes(64)],
];
const LIST = [
  [1, 'account', isUint], [2, 'epoch', isU32],
  [3, 'previous', bytes(32)], [4, 'day', isU32], [5, 'aik', bytes(32)],
  [6, 'devices', (v) => Array.isArray(v) && v.length >= 1 && v.length <= DEVICES_MAX],
];
const SUCCESSION = [7, 'succession', bytes(64)];

const toCbor = (fields, object) =>
  Object.fromEntries(fields.map(([key, name]) => [key, object[name]]));

function fromCbor(fields, map) {
  if (Object.keys(map ?? {}).length !== fields.length) refuse('malformed', 'device list');
  return Object.fromEntries(fields.map(([key, name, good]) => {
    if (!good(map[key])) refuse('malformed', `device list: ${name}`);
    return [name, map[key]];
  }));
}

const body = (list) => encode({
  ...toCbor([...LIST, SUCCESSION], list),
  6: list.devices.map((device) => toCbor(DEVICE, device)),
});

// ---- reading

/** What is wrong with the numbers and names in it. */
function complaint({ account, epoch, previous, devices, succession }) {
  const first = same(previous, ZEROS);
  const twice = (name) => devices.some((device, i) =>
    devices.some((other, k) => k < i && same(other[name], device[name])));
  if (account === 0n || account >> 63n) return 'no number of an account';
  if (epoch === 0 || first !== (epoch === 1)) return 'its epoch and the list before it';
  if (succession && first) return 'the first one succeeds nobody';
  if (devices.some(({ device }, i) => device <= (i ? devices[i - 1].device : 0))) {
    return 'device numbers do not ascend';
  }
  if (twice('ik') || twice('auth')) return 'two devices with one key';
  return devices.some(({ flags }) => flags & PRIMARY) ? null : 'no primary device';
}

/** Bytes become {account: BigInt, epoch, previous, day, aik, devices, signature, hash}.
 * Signature and proofs hold then; whether this AIK is the account's, follows() says. */
export function readList(bytes) {
  if (bytes.length > BYTES_MAX || bytes.length < SIGNATURE) {
    refuse('malformed', `device list of ${bytes.length} bytes`);
  }
  const signed = bytes.slice(0, -SIGNATURE);
  const map = decode(signed);
  const list = fromCbor(map && 7 in map ? [...LIST, SUCCESSION] : LIST, map);
  list.account = BigInt(list.account);
  list.devices = list.devices.map((device) => fromCbor(DEVICE, device));
  const why = complaint(list);
  if (why) refuse('malformed', `device list: ${why}`);
  const signature = bytes.slice(-SIGNATURE);
  if (!goodPoint(list.aik) || !verify(list.aik, signature, 'quipu/1 device-list', signed)) {
    refuse('signature', 'device list');
  }
  for (const { device, ik, auth, proof } of list.devices) {
    if (!goodPoint(ik) || !goodPoint(auth) ||
        !verify(ik, proof, 'quipu/1 device', ...proofBody(list, auth))) {
      refuse('signature', `device ${device} does not prove its keys`);
    }
  }
  return { ...list, signature, hash: sha256(bytes) };
}

// ---- making

const proofBody = ({ account, aik }, auth) => [bigEndian(account, 8), aik, auth];
const successionBody = ({ account, aik, previous }, oldAik) =>
  [bigEndian(account, 8), oldAik, aik, previous];

/** A device shows that the keys are its own; `ik` is its pair. */
export const prove = (account, aik, auth, ik) =>
  sign(ik.secretKey, 'quipu/1 device', ...proofBody({ account, aik }, auth));
/** The old AIK names the new one; for `succession`. */
export const succeed = (list, oldAik) =>
  sign(oldAik.secretKey, 'quipu/1 succession', ...successionBody(list, oldAik.publicKey));

/** The bytes to publish; `list` as from readList(), `aik` the pair. */
export function signList(list, aik) {
  const bytes = body(list);
  return concat(bytes, sign(aik.secretKey, 'quipu/1 device-list', bytes));
}

// ---- judging

/** What `list` is after `old`, both from readList():
 *   same                            the same bytes
 *   next, succeeded, replaced       the next one: by the same AIK, by a new one that the
 *                                   old one signed, by one that nobody vouches for
 *   older, gap                      an epoch that is over; lists in between are missing
 *   forked                          proof of a lying server: keep both
 *   reused, foreign                 a device with other keys; another account's list */
export function follows(old, list) {
  if (list.account !== old.account) return 'foreign';
  if (list.epoch === old.epoch) return same(list.hash, old.hash) ? 'same' : 'forked';
  if (list.epoch < old.epoch) return 'older';
  if (list.epoch > old.epoch + 1) return 'gap';
  if (!same(list.previous, old.hash)) return 'forked';
  const sameAik = same(old.aik, list.aik);
  if (list.succession && (sameAik || !verify(old.aik, list.succession,
    'quipu/1 succession', ...successionBody(list, old.aik)))) return 'foreign';
  const reused = list.devices.some(({ device, ik, auth }) => old.devices.some((was) =>
    was.device === device && !(same(was.ik, ik) && same(was.auth, auth))));
  if (reused) return 'reused';
  return sameAik ? 'next' : list.succession ? 'succeeded' : 'replaced';
}
