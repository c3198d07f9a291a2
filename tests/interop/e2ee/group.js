// Group membership, derived from a hash chain of signed changes. Each change is signed by the
// device that made it, so the server can neither add a member nor drop a change from the chain.
// Clients encrypt only for the resulting members.
//
// base/proto/group_change.h specifies the encoding, and base/proto/group_rules.h the
// permissions.
//
//   change  {group: BigInt, epoch, previous, action, targets: [BigInt], role,
//            actor: BigInt, device, data, number}
//   state   {group, epoch, hash, rules, timer, title, link,
//            members: [{account, role, unapproved}]}
//
// `link` is the public key of the group's invite link, or null.

import { concat, isBytes, same } from './bytes.js';
import { decodeFirst, encode, isUint } from './cbor.js';
import { fail } from './error.js';
import { sha256, sign, verify, ZEROS } from './primitives.js';

export const [NON_MEMBER, MEMBER, ADMIN, OWNER] = [0, 1, 2, 3];
export const ONLY_ADMINS = { ADD: 1, INFO: 2, SEND: 4, APPROVAL: 8 }; // bits of `rules`

const MEMBERS_MAX = 1024;
const TARGETS_MAX = 256;
const DATA_MAX = 512;
const BYTES_MAX = 2958;
const SIGNATURE = 64;
const LABEL = 'quipu/1 group-change';
const EMPTY = new Uint8Array(0);

// The fields of each action besides actor and device. `targets` is the [min, max] count.
const ACTIONS = {
  create: { code: 1, targets: [0, TARGETS_MAX], data: DATA_MAX },
  add: { code: 2, targets: [1, TARGETS_MAX] },
  remove: { code: 3, targets: [1, TARGETS_MAX] },
  leave: { code: 4 },
  role: { code: 5, targets: [1, 1], role: true },
  title: { code: 6, data: DATA_MAX },
  timer: { code: 7, number: true },
  rules: { code: 8, number: true },
  link: { code: 9, data: 32 },
  join: { code: 10 },
  device: { code: 11, number: true, statement: true },
  gone: { code: 12, statement: true },
  reregistered: { code: 13, number: true, statement: true },
  approve: { code: 14, targets: [1, 1] },
};
/** Statements are unsigned changes made by the server. They can only revoke access. */
export const isStatement = ({ action }) => ACTIONS[action].statement === true;

// ---- encoding: CBOR followed by the action's signatures

/** Encodes the signed part of a change, omitting empty fields. */
const body = ({ targets, role, data, number, ...change }) => encode({
  1: change.group, 2: change.epoch, 3: change.previous, 4: ACTIONS[change.action].code,
  5: targets?.length ? targets : undefined, 6: role || undefined, 7: change.actor,
  8: change.device, 9: data?.length ? data : undefined, 10: number || undefined,
});

const isId = (v, isGroup) => isUint(v) && v > 0 && BigInt(v) >> 63n === (isGroup ? 1n : 0n);
const isCount = (v, min = 1) => Number.isInteger(v) && v >= min && v < 2 ** 32;
const isData = (v, max) => isBytes(v) && v.length > 0 && v.length <= max;
const ascending = (ids) => ids.every((id, i) => i === 0 || id > ids[i - 1]);

