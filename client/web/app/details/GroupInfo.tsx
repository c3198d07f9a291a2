// The details page of a group: its info, members and rules.
import { Camera, Image, Link, LogOut, Pencil, Trash2, UserPlus } from 'lucide-react';
import { useState } from 'react';
import { Avatar } from '../avatar/Avatar';
import { askLines, askText } from '../ui/forms';
import { whenOnline } from '../chats/model';
import { pickContacts } from '../chats/pickers';
import type { Conversation, Group, Id, Rule } from '../engine/api';
import { engine } from '../engine/client';
import { choosePicture } from '../files/picture';
import { t } from '../i18n';
import { displayName, reloadGroup, useGroup, usePeer } from '../state/peers';
import { ChoiceRow, IconButton, Row, Section } from '../ui/controls';
import { confirm } from '../ui/dialog';
import { Menu } from '../ui/Menu';
import { isolate, plainName } from '../ui/text';
import { showInviteLink } from './InviteLink';
import { changeGroup, checkMayAdmit, isAdmin, isAllowed, isOnlyAdmin, Members } from './Members';
import { EraseRows, MediaSection, Summary, Tile, TimerRow } from './parts';
import { Requests } from './Requests';

const RULES: Rule[] = ['send', 'info', 'add', 'join'];

function GroupPicture({ id, editable }: { id: Id; editable: boolean }) {
  const present = !!usePeer(id)?.picture;
  const save = (picture?: string) => {
    if (picture !== undefined) void changeGroup(() => engine.groupSetInfo({ group: id, picture }));
  };
  const items = [
    {
      icon: Image,
      label: t('chats.choosePicture'),
      onSelect: () => choosePicture().then(save),
    },
    present && {
      icon: Trash2,
      label: t('details.removePicture'),
      danger: true,
      onSelect: () => save(''),
    },
  ];
  return (
    <div className="details-picture">
      <Avatar id={id} size={112} />
      {editable && (
        <Menu items={items}>
          <IconButton icon={Camera} label={t('details.changePicture')} />
        </Menu>
      )}
    </div>
  );
}

function Rules({ group }: { group: Group }) {
  // The latest unfinished change of each rule, which its switch shows until `group` includes it.
  const [pending, setPending] = useState<Partial<Record<Rule, { adminsOnly: boolean }>>>({});
  async function set(rule: Rule, adminsOnly: boolean) {
    const change = { group: group.id, rule, adminsOnly };
    setPending((p) => ({ ...p, [rule]: change }));
    await changeGroup(() => engine.groupSetRule(change));
    await reloadGroup(group.id);
    setPending((p) => (p[rule] === change ? { ...p, [rule]: undefined } : p));
  }
  return (
    <Section title={t('details.rules.title')}>
      {RULES.map((rule) => (
        <ChoiceRow
          key={rule}
          title={t(`details.rules.${rule}`)}
          checked={pending[rule]?.adminsOnly ?? group.rules.includes(rule)}
          onChange={(on) => set(rule, on)}
        />
      ))}
    </Section>
  );
}

const rename = (chat: Conversation) =>
  askText({
    title: t('details.renameGroup'),
    label: t('chats.groupName'),
    initial: plainName(chat.profileName),
    submit: (title) =>
      whenOnline(() => engine.groupSetInfo({ group: chat.id, title: plainName(title) })),
  });

function Description({ group, editable }: { group: Group; editable: boolean }) {
  const { id, description } = group;
  const action = t(description ? 'description.edit' : 'description.add');
  const edit = () =>
    askLines({
      title: action,
      text: t('description.text'),
      label: t('description.title'),
      initial: description,
      optional: true,
      submit: async (text) => {
        if (text.trim() !== description)
          await whenOnline(() => engine.groupSetInfo({ group: id, description: text.trim() }));
      },
    });
  if (!description && !editable) return null;
  return (
    <Section title={t('description.title')}>
      {description && (
        <p className="details-description" dir="auto">
          {description}
        </p>
      )}
      {editable && <Row icon={Pencil} title={action} onClick={edit} />}
    </Section>
  );
}

async function addMembers({ id, members }: Group) {
  const present = new Set(members.map(({ account }) => account));
  const accounts = await pickContacts(t('details.addMembers'), t('chats.add'), present);
  if (!accounts) return;
  await changeGroup(() => {
    checkMayAdmit(id);
    return engine.groupAdd({ group: id, accounts });
  });
}

async function leave(chat: Conversation, group: Group) {
  const lastAdmin = isOnlyAdmin(group) && group.members.length > 1;
  const confirmed = await confirm({
    title: t('details.leaveTitle', { name: isolate(displayName(chat)) }),
    text: t(lastAdmin ? 'details.leaveLastAdmin' : 'details.leaveText'),
    action: t('details.leave'),
    danger: true,
  });
  if (confirmed) await changeGroup(() => engine.groupLeave({ group: chat.id }));
}

export function GroupInfo({ chat }: { chat: Conversation }) {
  const known = useGroup(chat.id);
  const group = known?.role === 'none' ? undefined : known;
  const editable = isAllowed(group, 'info');
  const subtitle = group
    ? t('details.memberCount', { count: group.members.length })
    : t(known?.waiting ? 'joining.waiting' : known ? 'details.notMember' : 'details.groupPending');
  return (
    <>
      <Summary
        chat={chat}
        picture={<GroupPicture id={chat.id} editable={editable} />}
        subtitle={subtitle}
      >
        {editable && (
          <Tile icon={Pencil} label={t('details.rename')} onClick={() => rename(chat)} />
        )}
      </Summary>
      {group && <Requests group={group} />}
      {group && <Description group={group} editable={editable} />}
      <MediaSection />
      {group && (
        <>
          <Section>
            <TimerRow chat={chat} editable={editable} />
          </Section>
          <Section title={t('details.members')}>
            <div className="chats-actions details-actions">
              {isAllowed(group, 'add') && (
                <Row
                  icon={UserPlus}
                  title={t('details.addMembers')}
                  onClick={() => addMembers(group)}
                />
              )}
              {isAdmin(group) && (
                <Row
                  icon={Link}
                  title={t('details.invite.title')}
                  onClick={() => showInviteLink(group)}
                />
              )}
            </div>
            <Members group={group} />
          </Section>
          {isAdmin(group) && <Rules group={group} />}
        </>
      )}
      <Section>
        <EraseRows chat={chat} />
        {group && (
          <Row icon={LogOut} title={t('details.leave')} danger onClick={() => leave(chat, group)} />
        )}
      </Section>
    </>
  );
}
