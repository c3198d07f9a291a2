// The scrolling list of a conversation's messages.
import { ChevronDown, CircleAlert, LockKeyhole } from 'lucide-react';
import { useEffect, useState, type KeyboardEvent, type RefObject } from 'react';
import { flushSync } from 'react-dom';
import { Virtualizer } from 'virtua';
import { focusComposer } from '../composer/actions';
import type { Conversation, Id, Message } from '../engine/api';
import { onEvent } from '../engine/client';
import { t } from '../i18n';
import { describeError, formatDay, formatNumber } from '../i18n/format';
import { Uploads } from '../media/Uploads';
import { useSummary } from '../messages/preview';
import { NEWEST } from '../messages/window';
import { useName } from '../state/peers';
import { useTyping } from '../state/presence';
import { Boundary } from '../ui/Boundary';
import { Button, EmptyState, IconButton, Spinner } from '../ui/controls';
import { isolate } from '../ui/text';
import { MessageMenu, type MenuRequest } from './MessageMenu';
import { MessageRow } from './MessageRow';
import { useReading } from './useReading';
import { useScroller, type Row } from './useScroller';

const ROW_ESTIMATE_PX = 52;
const BUFFER_PX = 600;
const BUFFER_DELAY_MS = 100;
const ANNOUNCE_MS = 5000;

function Announcement({ message }: { message: Message }) {
  const name = useName(message.author);
  const text = useSummary(message);
  if (!name) return null;
  return message.composed ? t('timeline.announce', { name: isolate(name), text }) : text;
}

/** Reads new messages to screen readers. The list cannot, because scrolling also adds rows. */
function Announcer({ conversation }: { conversation: Id }) {
  const [message, setMessage] = useState<Message>();
  useEffect(
    () =>
      onEvent('messages', ({ added }) => {
        const last = added.findLast(
          (m) => m.conversation === conversation && m.delivery === 'incoming',
        );
        if (last) setMessage(last);
      }),
    [conversation],
  );
  useEffect(() => {
    const timer = setTimeout(setMessage, ANNOUNCE_MS, undefined);
    return () => clearTimeout(timer);
  }, [message]);
  return (
    <div className="visually-hidden" aria-live="polite">
      <Boundary key={message?.id}>{message && <Announcement message={message} />}</Boundary>
    </div>
  );
}

function End({ conversation }: { conversation: Id }) {
  const typing = useTyping(conversation).length > 0;
  return (
    <div className="timeline-column timeline-end">
      <Uploads conversation={conversation} />
      {typing && (
        <div className="timeline-typing" aria-hidden>
          <span />
          <span />
          <span />
        </div>
      )}
    </div>
  );
}

function Start() {
  return (
    <div className="timeline-column">
      <p className="timeline-encryption">
        <LockKeyhole size={13} aria-hidden /> {t('timeline.encryption')}
      </p>
    </div>
  );
}

/** Returns the overscan. It starts at 0, so that the visible rows of a chat are painted first. */
function useBufferSize(hasRows: boolean, element: RefObject<HTMLElement | null>) {
  const [size, setSize] = useState(0);
  useEffect(() => {
    if (!hasRows) return;
    // Scrolling up to an unmeasured row causes a jump once the list has had no scroll event for
    // 150 ms. A slow device needs longer to measure the overscan, so send events until it has.
    const timer = setInterval(() => {
      if (document.hidden) return; // No frames are rendered, so nothing would be measured.
      // Before this event, the list would keep its previous range despite the new size.
      element.current?.dispatchEvent(new Event('scroll'));
      flushSync(() => setSize(BUFFER_PX));
      requestAnimationFrame(() => requestAnimationFrame(() => clearInterval(timer)));
    }, BUFFER_DELAY_MS);
    return () => clearInterval(timer);
  }, [hasRows]);
  return size;
}

