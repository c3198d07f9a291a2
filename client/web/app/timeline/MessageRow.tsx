// One row of the timeline: a message or a notice, and the separators above it.
import {
  CircleAlert,
  Ellipsis,
  Hourglass,
  Reply,
  ShieldAlert,
  SmilePlus,
  Timer,
} from 'lucide-react';
import { memo, useEffect, useRef, useState } from 'react';
import { Avatar } from '../avatar/Avatar';
import { useClock } from '../chats/model';
import { startReply } from '../composer/actions';
import { showSafetyNumber } from '../details/SafetyNumber';
import type { Message } from '../engine/api';
import { t } from '../i18n';
import { describeProblem, formatDateTime, formatDay, startOfDay } from '../i18n/format';
import {
  canAnswer,
  canCancel,
  cancel,
  describeDelay,
  hasContent,
  resend,
} from '../messages/actions';
import { Author } from '../messages/Author';
import { useSummary } from '../messages/preview';
import { isFewEmoji } from '../messages/text';
import { useMe, useSession } from '../state/session';
import { Boundary } from '../ui/Boundary';
import { IconButton } from '../ui/controls';
import { useLongPress } from '../ui/longPress';
import { showError } from '../ui/toast';
import { Bubble } from './Bubble';
import type { MenuRequest } from './MessageMenu';
import { Reactions } from './Reactions';
import { toggleSelected, useSelection } from './selection';

const GROUP_WITHIN_MS = 5 * 60_000;
const FLASH_MS = 1600;

const hasBubble = (message: Message) => !message.notice && !isFewEmoji(message.text);
const sameDay = (a: Message, b: Message) => startOfDay(a.timeMs) === startOfDay(b.timeMs);

/** Whether two adjacent messages are drawn as one group of bubbles. */
const joins = (a?: Message, b?: Message) =>
  !!a &&
  !!b &&
  a.author === b.author &&
  hasBubble(a) &&
  hasBubble(b) &&
  Math.abs(b.timeMs - a.timeMs) < GROUP_WITHIN_MS &&
  sameDay(a, b);

function Day({ timeMs }: { timeMs: number }) {
  useClock();
  return <p className="timeline-chip timeline-day">{formatDay(timeMs)}</p>;
}

function Notice({ message }: { message: Message }) {
  const { kind, change, author } = message;
  const warning = kind === 'identity_change';
  return (
    <article
      className="timeline-chip timeline-notice"
      data-message={message.id}
      data-warning={warning}
      title={formatDateTime(message.timeMs)}
      tabIndex={-1}
    >
      {warning && <ShieldAlert size={14} aria-hidden />}
      {(kind === 'timer' || change?.action === 'timer') && <Timer size={14} aria-hidden />}
      {useSummary(message)}
      {warning && (
        <button type="button" className="timeline-more" onClick={() => showSafetyNumber(author)}>
          {t('timeline.verify')}
        </button>
      )}
    </article>
  );
}

function Wait({ message }: { message: Message }) {
  const online = useSession((s) => ['online', 'syncing'].includes(s.status?.state ?? ''));
  const waiting = online ? message.waiting : 'queued';
  if (!waiting) return null;
  return (
    <p className="timeline-wait">
      <Hourglass size={14} aria-hidden /> {describeDelay({ ...message, waiting })}{' '}
      {canCancel(message) && (
        <button
          type="button"
          className="timeline-more"
          onClick={() => cancel(message).catch(showError)}
        >
          {t('timeline.action.cancel')}
        </button>
      )}
    </p>
  );
}

function Rejection({ message, canSend }: { message: Message; canSend: boolean }) {
  const [busy, setBusy] = useState(false);
  function retry() {
    setBusy(true);
    resend(message).catch((error) => (showError(error), setBusy(false)));
  }
  const name = message.problem;
  const reason = describeProblem({ code: 'server', name, message: name });
  const text = name === 'outcome-unknown' ? reason : t('timeline.notSent', { reason });
  return (
    <p className="timeline-rejection">
      <CircleAlert size={14} aria-hidden /> {text}{' '}
      {canSend && hasContent(message) && !message.viewOnce && (
        <button type="button" className="timeline-more" disabled={busy} onClick={retry}>
          {t('common.retry')}
        </button>
      )}
    </p>
  );
}

interface RowProps {
  message: Message;
  previous?: Message;
  next?: Message;
  isGroup: boolean;
  canSend: boolean;
  /** The count of the unread marker above this message, or 0 for no marker. */
  unread: number;
  /** The row flashes whenever this becomes a different object. */
  highlight: object | null;
  selected: boolean;
  onMenu: (request: MenuRequest) => void;
}

