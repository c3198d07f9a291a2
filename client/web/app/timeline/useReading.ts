// Marks the messages that the user can see as read, and places the unread marker.
//
// Visibility is measured by hit testing, rather than derived from the state of the app. A dialog,
// a call, a pane or a menu therefore hides messages without having to report that.
import { useEffect, useRef, useState } from 'react';
import type { Conversation } from '../engine/api';
import { engine } from '../engine/client';
import { useAttention } from '../state/presence';
import type { useScroller } from './useScroller';

const CHECK_INTERVAL_MS = 200; // while the open chat has unread messages
const VISIBLE_FRACTION = 0.75; // of a message, or of the list if the message is taller

/** Returns true if most of `element` is within the list, and nothing covers that part's center. */
function isVisible(element: Element, list: Element) {
  const [box, frame] = [element.getBoundingClientRect(), list.getBoundingClientRect()];
  const top = Math.max(box.top, frame.top);
  const bottom = Math.min(box.bottom, frame.bottom);
  return (
    bottom - top > VISIBLE_FRACTION * Math.min(box.height, frame.height) &&
    getComputedStyle(element).visibility === 'visible' &&
    list.contains(document.elementFromPoint(box.left + box.width / 2, (top + bottom) / 2))
  );
}

const visibleMessages = (list: HTMLElement) =>
  [...list.querySelectorAll<HTMLElement>('[data-message]')]
    .filter((element) => isVisible(element, list))
    .map((element) => Number(element.dataset.message));

/** Returns the message that has the unread marker above it, and the marker's count. */
export function useReading(conversation: Conversation, view: ReturnType<typeof useScroller>) {
  const { id, unread, firstUnread, last } = conversation;
  const { rows, following, seeking } = view;
  const attentive = useAttention();
  const [marker, setMarker] = useState({ message: firstUnread, count: unread });
  const memory = useRef({
    /** The marker stays in place until everything has been read. */
    placed: unread > 0,
    /** The unread count when the list was last visible, and whether it has been hidden since. */
    known: unread,
    away: false,
    scrollTop: -1,
    /** The kind of each message when it was reported. A placeholder can get its text later. */
    reported: new Map<number, string>(),
  }).current;

  function placeMarker() {
    const grows = firstUnread === marker.message && unread > marker.count;
    if (!grows && (memory.placed || memory.reported.has(firstUnread))) return;
    memory.placed = true;
    setMarker({ message: firstUnread, count: unread });
  }

  function report(visible: number[]) {
    const fresh = (rows ?? [])
      .flatMap(({ message }) => (message && visible.includes(message.id) ? message : []))
      .filter((message) => memory.reported.get(message.id) !== message.kind);
    if (!fresh.length) return;
    for (const message of fresh) memory.reported.set(message.id, message.kind);
    // A failure leaves the messages unread, and the app reports storage failures elsewhere.
    engine.markRead({ conversation: id, seen: fresh.map((m) => m.id) }).catch(() => {});
  }

  function check() {
    const list = view.element.current!;
    const watching = attentive && isVisible(list, list);
    if (!watching || !following) placeMarker();
    memory.away ||= !watching;
    // Messages that the user only scrolls past are not seen.
    const resting = following || list.scrollTop === memory.scrollTop;
    memory.scrollTop = list.scrollTop;
    if (!watching || seeking || !resting) return;
    const visible = visibleMessages(list);
    // The list has followed the messages that arrived meanwhile, perhaps past the first of them.
    const missed = memory.away && following && unread > memory.known;
    Object.assign(memory, { away: false, known: unread });
    if (missed && !visible.includes(firstUnread)) view.scroller.current!.seek(firstUnread);
    else report(visible);
  }

  useEffect(() => {
    if (!unread) {
      Object.assign(memory, { placed: false, known: 0, away: false });
      memory.reported.clear();
      return;
    }
    const first = setTimeout(check);
    const timer = attentive ? setInterval(check, CHECK_INTERVAL_MS) : undefined;
    return () => (clearTimeout(first), clearInterval(timer));
  }, [unread, firstUnread, rows, following, seeking, attentive, marker]);

  // Opening or answering the chat removes its mark, which another device may set while it is open.
  function unmark() {
    if (conversation.markedUnread)
      engine.setUnread({ conversation: id, on: false }).catch(() => {});
  }
  useEffect(unmark, [id]);

  const answered = last?.delivery !== 'incoming' && !unread && last?.id;
  useEffect(() => {
    if (!answered) return;
    setMarker({ message: 0, count: 0 });
    if (attentive) unmark();
  }, [answered]);
  return marker;
}
