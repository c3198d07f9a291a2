// The bar above a conversation: its name, presence and actions.
import { CalendarDays, Download, EllipsisVertical, Info, Search, Timer } from 'lucide-react';
import { ChatAvatar } from '../avatar/Avatar';
import { CallButtons } from '../calls/entries';
import { conversationMenu } from '../chats/actions';
import { useClock } from '../chats/model';
import type { Conversation, Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatList, formatPeriod, formatRecent } from '../i18n/format';
import { NEWEST } from '../messages/window';
import { navigate, useJump, useView } from '../state/navigation';
import { chatName, useGroup, useName, useNames } from '../state/peers';
import { usePresence, useTyping } from '../state/presence';
import { useMe } from '../state/session';
import { BackButton, IconButton } from '../ui/controls';
import { askDate } from '../ui/forms';
import { Menu } from '../ui/Menu';
import { isolate } from '../ui/text';
import { exportChat } from './exportChat';

const NAMED_MEMBERS_MAX = 12; // more than fit on the line

function useSubtitle({ id, isGroup, blocked }: Conversation): { text: string; live: boolean } {
  useClock(); // "Last seen" changes at midnight.
  const me = useMe();
  const typing = useTyping(id);
  const typist = useName(typing[0]);
  const presence = usePresence(isGroup || blocked || id === me ? null : id);
  const members = useGroup(isGroup ? id : null)?.members.map((member) => member.account) ?? [];
  const names = useNames(members.filter((account) => account !== me).slice(0, NAMED_MEMBERS_MAX));
  if (typing.length) {
    const key = !isGroup ? 'typing' : typing.length > 1 ? 'typingMany' : 'typingName';
    return { text: t(`timeline.header.${key}`, { name: isolate(typist) }), live: true };
  }
  if (presence?.online) return { text: t('timeline.header.online'), live: true };
  if (presence?.lastSeenMs) {
    const when = formatRecent(presence.lastSeenMs);
    return { text: t('timeline.header.lastSeen', { when }), live: false };
  }
  const everyone = names.filter(Boolean).map(isolate);
  if (members.includes(me)) everyone.push(t('common.you'));
  return { text: formatList(everyone), live: false };
}

/** Shows the first message of a day, or else the next one. */
function goToDate(conversation: Id) {
  const localNow = new Date(Date.now() - new Date().getTimezoneOffset() * 60_000);
  void askDate({
    title: t('timeline.date.title'),
    label: t('timeline.date.label'),
    action: t('timeline.date.action'),
    initial: localNow.toISOString().slice(0, 10),
    async submit(date) {
      const sinceMs = Math.max(1, new Date(`${date}T00:00`).getTime());
      const [first] = (await engine.getMessages({ conversation, sinceMs, limit: 1 })).items;
      useJump.setState({ to: { conversation, message: first?.id ?? NEWEST } });
    },
  });
}

export function Header({ conversation }: { conversation: Conversation }) {
  const { id, timerS } = conversation;
  const subtitle = useSubtitle(conversation);
  const toggle = (page: string) => () =>
    navigate({ details: useView.getState().details === page ? null : page });
  const search = { icon: Search, label: t('timeline.header.search') };
  const info = { icon: Info, label: t('timeline.header.details') };
  const timer = timerS > 0 && t('timeline.header.timer', { period: formatPeriod(timerS) });
  return (
    <header className="pane-header timeline-header">
      <BackButton
        className="phone-only"
        onClick={() => navigate({ conversation: null, details: null })}
      />
      <div className="timeline-identity">
        <ChatAvatar id={id} size={40} />
        <div>
          <h2>
            <button type="button" className="truncate" onClick={toggle('info')}>
              <bdi>{chatName(conversation)}</bdi>
            </button>
          </h2>
          {subtitle.text && (
            <p className="muted truncate" data-live={subtitle.live}>
              {subtitle.text}
            </p>
          )}
        </div>
        {timer && (
          <span className="timeline-timer" role="img" aria-label={timer} title={timer}>
            <Timer size={14} aria-hidden />
            <span className="desktop-only">{formatPeriod(timerS)}</span>
          </span>
        )}
      </div>
      <CallButtons conversation={conversation} />
      <IconButton {...search} className="desktop-only" onClick={toggle('search')} />
      <IconButton {...info} className="desktop-only" onClick={toggle('info')} />
      <Menu
        items={[
          { ...info, onSelect: () => navigate({ details: 'info' }) },
          { ...search, onSelect: () => navigate({ details: 'search' }) },
          { icon: CalendarDays, label: t('timeline.date.title'), onSelect: () => goToDate(id) },
          { icon: Download, label: t('export.title'), onSelect: () => exportChat(conversation) },
          ...conversationMenu(conversation),
        ]}
      >
        <IconButton icon={EllipsisVertical} label={t('timeline.header.menu')} />
      </Menu>
    </header>
  );
}