export function Timeline(props: { conversation: Conversation; canSend: boolean }) {
  const { conversation, canSend } = props;
  const { id, isGroup, unread } = conversation;
  const view = useScroller(id, conversation.firstUnread);
  const { rows, element, list, scroller } = view;
  const marker = useReading(conversation, view);
  const bufferSize = useBufferSize(!!rows, element);
  const [menu, setMenu] = useState<MenuRequest | null>(null);
  const [focused, setFocused] = useState(0);
  const focusedIndex = rows?.findIndex((row) => row.key === focused) ?? -1;

  function onKeyDown(event: KeyboardEvent<HTMLElement>) {
    const target = event.target as HTMLElement;
    const onList = target === event.currentTarget;
    if (!onList && !target.dataset.message) return;
    if (event.key === 'ArrowUp' || event.key === 'ArrowDown') {
      const row = onList
        ? scroller.current!.visibleRows().findLast((row) => row.message)
        : rows?.[focusedIndex + (event.key === 'ArrowUp' ? -1 : 1)];
      if (row?.key === 'end') focusComposer();
      element.current!.querySelector<HTMLElement>(`[data-message="${row?.key}"]`)?.focus();
    } else if (event.key === 'End') {
      element.current!.focus();
      scroller.current!.seek(NEWEST);
    } else if (event.key === 'Escape' && canSend) focusComposer();
    else return;
    event.preventDefault();
  }

  function renderRow(row: Row) {
    if (!row.message)
      return row.key === 'start' ? <Start key="start" /> : <End key="end" conversation={id} />;
    return (
      <MessageRow
        key={row.key}
        message={row.message}
        previous={row.previous}
        next={row.next}
        isGroup={isGroup}
        canSend={canSend}
        unread={marker.message === row.key ? marker.count : 0}
        highlight={view.highlight?.message === row.key ? view.highlight : null}
        selected={menu?.message.id === row.key}
        onMenu={setMenu}
      />
    );
  }

  return (
    <div className="timeline">
      <div
        ref={element}
        className="timeline-scroller"
        role="log"
        aria-live="off"
        aria-label={t('timeline.messages')}
        aria-busy={!rows && !view.error}
        tabIndex={0}
        onKeyDown={onKeyDown}
        onClickCapture={(e) =>
          (e.target as Element).closest('[data-expands]') && scroller.current!.stopFollowing()
        }
        onFocus={(e) =>
          setFocused(Number(e.target.closest('[data-message]')?.getAttribute('data-message')))
        }
      >
        {rows && (
          <Virtualizer
            key={view.generation}
            ref={list}
            data={rows}
            shift={view.shift}
            itemSize={ROW_ESTIMATE_PX}
            bufferSize={bufferSize}
            // The arrow keys can only move the focus to a row that exists.
            keepMounted={
              focusedIndex < 0 ? [] : [-1, 0, 1].map((i) => Math.max(0, focusedIndex + i))
            }
            onScroll={() => scroller.current!.onScroll()}
            onScrollEnd={() => scroller.current!.onScrollEnd()}
            onResize={() => scroller.current!.onResize()}
          >
            {renderRow}
          </Virtualizer>
        )}
      </div>
      {view.error ? (
        <div className="timeline-cover" role="alert">
          <EmptyState
            icon={CircleAlert}
            title={t('timeline.loadFailed')}
            text={describeError(view.error)}
          >
            <Button onClick={() => scroller.current!.seek(NEWEST)}>{t('common.retry')}</Button>
          </EmptyState>
        </div>
      ) : (
        !rows && (
          <div className="timeline-loading">
            <Spinner size={28} />
          </div>
        )
      )}
      {view.day > 0 && (
        <div className="timeline-chip timeline-floating-day" aria-hidden>
          {formatDay(view.day)}
        </div>
      )}
      {!view.following && !view.seeking && (!view.nearEnd || unread > 0) && (
        <div className="timeline-to-end">
          <IconButton
            icon={ChevronDown}
            label={t('timeline.toEnd')}
            onClick={() => scroller.current!.seek(NEWEST)}
          />
          {unread > 0 && (
            <span className="badge" role="img" aria-label={t('timeline.unread', { count: unread })}>
              {formatNumber(unread)}
            </span>
          )}
        </div>
      )}
      {menu && (
        <MessageMenu
          key={menu.message.id}
          request={menu}
          canSend={canSend}
          onClose={() => setMenu((current) => (current === menu ? null : current))}
        />
      )}
      <Announcer conversation={id} />
    </div>
  );
}
