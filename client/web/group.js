// Who is in a group, and who may change that: signed changes, one after the other.  Each
// names the hash of the one before and is signed by the device that made it, so the server
// can neither add a member nor leave a change out.  Every client follows the chain and
// encrypts to nobody outside of what it makes.
//
// The C twins are base/proto/group_change.c (bytes; its header has a table of what each action
// has) and base/proto/group_rules.c (who may do what).
//
// change   {group: BigInt, epoch, previous, action, targets: [BigInt], role,
//          actor: BigInt, device, data, number}
// state    {group, epoch, hash, rules, timer, title, link,
//          members: [{account, standing, unapproved}]}

import { concat, isBytes, same } from './bytes.js';
import { decodeFirst, encode, isUint } from './cbor.js';
import { refuse } from './error.js';
import { sha256, sign, verify, ZEROS } from './primitives.js';

export const [NOBODY, PLAIN, ADMIN, OWNER] = [0, 1, 2, 3];
export const ONLY_ADMINS = { ADD: 1, INFO: 2, SEND: 4, APPROVAL: 8 }; // bits of `rules`

const MEMBERS_MAX = 1024;
const TARGETS_MAX = 256;
const DATA_MAX = 512;
const BYTES_MAX = 2958;
const SIGNATURE = 64;
const LABEL = 'quipu/1 group-change';
const EMPTY = new Uint8Array(0);

// What an action has besides actor and device; `targets` [least, most].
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
/** Made by the home shard, not by a device: they take rights away and give none. */
export const isStatement = ({ action }) => ACTIONS[action].statement === true;

// ---- bytes: CBOR, then the signatures that the action has

/** Empty members are absent. */
const body = ({ targets, role, data, number, ...change }) => encode({
  1: change.group, 2: change.epoch, 3: change.previous, 4: ACTIONS[change.action].code,
  5: targets?.length ? targets : undefined, 6: role || undefined, 7: change.actor,
  8: change.device, 9: data?.length ? data : undefined, 10: number || undefined,
});

const isId = (v, top) => isUint(v) && v > 0 && BigInt(v) >> 63n === (top ? 1n : 0n);
const isCount = (v, least = 1) => Number.isInteger(v) && v >= least && v < 2 ** 32;
const isData = (v, most) => isBytes(v) && v.length > 0 && v.length <= most;
const ascending = (ids) => ids.every((id, i) => i === 0 || id > ids[i - 1]);

/** Is every member there that must be, of its type, and none that must not? */
function wellFormed(map, shape) {
  const { 1: group, 2: epoch, 3: previous, 4: code, 5: targets, 6: role, 7: actor,
    8: device, 9: data, 10: number, ...rest } = map;
  const [least, most] = shape.targets ?? [0, 0];
  const count = Array.isArray(targets) ? targets.length : 0;
  const first = epoch === 1;
  return Object.keys(rest).length === 0 && isId(group, true) && isCount(epoch) &&
    isBytes(previous, 32) && same(previous, ZEROS) === first &&
    (code === 1) === first && isId(actor, false) &&
    (shape.statement ? device === 0 : isCount(device)) &&
    (targets === undefined || count > 0 &&
      targets.every((id) => isId(id, false)) && ascending(targets)) &&
    count >= least && count <= most &&
    (shape.role ? isCount(role) && role <= OWNER : role === undefined) &&
    (data === undefined || isData(data, shape.data ?? 0) &&
      (shape !== ACTIONS.link || data.length === 32)) &&
    (number === undefined || shape.number === true && isCount(number));
}

/** A change with `signed`, `signature`, `linkSignature` and `hash`; whether its actor made
 * it, verifyChange() says. */
export function readChange(bytes) {
  const { value: map, length } = decodeFirst(bytes);
  const [action, shape] =
    Object.entries(ACTIONS).find(([, one]) => one.code === map?.[4]) ?? [];
  const signatures = shape?.statement ? 0 : action === 'join' ? 2 : 1;
  if (!shape || !wellFormed(map, shape) || bytes.length > BYTES_MAX ||
      bytes.length !== length + signatures * SIGNATURE) refuse('malformed', 'group change');
  return {
    group: BigInt(map[1]), epoch: map[2], previous: map[3], action,
    targets: (map[5] ?? []).map(BigInt), role: map[6] ?? 0, actor: BigInt(map[7]),
    device: map[8], data: map[9] ?? EMPTY, number: map[10] ?? 0,
    signed: bytes.slice(0, length), signature: bytes.slice(length, length + SIGNATURE),
    linkSignature: bytes.slice(length + SIGNATURE), hash: sha256(bytes),
  };
}

/** The bytes to send; `ik` is the device's pair, `link` the one of an invitation's seed. */
export function signChange(change, ik, link = null) {
  const bytes = body(change);
  return concat(bytes, ik ? sign(ik.secretKey, LABEL, bytes) : EMPTY,
    link ? sign(link.secretKey, LABEL, bytes) : EMPTY);
}

/** By the identity key that the actor's signed device list has for the device. */
export function verifyChange(change, ik) {
  if (!isStatement(change) && !verify(ik, change.signature, LABEL, change.signed)) {
    refuse('signature', `group change of device ${change.device}`);
  }
}

// ---- rules

export const NO_GROUP = {
  group: 0n, epoch: 0, hash: ZEROS, rules: 0, timer: 0, title: EMPTY, link: null,
  members: [],
};

export const standingOf = ({ members }, account) =>
  members.find((member) => member.account === account)?.standing ?? NOBODY;
/** An unapproved member must not be given sender keys. */
export const isUnapproved = ({ members }, account) =>
  members.some((member) => member.account === account && member.unapproved);
export const maySend = (state, account) =>
  standingOf(state, account) >= (state.rules & ONLY_ADMINS.SEND ? ADMIN : PLAIN);

