// Group membership, derived from a hash chain of signed changes. Each change is signed by the
// device that made it, so the server can neither add a member nor drop a change from the chain.
// Clients encrypt only for the resulting members.
//
// "Group changes" in docs/reference/protocol.md specifies the encoding and the permissions.
//
//   change    {group: BigInt, epoch, previous, action, targets: [BigInt], role,
//              actor: BigInt, device, data, number, identities, list}
//   state     {group, epoch, hash, rules, timer, title, link, members: [member]}
//   member    {account, role, identity, admitted: the list epoch when the identity was set,
//              request: while it waits, 8 bytes that identify the key that has asked to join}
//   identity  fingerprint (16) | device list epoch (4)
//
// `identities` concatenates those of the targets, and `list` is the actor's encoded device list.
// `link` is the public key of the group's invite link, or null.

import { bigEndian, concat, isBytes, same, toHex, utf8 } from './bytes.js';
import { decodeFirst, encode, isUint } from './cbor.js';
import { readSignerList } from './devlist.js';
import { fail } from './error.js';
import { sha256, sign, verify, ZEROS } from './primitives.js';

export const [NON_MEMBER, MEMBER, ADMIN] = [0, 1, 2];
export const ONLY_ADMINS = { ADD: 1, INFO: 2, SEND: 4, JOIN: 8 }; // bits of `rules`

const MEMBERS_MAX = 1024;
const WAITING_MAX = 64;
const TARGETS_MAX = 256;
const DATA_MAX = 512;
const BYTES_MAX = 9722;
const FINGERPRINT = 16;
const IDENTITY = 20;
const SIGNATURE = 64;
const LABEL = 'quipu/1 group-change';
const EMPTY = new Uint8Array(0);
const UNAPPROVED = new Uint8Array(IDENTITY);

// The fields of each action besides actor, device and list. `targets` is the [min, max] count.
const ACTIONS = {
  create: { code: 1, targets: [0, TARGETS_MAX], identities: true, data: DATA_MAX },
  add: { code: 2, targets: [1, TARGETS_MAX], identities: true },
  remove: { code: 3, targets: [1, TARGETS_MAX], request: true },
  leave: { code: 4, request: true },
  role: { code: 5, targets: [1, 1], role: true },
  title: { code: 6, data: DATA_MAX },
  timer: { code: 7, number: true },
  rules: { code: 8, number: true },
  link: { code: 9, data: 32 },
  join: { code: 10, request: true },
  device: { code: 11, number: true, statement: true },
  evicted: { code: 12, statement: true },
  reregistered: { code: 13, number: true, statement: true },
  approve: { code: 14, targets: [1, 1], identities: true, request: true },
  rekey: { code: 15, data: 32 },
};
/** Statements are unsigned changes made by the server. They can only revoke access. */
export const isStatement = ({ action }) => ACTIONS[action].statement === true;
const concernsRequest = ({ action, number }) => ACTIONS[action].request === true && number === 1;

// ---- identities

const toBigInt = (bytes) => BigInt(`0x${toHex(bytes)}`);
const fingerprint = (bytes) => bytes.subarray(0, FINGERPRINT);
const listEpoch = (identity) => toBigInt(identity.subarray(FINGERPRINT));
const withEpoch = (bytes, epoch) => concat(fingerprint(bytes), bigEndian(epoch, 4));

/** Returns the identity of a device list from readList(). */
export const listIdentity = ({ account, aik, epoch }) =>
  withEpoch(sha256(concat(bigEndian(account, 8), aik)), epoch);

export const hasFingerprint = (a, b) => same(fingerprint(a), fingerprint(b));
export const hasOlderList = (a, b) => listEpoch(a) < listEpoch(b);

/** Derives a group's ID from its creator's identity and the nonce of its first change. */
export const groupId = (creator, nonce) => 1n << 63n |
  toBigInt(sha256(concat(utf8('quipu/1 group-id'), fingerprint(creator), nonce)).subarray(0, 8));

// ---- encoding: CBOR followed by the action's signatures

/** Encodes the signed part of a change, omitting empty fields. */
const body = ({ targets, role, data, number, identities, ...change }) => encode({
  1: change.group, 2: change.epoch, 3: change.previous, 4: ACTIONS[change.action].code,
  5: targets?.length ? targets : undefined, 6: role || undefined, 7: change.actor,
  8: change.device, 9: data?.length ? data : undefined, 10: number || undefined,
  11: identities?.length ? identities : undefined, 12: change.list,
});