/** Returns true if the map has exactly the fields of its action, with valid values. */
function wellFormed(map, shape) {
  const { 1: group, 2: epoch, 3: previous, 4: code, 5: targets, 6: role, 7: actor,
    8: device, 9: data, 10: number, ...rest } = map;
  const [min, max] = shape.targets ?? [0, 0];
  const count = Array.isArray(targets) ? targets.length : 0;
  const first = epoch === 1;
  return Object.keys(rest).length === 0 && isId(group, true) && isCount(epoch) &&
    isBytes(previous, 32) && same(previous, ZEROS) === first &&
    (code === 1) === first && isId(actor, false) &&
    (shape.statement ? device === 0 : isCount(device)) &&
    (targets === undefined || count > 0 &&
      targets.every((id) => isId(id, false)) && ascending(targets)) &&
    count >= min && count <= max &&
    (shape.role ? isCount(role) && role <= OWNER : role === undefined) &&
    (data === undefined || isData(data, shape.data ?? 0) &&
      (shape !== ACTIONS.link || data.length === 32)) &&
    (number === undefined || shape.number === true && isCount(number));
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

/** Verifies the signature. `ik` must come from the actor's signed device list. */
export function verifyChange(change, ik) {
  if (!isStatement(change) && !verify(ik, change.signature, LABEL, change.signed)) {
    fail('signature', `invalid group change signature from device ${change.device}`);
  }
}

// ---- rules

export const NO_GROUP = {
  group: 0n, epoch: 0, hash: ZEROS, rules: 0, timer: 0, title: EMPTY, link: null,
  members: [],
};

export const roleOf = ({ members }, account) =>
  members.find((member) => member.account === account)?.role ?? NON_MEMBER;
/** A re-registered member that awaits an admin's approval must not be given sender keys. */
export const isUnapproved = ({ members }, account) =>
  members.some((member) => member.account === account && member.unapproved);
export const maySend = (state, account) =>
  roleOf(state, account) >= (state.rules & ONLY_ADMINS.SEND ? ADMIN : MEMBER);

/** Returns the lowest role that may perform an action. */
function requiredRole({ rules }, action) {
  const roleForRule = (bit) => (rules & bit ? ADMIN : MEMBER);
  const min = {
    create: NON_MEMBER, join: NON_MEMBER,
    add: roleForRule(ONLY_ADMINS.ADD),
    title: roleForRule(ONLY_ADMINS.INFO), timer: roleForRule(ONLY_ADMINS.INFO),
    remove: ADMIN, role: ADMIN, rules: ADMIN, link: ADMIN, approve: ADMIN,
  };
  return min[action] ?? MEMBER; // leaving, and server statements
}

function checkCanAdd(state, accounts) {
  if (accounts.some((account) => roleOf(state, account) !== NON_MEMBER)) return 'member';
  return state.members.length + accounts.length > MEMBERS_MAX ? 'group-full' : 'ok';
}

/** Checks that all accounts are members with a lower role than the actor's. */
function checkOutranks(state, accounts, actor) {
  for (const role of accounts.map((account) => roleOf(state, account))) {
    if (role === NON_MEMBER) return 'no-target';
    if (role >= actor) return 'role';
  }
  return 'ok';
}

function checkRoleChange(state, { targets, role, actor: account }, actor) {
  // An admin may step down. The owner must transfer ownership instead.
  if (targets[0] === account) return actor === ADMIN && role < actor ? 'ok' : 'role';
  return role > actor ? 'role' : checkOutranks(state, targets, actor);
}

function validateChange(state, change) {
  const { group, epoch, previous, action, targets, number } = change;
  const actor = roleOf(state, change.actor);
  if (action === 'create' && state.group) return 'exists';
  if (action !== 'create' && state.group !== group) return 'not-found';
  if (epoch !== state.epoch + 1) return 'group-epoch';
  if (!same(previous, state.hash)) return 'group-history';
  if (actor < requiredRole(state, action)) return actor === NON_MEMBER ? 'not-member' : 'role';
  if (isUnapproved(state, change.actor) && action !== 'leave' && !isStatement(change)) {
    return 'role';
  }
  const hasValidInvite = () => state.link &&
    verify(state.link, change.linkSignature, LABEL, change.signed);
  const verdicts = {
    create: () => (targets.includes(change.actor) ? 'member' : 'ok'),
    add: () => checkCanAdd(state, targets),
    join: () => (hasValidInvite() ? checkCanAdd(state, [change.actor]) : 'link'),
    remove: () => checkOutranks(state, targets, actor),
    approve: () => checkOutranks(state, targets, actor),
    role: () => checkRoleChange(state, change, actor),
    rules: () => (number > 15 ? 'rules' : 'ok'),
  };
  return verdicts[action]?.() ?? 'ok';
}

const addMembers = (members, accounts, role) =>
  [...members, ...accounts.map((account) => ({ account, role }))]
    .sort((a, b) => (a.account < b.account ? -1 : 1));
const removeMembers = (members, accounts) =>
  members.filter(({ account }) => !accounts.includes(account));
const setRole = (members, account, role) =>
  members.map((member) => (member.account === account
    ? { account, role, unapproved: member.unapproved && role === MEMBER } : member));
const setUnapproved = (members, account, unapproved) =>
  members.map((member) => (member.account === account ? { ...member, unapproved } : member));

/** Removes a departing member. If it was the owner, the highest-ranking member takes over. */
function leaveGroup(state, account) {
  const members = removeMembers(state.members, [account]);
  if (members.length === 0) return { members, link: null };
  if (roleOf(state, account) !== OWNER) return { members };
  const highest = Math.max(...members.map(({ role }) => role));
  const successor = members.find(({ role, unapproved }) => role === highest && !unapproved) ??
    members[0];
  return { members: setRole(members, successor.account, OWNER) };
}

/** Handles an account whose phone number was registered again, possibly by another person. The
 * account loses its role and becomes a plain member. */
function replaceHolder(state, account) {
  const left = leaveGroup(state, account);
  if (left.members.length === 0) return { ...left, members: addMembers([], [account], OWNER) };
  return { members: setUnapproved(addMembers(left.members, [account], MEMBER), account,
    (state.rules & ONLY_ADMINS.APPROVAL) !== 0) };
}

/** Returns the state fields that a valid change modifies. */
function effect(state, { action, actor, group, targets, role, data, number }) {
  const { members } = state;
  const effects = {
    create: () => ({ group, title: data,
      members: addMembers(addMembers([], [actor], OWNER), targets, MEMBER) }),
    add: () => ({ members: addMembers(members, targets, MEMBER) }),
    join: () => ({ members: addMembers(members, [actor], MEMBER) }),
    // A removed member may know the invite link, so revoke it.
    remove: () => ({ members: removeMembers(members, targets), link: null }),
    leave: () => leaveGroup(state, actor),
    gone: () => leaveGroup(state, actor),
    role: () => ({ members:
      setRole(role === OWNER ? setRole(members, actor, ADMIN) : members, targets[0], role) }),
    title: () => ({ title: data }),
    timer: () => ({ timer: number }),
    rules: () => ({ rules: number, members: number & ONLY_ADMINS.APPROVAL
      ? members : members.map(({ account, role }) => ({ account, role })) }),
    reregistered: () => replaceHolder(state, actor),
    approve: () => ({ members: setUnapproved(members, targets[0], false) }),
    link: () => ({ link: data.length ? data : null }),
    device: () => ({}), // only the epoch changes, which rotates sender keys
  };
  return effects[action]();
}

/** Returns {verdict, state}: 'ok' and the new state, or a problem name and the unchanged state.
 * The change must have passed verifyChange(). The invite signature of a join is verified here. */
export function applyChange(state, change) {
  const verdict = validateChange(state, change);
  if (verdict !== 'ok') return { verdict, state };
  const { epoch, hash } = change;
  return { verdict, state: { ...state, ...effect(state, change), epoch, hash } };
}

/** Returns the common fields of the next change, for the caller to complete and sign. */
export const nextChange = ({ group, epoch, hash }, action, actor, device) =>
  ({ group, epoch: epoch + 1, previous: hash, action, actor, device });
