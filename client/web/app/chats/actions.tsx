// The actions on a conversation that the list, the conversation's header and the details share.
// prettier-ignore
import {
  Archive, ArchiveRestore, Bell, BellOff, CheckCheck, Eraser, MessageSquareDot, Pin, PinOff, Trash2,
} from 'lucide-react';
import { FOREVER, type Conversation } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatPeriod } from '../i18n/format';
import { EMPTY_DRAFT, setDraft } from '../state/drafts';
import { navigate, useView } from '../state/navigation';
import { chatName, displayName } from '../state/peers';
import { confirm } from '../ui/dialog';
import type { MenuItem } from '../ui/Menu';
import { isolate } from '../ui/text';
import { showError, showToast } from '../ui/toast';
import { chooseOption } from '../ui/forms';
import { isMuted, isRequest, isUnread } from './model';

const MUTE_SECONDS = [8 * 3600, 7 * 86400];

export async function toggleMute(c: Conversation): Promise<void> {
  const mute = (untilMs: number) => engine.setMuted({ conversation: c.id, untilMs });
  if (isMuted(c)) return mute(0).catch(showError);
  await chooseOption({
    title: t('chats.muteTitle'),
    text: t('chats.muteText'),
    action: t('chats.mute'),
    options: [
      ...MUTE_SECONDS.map((value) => ({ value, label: formatPeriod(value) })),
      { value: Infinity, label: t('chats.always') },
    ],
    initial: MUTE_SECONDS[0],
    submit: (seconds) => mute(Math.min(FOREVER, Date.now() + seconds * 1000)),
  });
}

export async function clearChat(c: Conversation): Promise<void> {
  const confirmed = await confirm({
    title: t('chats.clearTitle'),
    text: t('chats.clearText', { name: isolate(chatName(c)) }),
    action: t('chats.clear'),
    danger: true,
  });
  if (confirmed) await engine.clearConversation({ conversation: c.id }).catch(showError);
}

function closeIfOpen({ id }: Conversation) {
  if (useView.getState().conversation === id) navigate({ conversation: null, details: null });
}

export async function deleteChat(c: Conversation): Promise<void> {
  const confirmed = await confirm({
    title: t('chats.deleteChatTitle'),
    text: t(c.isGroup && !c.left ? 'chats.deleteGroupText' : 'chats.deleteChatText'),
    action: t('chats.deleteChat'),
    danger: true,
  });
  if (!confirmed) return;
  await engine.deleteConversation({ conversation: c.id }).then(() => {
    closeIfOpen(c);
    setDraft(c.id, EMPTY_DRAFT);
  }, showError);
}

/** An open chat would lose the mark at once. */
function markUnread(c: Conversation) {
  closeIfOpen(c);
  return engine.setUnread({ conversation: c.id, on: true });
}

/** Blocks an account after a confirmation, or unblocks it. */
export async function toggleBlock(c: Conversation): Promise<void> {
  const question = {
    title: t('chats.blockTitle', { name: isolate(displayName(c)) }),
    text: t('chats.blockText'),
    action: t('chats.block'),
    danger: true,
  };
  if (c.blocked || (await confirm(question)))
    await engine.block({ account: c.id, blocked: !c.blocked }).catch(showError);
}

async function toggleArchive({ id, archived }: Conversation) {
  await engine.setArchived({ conversation: id, on: !archived });
  showToast(t(archived ? 'chats.unarchivedToast' : 'chats.archivedToast'));
}

export function conversationMenu(c: Conversation): (MenuItem | false)[] {
  const conversation = c.id;
  const accepted = !isRequest(c);
  return [
    accepted &&
      isUnread(c) && {
        icon: CheckCheck,
        label: t('chats.markRead'),
        onSelect: () => engine.markRead({ conversation }).catch(showError),
      },
    accepted &&
      !isUnread(c) &&
      !c.hidden && {
        icon: MessageSquareDot,
        label: t('chats.markUnread'),
        onSelect: () => markUnread(c).catch(showError),
      },
    accepted && {
      icon: c.pinned ? PinOff : Pin,
      label: t(c.pinned ? 'chats.unpin' : 'chats.pin'),
      onSelect: () => engine.setPinned({ conversation, on: !c.pinned }).catch(showError),
    },
    {
      icon: isMuted(c) ? Bell : BellOff,
      label: t(isMuted(c) ? 'chats.unmute' : 'chats.mute'),
      onSelect: () => toggleMute(c),
    },
    accepted && {
      icon: c.archived ? ArchiveRestore : Archive,
      label: t(c.archived ? 'chats.unarchive' : 'chats.archive'),
      onSelect: () => toggleArchive(c).catch(showError),
    },
    accepted && {
      icon: Eraser,
      label: t('chats.clear'),
      danger: true,
      onSelect: () => clearChat(c),
    },
    accepted && {
      icon: Trash2,
      label: t('chats.deleteChat'),
      danger: true,
      onSelect: () => deleteChat(c),
    },
  ];
}