const isId = (v, isGroup) => isUint(v) && v > 0 && BigInt(v) >> 63n === (isGroup ? 1n : 0n);
const isCount = (v, min = 1) => Number.isInteger(v) && v >= min && v < 2 ** 32;
const isData = (v, max) => isBytes(v) && v.length > 0 && v.length <= max;
const ascending = (ids) => ids.every((id, i) => i === 0 || id > ids[i - 1]);

function areIdentities(bytes, count) {
  const isZero = (part) => part.every((byte) => byte === 0);
  return isBytes(bytes, count * IDENTITY) &&
    Array.from({ length: count }, (_, i) => bytes.subarray(i * IDENTITY, (i + 1) * IDENTITY))
      .every((identity) => isZero(fingerprint(identity)) === (listEpoch(identity) === 0n));
}

/** Returns true if the map has exactly the fields of its action, with valid values. */
function wellFormed(map, shape) {
  const { 1: group, 2: epoch, 3: previous, 4: code, 5: targets, 6: role, 7: actor,
    8: device, 9: data, 10: number, 11: identities, 12: list, ...rest } = map;
  const [min, max] = shape.targets ?? [0, 0];
  const count = Array.isArray(targets) ? targets.length : 0;
  return Object.keys(rest).length === 0 && isId(group, true) && isCount(epoch) &&
    isBytes(previous, 32) && (code === 1) === (epoch === 1) && isId(actor, false) &&
    (shape.statement ? device === 0 && list === undefined : isCount(device) && isBytes(list)) &&
    (targets === undefined || count > 0 &&
      targets.every((id) => isId(id, false)) && ascending(targets)) &&
    count >= min && count <= max &&
    (shape.identities && count ? areIdentities(identities, count) : identities === undefined) &&
    (shape.role ? isCount(role) && role <= ADMIN : role === undefined) &&
    (data === undefined || isData(data, shape.data ?? 0) &&
      (shape !== ACTIONS.link || data.length === 32)) &&
    (shape !== ACTIONS.rekey || data?.length === 32) &&
    (number === undefined || shape.number === true && isCount(number) ||
      shape.request === true && number === 1);
}

/** Decodes a change and adds `signed`, `signature`, `linkSignature` and `hash`. The caller must
 * verify it with verifyChange(). */
export function readChange(bytes) {
  const { value: map, length } = decodeFirst(bytes);
  const [action, shape] =
    Object.entries(ACTIONS).find(([, candidate]) => candidate.code === map?.[4]) ?? [];
  const signatures = shape?.statement ? 0 : action === 'join' ? 2 : 1;
  if (!shape || !wellFormed(map, shape) || bytes.length > BYTES_MAX ||
      bytes.length !== length + signatures * SIGNATURE) fail('malformed', 'invalid group change');
  return {
    group: BigInt(map[1]), epoch: map[2], previous: map[3], action,
    targets: (map[5] ?? []).map(BigInt), role: map[6] ?? 0, actor: BigInt(map[7]),
    device: map[8], data: map[9] ?? EMPTY, number: map[10] ?? 0,
    identities: map[11] ?? EMPTY, list: map[12],
    signed: bytes.slice(0, length), signature: bytes.slice(length, length + SIGNATURE),
    linkSignature: bytes.slice(length + SIGNATURE), hash: sha256(bytes),
  };
}

/** Encodes and signs a change with the device's key pair and, for a join, the invite's. */
export function signChange(change, ik, link = null) {
  const bytes = body(change);
  return concat(bytes, ik ? sign(ik.secretKey, LABEL, bytes) : EMPTY,
    link ? sign(link.secretKey, LABEL, bytes) : EMPTY);
}

/** Verifies the embedded device list, the signature and a new group's ID. Returns the change with
 * `signer`, the identity of that list. A statement is returned unchanged. */
export function verifyChange(change) {
  if (isStatement(change)) return change;
  const list = readSignerList(change.list);
  if (list.account !== change.actor) fail('malformed', "the device list is not the actor's");
  const ik = list.devices.find(({ device }) => device === change.device)?.ik;
  if (!ik || !verify(ik, change.signature, LABEL, change.signed)) {
    fail('signature', `invalid group change signature from device ${change.device}`);
  }
  const signer = listIdentity(list);
  if (change.action === 'create' && change.group !== groupId(signer, change.previous)) {
    fail('signature', 'the group ID does not derive from the creator and the nonce');
  }
  return { ...change, signer };
}