function Entry({ message, previous, next, isGroup, canSend, unread, selected, onMenu }: RowProps) {
  const own = message.author === useMe();
  const first = unread > 0 || !joins(previous, message);
  const labelled = isGroup && !own;
  const answerable = canSend && canAnswer(message);
  // Most rows are never pointed at. The menu has the same actions.
  const [visited, setVisited] = useState(false);
  // Undefined unless the user is selecting messages.
  const checked = useSelection((all) =>
    all[message.conversation]?.some((m) => m.id === message.id),
  );
  const selecting = checked !== undefined;
  const longPress = useLongPress((x, y) => selecting || onMenu({ message, x, y }));
  function openBelow(element: Element, options?: Partial<MenuRequest>) {
    const { x, y, width, height } = element.getBoundingClientRect();
    // The menu needs room above or below the element.
    const area = { x, y: Math.max(y, 0), width, height: Math.min(height, innerHeight / 5) };
    onMenu({ message, ...area, ...options });
  }
  return (
    <article
      className="timeline-message"
      data-message={message.id}
      data-own={own}
      data-first={first}
      data-last={!joins(message, next)}
      data-selected={selected}
      data-checked={checked}
      tabIndex={-1}
      onKeyDown={(event) => {
        const acts = event.key === 'Enter' || (selecting && event.key === ' ');
        if (!acts || event.target !== event.currentTarget) return;
        event.preventDefault();
        if (selecting) return toggleSelected(message);
        openBelow(event.currentTarget.querySelector('.timeline-bubble')!, { byKeyboard: true });
      }}
      onPointerEnter={() => setVisited(true)}
      onFocus={() => setVisited(true)}
      onContextMenu={(event) => {
        // Links and selected text keep the browser's own menu.
        if ((event.target as Element).closest('a') || getSelection()?.toString()) return;
        event.preventDefault();
        if (!selected && !selecting) onMenu({ message, x: event.clientX, y: event.clientY });
      }}
      {...longPress}
    >
      {selecting && (
        // It covers the row, so that a click selects instead of opening a link or a photo.
        <label className="timeline-check">
          <input
            type="checkbox"
            tabIndex={-1}
            aria-label={t('timeline.action.select')}
            checked={checked}
            onChange={() => toggleSelected(message)}
            onFocus={(event) => event.target.closest('article')!.focus({ preventScroll: true })}
          />
        </label>
      )}
      {labelled && (
        <span className="timeline-avatar">{first && <Avatar id={message.author} size={30} />}</span>
      )}
      {!(labelled && first) && (
        <span className="visually-hidden timeline-speaker">
          <Author id={message.author} />
        </span>
      )}
      <div className="timeline-stack">
        <Bubble message={message} showAuthor={labelled && first} />
        {message.reactions.length > 0 && !message.deletedBy && <Reactions message={message} />}
        {message.delivery === 'rejected' && <Rejection message={message} canSend={canSend} />}
        {/* The pending messages of a chat wait for the same reason, so only the last shows it. */}
        {message.delivery === 'pending' && next?.delivery !== 'pending' && (
          <Wait message={message} />
        )}
      </div>
      <div className="timeline-tools">
        {answerable && visited && (
          <>
            <IconButton
              icon={SmilePlus}
              label={t('timeline.action.react')}
              tabIndex={-1}
              onClick={(event) => openBelow(event.currentTarget, { reactionsOnly: true })}
            />
            <IconButton
              icon={Reply}
              label={t('timeline.action.reply')}
              className="directional"
              tabIndex={-1}
              onClick={() => startReply(message)}
            />
          </>
        )}
        <IconButton
          icon={Ellipsis}
          label={t('timeline.action.menu')}
          aria-haspopup="menu"
          tabIndex={-1}
          onClick={(event) => openBelow(event.currentTarget)}
        />
      </div>
    </article>
  );
}

// A row is mounted again whenever it scrolls into view, but each jump flashes only once.
const flashed = new WeakSet<object>();

export const MessageRow = memo((props: RowProps) => {
  const { message, previous, unread, highlight } = props;
  const element = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (!highlight || flashed.has(highlight)) return;
    flashed.add(highlight);
    const { classList } = element.current!;
    classList.add('timeline-flash');
    const timer = setTimeout(() => classList.remove('timeline-flash'), FLASH_MS);
    return () => {
      clearTimeout(timer);
      classList.remove('timeline-flash');
    };
  }, [highlight]);
  return (
    <div ref={element} className="timeline-column">
      {!(previous && sameDay(previous, message)) && <Day timeMs={message.timeMs} />}
      {unread > 0 && <p className="timeline-unread">{t('timeline.unread', { count: unread })}</p>}
      <Boundary
        input={message}
        fallback={
          <article
            className="timeline-chip timeline-notice"
            data-message={message.id}
            tabIndex={-1}
          >
            {t('timeline.unsupported')}
          </article>
        }
      >
        {message.notice ? <Notice message={message} /> : <Entry {...props} />}
      </Boundary>
    </div>
  );
});
