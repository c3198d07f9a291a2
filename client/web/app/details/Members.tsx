// The members of a group. base/proto/group_rules.h defines which role may do what.
// prettier-ignore
import {
  ChevronDown, MessageCircle, Shield, ShieldMinus, ShieldPlus, UserCheck, UserMinus,
} from 'lucide-react';
import { useState } from 'react';
import { Avatar } from '../avatar/Avatar';
import { whenOnline } from '../chats/model';
import type { Group, Id, Role, Rule } from '../engine/api';
import { engine } from '../engine/client';
import { locale, t } from '../i18n';
import { useConversations } from '../state/conversations';
import { openConversation } from '../state/navigation';
import { useNameOrYou } from '../state/peers';
import { getMe } from '../state/session';
import { useVoiceNotes } from '../state/voiceNotes';
import { Row } from '../ui/controls';
import { confirm } from '../ui/dialog';
import { Menu, type MenuItem } from '../ui/Menu';
import { isolate } from '../ui/text';
import { showError } from '../ui/toast';
import { showSafetyNumber } from './SafetyNumber';

const FIRST_PAGE = 12;
const PAGE = 100;
export const ID_DIGITS = 6;
const RANK: Record<Role, number> = { none: 0, member: 1, admin: 2 };

type Member = Group['members'][number];

export const isAdmin = ({ role }: { role: Role }) => role === 'admin';

export const isOnlyAdmin = (group: Group) =>
  isAdmin(group) && group.members.filter(isAdmin).length === 1;

export function isAllowed(group: Group | undefined, rule: Rule): boolean {
  const me = group?.members.find(({ account }) => account === getMe());
  return !!group && !!me && !me.unapproved && (isAdmin(group) || !group.rules.includes(rule));
}

let lastChange = Promise.resolve();

/** Runs changes in turn, because the engine refuses one while another is in progress. */
export function changeGroup(change: () => Promise<void>): Promise<void> {
  const previous = lastChange;
  return (lastChange = whenOnline(() => previous.then(change)).catch(showError));
}

/** The engine refuses an admission while messages are unsent, but gets a voice note only later. */
export function checkMayAdmit(group: Id) {
  if (useVoiceNotes.getState()[group]?.sending) throw new Error(t('errors.name.unsent-messages'));
}

function memberMenu(group: Group, member: Member, name: string): (MenuItem | false)[] {
  const { account } = member;
  const target = { group: group.id, account };
  const setRole = (role: Role) => () => engine.groupSetRole({ ...target, role });
  const direct = (icon: MenuItem['icon'], key: string, change: () => Promise<void>) => ({
    icon,
    label: t(`details.member.${key}`),
    onSelect: () => changeGroup(change),
  });
  const confirmed = (icon: MenuItem['icon'], key: string, change: () => Promise<void>) => {
    const label = t(`details.member.${key}`);
    const text = t(`details.member.${key}Text`, { name: isolate(name) });
    const danger = key === 'remove';
    const onSelect = async () =>
      (await confirm({ title: label, text, action: label, danger })) && changeGroup(change);
    return { icon, label, danger, onSelect };
  };
  if (account === getMe())
    return isAdmin(group) && !isOnlyAdmin(group)
      ? [confirmed(ShieldMinus, 'resign', setRole('member'))]
      : [];
  const manages = isAdmin(group);
  return [
    { icon: MessageCircle, label: t('chats.message'), onSelect: () => openConversation(account) },
    { icon: Shield, label: t('details.safety.title'), onSelect: () => showSafetyNumber(account) },
    member.unapproved &&
      isAllowed(group, 'add') &&
      confirmed(UserCheck, 'approve', () => {
        checkMayAdmit(group.id);
        return engine.groupApprove(target);
      }),
    manages &&
      !member.unapproved &&
      (member.role === 'admin'
        ? direct(ShieldMinus, 'demote', setRole('member'))
        : direct(ShieldPlus, 'promote', setRole('admin'))),
    manages &&
      confirmed(UserMinus, 'remove', () =>
        engine.groupRemove({ group: group.id, accounts: [account] }),
      ),
  ];
}

function MemberRow({ group, member }: { group: Group; member: Member }) {
  const name = useNameOrYou(member.account);
  const items = memberMenu(group, member, name);
  const tag = member.unapproved ? 'unapproved' : member.role;
  const content = (
    <>
      <Avatar id={member.account} size={40} />
      <bdi className="truncate">{name}</bdi>
      {/* A profile arrives only with a message, so silent members all have the same name. */}
      {name === t('common.unknownContact') && (
        <bdi className="muted">{member.account.slice(-ID_DIGITS)}</bdi>
      )}
      {tag !== 'member' && (
        <span className="tag" data-tag={tag}>
          {t(`details.role.${tag}`)}
        </span>
      )}
    </>
  );
  if (!items.length) return <div className="row">{content}</div>;
  return (
    <Menu items={items}>
      <button type="button" className="row">
        {content}
      </button>
    </Menu>
  );
}

/** Orders this account first, then members that need approval, admins, contacts and the rest. */
function sortMembers(members: Member[]): Member[] {
  const { compare } = new Intl.Collator(locale);
  const name = (m: Member) => useConversations.getState().byId.get(m.account)?.contactName ?? '';
  const priority = (m: Member) =>
    m.account === getMe() ? Infinity : m.unapproved ? RANK.admin + 1 : RANK[m.role];
  return members.toSorted(
    (a, b) => priority(b) - priority(a) || +!name(a) - +!name(b) || compare(name(a), name(b)),
  );
}

export function Members({ group }: { group: Group }) {
  const [limit, setLimit] = useState(FIRST_PAGE);
  return (
    <>
      <ul className="details-members" aria-label={t('details.members')}>
        {sortMembers(group.members)
          .slice(0, limit)
          .map((member) => (
            <li key={member.account}>
              <MemberRow group={group} member={member} />
            </li>
          ))}
      </ul>
      {group.members.length > limit && (
        <div className="chats-actions details-actions">
          <Row
            icon={ChevronDown}
            title={t('details.moreMembers')}
            onClick={() => setLimit(limit + PAGE)}
          />
        </div>
      )}
    </>
  );
}