// ---- rules

export const NO_GROUP = {
  group: 0n, epoch: 0, hash: ZEROS, rules: 0, timer: 0, title: EMPTY, link: null,
  tableKeyHash: ZEROS, departed: false, members: [],
};

const memberOf = ({ members }, account) => members.find((member) => member.account === account);
const identityOf = (state, account) => memberOf(state, account)?.identity ?? UNAPPROVED;
export const roleOf = (state, account) => memberOf(state, account)?.role ?? NON_MEMBER;
/** Only approved members may be given sender keys. */
export const isApproved = (state, account) => !same(identityOf(state, account), UNAPPROVED);
const awaitsApproval = (state, account) => memberOf(state, account) && !isApproved(state, account);
const requestOf = (state, account) => memberOf(state, account)?.request;
const requestTag = (identity) => concat([identity[0] | 1], identity.subarray(1, 8));
export const maySend = (state, account, recordClass) => isApproved(state, account) &&
  roleOf(state, account) >= (recordClass === 1 && state.rules & ONLY_ADMINS.SEND ? ADMIN : MEMBER);

/** Returns the lowest role that may perform an action. */
function requiredRole({ rules }, action) {
  const roleForRule = (bit) => (rules & bit ? ADMIN : MEMBER);
  const min = {
    create: NON_MEMBER, join: NON_MEMBER,
    add: roleForRule(ONLY_ADMINS.ADD), approve: roleForRule(ONLY_ADMINS.ADD),
    title: roleForRule(ONLY_ADMINS.INFO), timer: roleForRule(ONLY_ADMINS.INFO),
    remove: ADMIN, role: ADMIN, rules: ADMIN, link: ADMIN,
  };
  return min[action] ?? MEMBER; // leaving, rekeying, and server statements
}

function checkCanAdd(state, accounts) {
  if (accounts.some((account) => roleOf(state, account) !== NON_MEMBER)) return 'member';
  return state.members.length + accounts.length > MEMBERS_MAX ? 'group-full' : 'ok';
}

/** Checks that an admin acts on members. Only a role change may name the actor. */
function checkTargets(state, change) {
  const { action, actor, targets } = change;
  if (targets.some((account) => roleOf(state, account) === NON_MEMBER ||
    !!requestOf(state, account) !== concernsRequest(change))) return 'no-target';
  if (roleOf(state, actor) !== ADMIN) return 'role';
  return action !== 'role' && targets.includes(actor) ? 'role' : 'ok';
}

function checkGrant(state, change) {
  const verdict = checkTargets(state, change);
  if (verdict !== 'ok') return verdict;
  const asked = same(requestOf(state, change.targets[0]), requestTag(change.identities));
  return asked ? 'ok' : 'no-target';
}

function checkJoin(state, change) {
  const { actor, signer } = change;
  const verdict = checkCanAdd(state, awaitsApproval(state, actor) ? [] : [actor]);
  if (verdict !== 'ok') return verdict;
  if (!concernsRequest(change)) return state.rules & ONLY_ADMINS.JOIN ? 'role' : 'ok';
  const earlier = requestOf(state, actor);
  if (earlier) return same(earlier, requestTag(signer)) ? 'member' : 'ok';
  return state.members.filter(({ request }) => request).length < WAITING_MAX ? 'ok' : 'group-full';
}

function validateChange(state, change) {
  const { group, epoch, previous, action, targets, number, signer } = change;
  const actor = roleOf(state, change.actor);
  if (action === 'create' && state.group) return 'exists';
  if (action !== 'create' && state.group !== group) return 'not-found';
  if (epoch !== state.epoch + 1) return 'group-epoch';
  if (action !== 'create' && !same(previous, state.hash)) return 'group-history';
  if (actor < requiredRole(state, action)) return actor === NON_MEMBER ? 'not-member' : 'role';
  if (action === 'leave' && concernsRequest(change)) {
    return requestOf(state, change.actor) ? 'ok' : 'role';
  }
  if (!isStatement(change) && action !== 'create' && action !== 'join') {
    const identity = identityOf(state, change.actor);
    if (!hasFingerprint(signer, identity)) return 'role';
    if (hasOlderList(signer, identity)) return 'list-epoch';
  }
  const hasValidInvite = () => state.link &&
    verify(state.link, change.linkSignature, LABEL, change.signed);
  const verdicts = {
    create: () => (targets.includes(change.actor) ? 'member' : 'ok'),
    add: () => checkCanAdd(state, targets),
    join: () => (hasValidInvite() ? checkJoin(state, change) : 'link'),
    remove: () => checkTargets(state, change),
    approve() {
      if (concernsRequest(change) || requestOf(state, targets[0])) return checkGrant(state, change);
      return awaitsApproval(state, targets[0]) ? 'ok' : checkTargets(state, change);
    },
    role: () => (awaitsApproval(state, targets[0]) ? 'role' : checkTargets(state, change)),
    rules: () => (number > 15 ? 'rules' : 'ok'),
  };
  return verdicts[action]?.() ?? 'ok';
}

