// The details page of a one-to-one chat: the contact's names, common groups and actions.
import { Ban, Pencil, UserMinus, UserPlus } from 'lucide-react';
import { useEffect, useState } from 'react';
import { Avatar, ChatAvatar } from '../avatar/Avatar';
import { toggleBlock } from '../chats/actions';
import { editContact } from '../chats/contacts';
import { sortChats } from '../chats/model';
import type { Conversation, Group, Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { allConversations, useConversations } from '../state/conversations';
import { openConversation } from '../state/navigation';
import { displayName, useName } from '../state/peers';
import { Row, Section } from '../ui/controls';
import { confirm } from '../ui/dialog';
import { isolate, plainName } from '../ui/text';
import { showError } from '../ui/toast';
import { EraseRows, MediaSection, Summary, Tile, TimerRow } from './parts';
import { SafetyRow } from './SafetyNumber';

const GROUPS_SEARCHED = 100; // the most recent ones

function GroupRow({ group }: { group: Group }) {
  return (
    <Row
      leading={<Avatar id={group.id} size={40} />}
      title={<bdi>{useName(group.id)}</bdi>}
      detail={t('details.memberCount', { count: group.members.length })}
      onClick={() => openConversation(group.id)}
    />
  );
}

function CommonGroups({ account }: { account: Id }) {
  const [groups, setGroups] = useState<Group[]>([]);
  const loaded = useConversations((s) => s.loaded);
  useEffect(() => {
    const isShared = (g: Group) =>
      g.role !== 'none' && g.members.some((member) => member.account === account);
    const reads = sortChats(allConversations().filter((c) => c.isGroup))
      .slice(0, GROUPS_SEARCHED)
      .map(({ id }) => engine.getGroup({ group: id }).catch(() => []));
    void Promise.all(reads).then((all) => setGroups(all.flat().filter(isShared)));
  }, [account, loaded]);
  if (!groups.length) return null;
  return (
    <Section title={t('details.commonGroups')}>
      {groups.map((group) => (
        <GroupRow key={group.id} group={group} />
      ))}
    </Section>
  );
}

function describeName({ isContact, contactName, profileName }: Conversation): string {
  if (!isContact) return t(profileName ? 'details.selfChosen' : 'details.notContact');
  if (!contactName) return profileName && t('details.ownName');
  const differs = plainName(profileName) && plainName(profileName) !== plainName(contactName);
  return differs ? t('details.profileName', { name: isolate(profileName) }) : '';
}

async function removeContact(chat: Conversation) {
  const title = t('details.removeContact');
  const text = t('details.removeContactText', { name: isolate(displayName(chat)) });
  if (await confirm({ title, text, action: title, danger: true }))
    await engine.setContact({ account: chat.id, name: null }).catch(showError);
}

export const NotesInfo = ({ chat }: { chat: Conversation }) => (
  <>
    <Summary
      chat={chat}
      picture={<ChatAvatar id={chat.id} size={112} />}
      subtitle={t('details.notesText')}
    />
    <MediaSection />
    <Section>
      <TimerRow chat={chat} editable />
    </Section>
    <Section>
      <EraseRows chat={chat} />
    </Section>
  </>
);

export function ContactInfo({ chat }: { chat: Conversation }) {
  return (
    <>
      <Summary
        chat={chat}
        picture={<Avatar id={chat.id} size={112} />}
        subtitle={describeName(chat)}
      >
        <Tile
          icon={chat.isContact ? Pencil : UserPlus}
          label={t(chat.isContact ? 'details.rename' : 'chats.add')}
          onClick={() => editContact(chat)}
        />
      </Summary>
      <MediaSection />
      <Section>
        <TimerRow chat={chat} editable={!chat.blocked && !chat.request} />
        <SafetyRow account={chat.id} />
      </Section>
      <CommonGroups account={chat.id} />
      <Section>
        <EraseRows chat={chat} />
        {chat.isContact && (
          <Row
            icon={UserMinus}
            title={t('details.removeContact')}
            danger
            onClick={() => removeContact(chat)}
          />
        )}
        <Row
          icon={Ban}
          title={t(chat.blocked ? 'chats.unblock' : 'chats.block')}
          danger={!chat.blocked}
          onClick={() => toggleBlock(chat)}
        />
      </Section>
    </>
  );
}
