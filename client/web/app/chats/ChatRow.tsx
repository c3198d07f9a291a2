// One conversation in the chat list or the search results, with its preview and unread count.
import { AtSign, Ban, BellOff, ChevronDown, Pin, UserPlus } from 'lucide-react';
import { memo, useState } from 'react';
import { ChatAvatar } from '../avatar/Avatar';
import type { Conversation, Id, Message } from '../engine/api';
import { t } from '../i18n';
import { formatNumber, formatRecent } from '../i18n/format';
import { MessagePreview, Ticks, useReactionSummary } from '../messages/preview';
import { useDraftText } from '../state/drafts';
import { openConversation, useView } from '../state/navigation';
import { chatName, useName, useNameOrYou } from '../state/peers';
import { useTyping } from '../state/presence';
import { IconButton } from '../ui/controls';
import { useLongPress } from '../ui/longPress';
import { Menu } from '../ui/Menu';
import { isolate, plainName } from '../ui/text';
import { conversationMenu } from './actions';
import { Highlight } from './Highlight';
import { isMuted, isUnread, useClock } from './model';
import { VerifiedNumber } from './PhoneNumber';

const COUNT_MAX = 999;
const DRAFT_CHARS = 200;

function UnreadBadge({ count, quiet }: { count: number; quiet?: boolean }) {
  return (
    <span className="badge" data-quiet={quiet}>
      <span aria-hidden>
        {count > COUNT_MAX ? `${formatNumber(COUNT_MAX)}+` : formatNumber(count)}
      </span>
      <span className="visually-hidden">{t('chats.unreadCount', { count })}</span>
    </span>
  );
}

export function AuthorPrefix({ id }: { id: Id }) {
  return (
    <span className="chats-author">
      <bdi className="truncate">{useNameOrYou(id)}</bdi>:
    </span>
  );
}

const Reaction = ({ message }: { message: Message }) => (
  <span className="truncate">{useReactionSummary(message)}</span>
);

function Preview({ chat, open }: { chat: Conversation; open: boolean }) {
  const [typist] = useTyping(chat.id);
  const name = isolate(useName(typist));
  const draft = useDraftText(chat.id);
  const { last } = chat;
  if (typist) {
    const text = chat.isGroup ? t('chats.memberTyping', { name }) : t('chats.typing');
    return <span className="chats-accent truncate">{text}</span>;
  }
  if (draft.trim() && !open) {
    return (
      <>
        <span className="chats-accent">{t('chats.draft')}</span>
        <bdi className="truncate">{plainName(draft.slice(0, DRAFT_CHARS))}</bdi>
      </>
    );
  }
  if (chat.reaction) return <Reaction message={chat.reaction} />;
  if (!last) return <span className="truncate">{t('chats.noMessages')}</span>;
  const written = last.composed && !last.deletedBy;
  const incoming = last.delivery === 'incoming';
  return (
    <>
      <Ticks message={last} />
      {written && incoming && chat.isGroup && <AuthorPrefix id={last.author} />}
      <span className="truncate">
        <MessagePreview message={last} />
      </span>
    </>
  );
}

interface Props {
  chat: Conversation;
  tabIndex: number;
  /** Highlighted in the name. */
  query?: string;
}

export const ChatRow = memo(function ChatRow({ chat, tabIndex, query }: Props) {
  useClock();
  const open = useView((view) => view.conversation === chat.id);
  const [menuOpen, setMenuOpen] = useState(false);
  const longPress = useLongPress(() => setMenuOpen(true));
  const muted = isMuted(chat);
  const latest = chat.reaction ?? chat.last;
  return (
    <div className="chats-row" data-unread={isUnread(chat)} data-muted={muted}>
      <button
        type="button"
        className="chats-open"
        tabIndex={tabIndex}
        aria-current={open || undefined}
        onClick={() => openConversation(chat.id)}
        onContextMenu={(e) => {
          e.preventDefault();
          setMenuOpen(true);
        }}
        {...longPress}
      >
        <ChatAvatar id={chat.id} />
        <span className="chats-lines">
          <span className="chats-line">
            <bdi className="chats-name truncate">
              <Highlight text={chatName(chat)} query={query} />
            </bdi>
            {latest && <span className="chats-time">{formatRecent(latest.timeMs)}</span>}
          </span>
          {chat.request && chat.number && chat.profileName && (
            <span className="chats-line">
              <VerifiedNumber number={chat.number} />
            </span>
          )}
          <span className="chats-line">
            <span className="chats-preview">
              <Preview chat={chat} open={open} />
            </span>
            <span className="chats-marks">
              {chat.blocked && <Ban size={15} role="img" aria-label={t('chats.blocked')} />}
              {muted && <BellOff size={15} role="img" aria-label={t('chats.muted')} />}
              {chat.pinned && <Pin size={15} role="img" aria-label={t('chats.pinned')} />}
              {chat.joinRequests > 0 && (
                <UserPlus
                  className="chats-accent"
                  size={18}
                  role="img"
                  aria-label={t('joining.requests')}
                />
              )}
              {chat.mentioned && (
                <AtSign
                  className="chats-accent"
                  size={18}
                  role="img"
                  aria-label={t('chats.mentioned')}
                />
              )}
              {chat.unread > 0 && <UnreadBadge count={chat.unread} quiet={muted} />}
              {chat.markedUnread && !chat.unread && (
                <span
                  className="badge chats-dot"
                  data-quiet={muted}
                  role="img"
                  aria-label={t('chats.markedUnread')}
                />
              )}
            </span>
          </span>
        </span>
      </button>
      <Menu
        open={menuOpen}
        onOpenChange={setMenuOpen}
        items={menuOpen ? conversationMenu(chat) : []}
      >
        <IconButton
          icon={ChevronDown}
          label={t('chats.options')}
          className="chats-more"
          tabIndex={tabIndex}
        />
      </Menu>
    </div>
  );
});