const removeMembers = (members, accounts) =>
  members.filter(({ account }) => !accounts.includes(account));
/** Adds or replaces members. `identities` concatenates one identity for each account. */
const putMembers = (members, accounts, identities, role = MEMBER) =>
  [...removeMembers(members, accounts), ...accounts.map((account, i) => {
    const identity = identities.slice(i * IDENTITY, (i + 1) * IDENTITY);
    return { account, role, identity, admitted: listEpoch(identity) };
  })].sort((a, b) => (a.account < b.account ? -1 : 1));
const setRole = (members, account, role) =>
  members.map((member) => (member.account === account ? { ...member, role } : member));

/** Returns the members after recording a later device list epoch of an approved account. */
function raiseListEpoch(state, account, epoch) {
  const identity = identityOf(state, account);
  if (!isApproved(state, account) || epoch <= listEpoch(identity)) return state.members;
  return state.members.map((member) =>
    (member.account === account ? { ...member, identity: withEpoch(identity, epoch) } : member));
}

/** Returns the state fields that a valid change modifies. */
function effect(state, change) {
  const { action, actor, signer, group, targets, identities, role, data, number } = change;
  const members = raiseListEpoch(state, actor, signer ? listEpoch(signer) : number);
  const effects = {
    create: () => ({ group, title: data,
      members: putMembers(putMembers([], [actor], signer, ADMIN), targets, identities) }),
    add: () => ({ members: putMembers(members, targets, identities) }),
    approve: () => effects.add(),
    join: () => ({ members: !concernsRequest(change) ? putMembers(members, [actor], signer) :
      putMembers(members, [actor], UNAPPROVED).map((member) =>
        (member.account === actor ? { ...member, request: requestTag(signer) } : member)) }),
    // A removed member may know the invite link, so revoke it.
    remove: () => ({ members: removeMembers(members, targets),
      link: concernsRequest(change) ? state.link : null }),
    leave: () => ({ members: removeMembers(members, [actor]) }),
    evicted: () => effects.leave(),
    role: () => ({ members: setRole(members, targets[0], role) }),
    title: () => ({ title: data, tableKeyHash: ZEROS, departed: false }),
    timer: () => ({ timer: number }),
    rules: () => ({ rules: number }),
    reregistered: () => ({
      members: requestOf(state, actor) ? members : putMembers(members, [actor], UNAPPROVED),
      link: roleOf(state, actor) >= ADMIN ? null : state.link }),
    link: () => ({ link: data.length ? data : null }),
    device: () => ({}), // only the epochs change, which rotates sender keys
    rekey: () => ({ tableKeyHash: data, departed: false }),
  };
  const departed = state.departed ||
    ['remove', 'leave', 'evicted', 'reregistered', 'approve'].includes(action);
  return { members, departed, ...effects[action]() };
}

/** Returns {verdict, state}: 'ok' and the new state, or a problem name and the unchanged state.
 * The change must come from verifyChange(). The invite signature of a join is verified here. */
export function applyChange(state, change) {
  const verdict = validateChange(state, change);
  if (verdict !== 'ok') return { verdict, state };
  const { epoch, hash } = change;
  const next = { ...state, ...effect(state, change), epoch, hash };
  const hasAdmin = next.members.some(({ role }) => role >= ADMIN);
  return { verdict, state: hasAdmin ? next : { ...next, link: null } };
}

/** Returns the common fields of the next change, for the caller to complete and sign. */
export const nextChange = ({ group, epoch, hash }, action, actor, device) =>
  ({ group, epoch: epoch + 1, previous: hash, action, actor, device });