/** What the actor must be at least. */
function needed({ rules }, action) {
  const unless = (bit) => (rules & bit ? ADMIN : PLAIN);
  const least = {
    create: NOBODY, join: NOBODY,
    add: unless(ONLY_ADMINS.ADD),
    title: unless(ONLY_ADMINS.INFO), timer: unless(ONLY_ADMINS.INFO),
    remove: ADMIN, role: ADMIN, rules: ADMIN, link: ADMIN, approve: ADMIN,
  };
  return least[action] ?? PLAIN; // to leave, and what the shard says of a member
}

function mayEnter(state, accounts) {
  if (accounts.some((account) => standingOf(state, account) !== NOBODY)) return 'member';
  return state.members.length + accounts.length > MEMBERS_MAX ? 'group-full' : 'ok';
}

/** Are all of them members, and below the actor? */
function areBelow(state, accounts, actor) {
  for (const standing of accounts.map((account) => standingOf(state, account))) {
    if (standing === NOBODY) return 'no-target';
    if (standing >= actor) return 'role';
  }
  return 'ok';
}

function mayGiveRole(state, { targets, role, actor: account }, actor) {
  // An admin may step down; the owner hands over instead.
  if (targets[0] === account) return actor === ADMIN && role < actor ? 'ok' : 'role';
  return role > actor ? 'role' : areBelow(state, targets, actor);
}

function judge(state, change) {
  const { group, epoch, previous, action, targets, number } = change;
  const actor = standingOf(state, change.actor);
  if (action === 'create' && state.group) return 'exists';
  if (action !== 'create' && state.group !== group) return 'not-found';
  if (epoch !== state.epoch + 1) return 'group-epoch';
  if (!same(previous, state.hash)) return 'group-history';
  if (actor < needed(state, action)) return actor === NOBODY ? 'not-member' : 'role';
  if (isUnapproved(state, change.actor) && action !== 'leave' && !isStatement(change)) {
    return 'role';
  }
  const byLink = () => state.link &&
    verify(state.link, change.linkSignature, LABEL, change.signed);
  const verdicts = {
    create: () => (targets.includes(change.actor) ? 'member' : 'ok'),
    add: () => mayEnter(state, targets),
    join: () => (byLink() ? mayEnter(state, [change.actor]) : 'link'),
    remove: () => areBelow(state, targets, actor),
    approve: () => areBelow(state, targets, actor),
    role: () => mayGiveRole(state, change, actor),
    rules: () => (number > 15 ? 'rules' : 'ok'),
  };
  return verdicts[action]?.() ?? 'ok';
}

const enter = (members, accounts, standing) =>
  [...members, ...accounts.map((account) => ({ account, standing }))]
    .sort((a, b) => (a.account < b.account ? -1 : 1));
const without = (members, accounts) =>
  members.filter(({ account }) => !accounts.includes(account));
const give = (members, account, standing) =>
  members.map((member) => (member.account === account
    ? { account, standing, unapproved: member.unapproved && standing === PLAIN } : member));
const setUnapproved = (members, account, unapproved) =>
  members.map((member) => (member.account === account ? { ...member, unapproved } : member));

/** Someone went of their own accord: a group that has members has an owner. */
function go(state, account) {
  const members = without(state.members, [account]);
  if (members.length === 0) return { members, link: null };
  if (standingOf(state, account) !== OWNER) return { members };
  const highest = Math.max(...members.map(({ standing }) => standing));
  const heir = members.find(({ standing, unapproved }) => standing === highest && !unapproved) ??
    members[0];
  return { members: give(members, heir.account, OWNER) };
}

/** The previous holder of the account leaves, and the new holder enters. */
function replaceHolder(state, account) {
  const left = go(state, account);
  if (left.members.length === 0) return { ...left, members: enter([], [account], OWNER) };
  return { members: setUnapproved(enter(left.members, [account], PLAIN), account,
    (state.rules & ONLY_ADMINS.APPROVAL) !== 0) };
}

/** What a good change alters. */
function effect(state, { action, actor, group, targets, role, data, number }) {
  const { members } = state;
  const effects = {
    create: () => ({ group, title: data,
      members: enter(enter([], [actor], OWNER), targets, PLAIN) }),
    add: () => ({ members: enter(members, targets, PLAIN) }),
    join: () => ({ members: enter(members, [actor], PLAIN) }),
    // Whoever is removed may know the link.
    remove: () => ({ members: without(members, targets), link: null }),
    leave: () => go(state, actor),
    gone: () => go(state, actor),
    role: () => ({ members:
      give(role === OWNER ? give(members, actor, ADMIN) : members, targets[0], role) }),
    title: () => ({ title: data }),
    timer: () => ({ timer: number }),
    rules: () => ({ rules: number, members: number & ONLY_ADMINS.APPROVAL
      ? members : members.map(({ account, standing }) => ({ account, standing })) }),
    reregistered: () => replaceHolder(state, actor),
    approve: () => ({ members: setUnapproved(members, targets[0], false) }),
    link: () => ({ link: data.length ? data : null }),
    device: () => ({}), // the epoch alone: senders make new keys
  };
  return effects[action]();
}

/** {verdict, state}: 'ok' and the next state, or the name of the problem and the same one.
 * verifyChange() has passed; a join's link is checked here. */
export function applyChange(state, change) {
  const verdict = judge(state, change);
  if (verdict !== 'ok') return { verdict, state };
  const { epoch, hash } = change;
  return { verdict, state: { ...state, ...effect(state, change), epoch, hash } };
}

/** The change that comes next, to be completed and signed. */
export const nextChange = ({ group, epoch, hash }, action, actor, device) =>
  ({ group, epoch: epoch + 1, previous: hash, action, actor, device });
