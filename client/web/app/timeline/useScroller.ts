// Connects a MessageWindow to the virtual list, and decides where the list is scrolled to.
import { useEffect, useRef, useState } from 'react';
import { flushSync } from 'react-dom';
import type { VirtualizerHandle } from 'virtua';
import type { Id, Message } from '../engine/api';
import { startOfDay } from '../i18n/format';
import { MessageWindow, NEWEST, prefetch, type Range } from '../messages/window';
import { useConversations } from '../state/conversations';
import { useJump, useView } from '../state/navigation';

const LOAD_WITHIN_PX = 1500;
const END_WITHIN_PX = 32;
const UNREAD_OFFSET_PX = 56; // of earlier messages, above the unread marker
const SETTLE_MS = 120; // without a change of size, after which a seek has ended
// After rows are removed from its start, the list anchors at its end until scrolling stops, so
// scrolling down would jump. A pause between two turns of the wheel must therefore not trim it.
const TRIM_AFTER_MS = 3000;

export type Row =
  | { key: 'start' | 'end'; message?: undefined }
  | { key: number; message: Message; previous?: Message; next?: Message };

// The layout of a row depends on the message before it. The oldest message of an incomplete range
// therefore has no row, so that no row changes its height when older messages arrive.
function toRows({ items, hasOlder, hasNewer }: Range): Row[] {
  const rows: Row[] = items.map((message, i) => ({
    key: message.id,
    message,
    previous: items[i - 1],
    next: items[i + 1],
  }));
  if (hasOlder) rows.shift();
  else rows.unshift({ key: 'start' });
  if (!hasNewer) rows.push({ key: 'end' });
  return rows;
}

interface ScrollerState {
  /** Null until the first page is read. */
  rows: Row[] | null;
  /** Whether the last change of `rows` was at their start. */
  shift: boolean;
  /** Changes when `rows` has nothing in common with its previous value. */
  generation: number;
  /** Whether the list shows its end, and stays there when messages arrive. */
  following: boolean;
  /** Whether the end is in view. A small upward scroll ends `following`, but not this. */
  nearEnd: boolean;
  /** Whether the list is moving to a message. */
  seeking: boolean;
  /** False while another pane covers the list. */
  displayed: boolean;
  /** The day at the top of the list while the user scrolls, or 0. */
  day: number;
  highlight: { message: number } | null;
  error: unknown;
}

const INITIAL: ScrollerState = {
  rows: null,
  shift: false,
  generation: 0,
  following: false,
  nearEnd: false,
  seeking: true,
  displayed: true,
  day: 0,
  highlight: null,
  error: null,
};

/** The first visible message of a chat, and how many pixels of its row are above the list. */
interface Place {
  message: number;
  offset: number;
}

/** Where the user is in each chat that is not scrolled to its end. */
const places = new Map<Id, Place>();

class Scroller {
  private state = INITIAL;
  private messages: MessageWindow;
  private observer: ResizeObserver;
  private lastTop = 0;
  private lastDistance = 0; // to the end
  private settleTimer?: ReturnType<typeof setTimeout>;
  private trimTimer?: ReturnType<typeof setTimeout>;
  private highlighted = NEWEST;
  private offset = -UNREAD_OFFSET_PX;

  constructor(
    private conversation: Id,
    private element: HTMLElement,
    private list: { current: VirtualizerHandle | null },
    private render: (state: ScrollerState) => void,
  ) {
    this.messages = new MessageWindow(conversation, {
      show: (range, target) => this.show(toRows(range), target),
      visible: () =>
        this.state.following ? [] : this.visibleRows().flatMap((row) => row.message?.id ?? []),
      fail: (error) => this.update({ error }),
    });
    this.observer = new ResizeObserver(() => {
      this.update({ displayed: element.clientHeight > 0 });
      this.onResize();
    });
    this.observer.observe(element);
  }

  close() {
    this.messages.close();
    this.observer.disconnect();
    clearTimeout(this.trimTimer);
    clearTimeout(this.settleTimer);
  }

  seek(target: number, highlight = false, offset = -UNREAD_OFFSET_PX) {
    clearTimeout(this.trimTimer);
    this.offset = offset;
    this.highlighted = highlight ? target : NEWEST;
    this.messages.seek(target);
  }

  /** Keeps the visible text in place when the user expands a message. */
  stopFollowing() {
    this.update({ following: false });
    this.onResize();
  }

  onScroll() {
    clearTimeout(this.trimTimer);
    const top = this.element.scrollTop;
    const movedUp = top < this.lastTop - 1;
    if (movedUp || top > this.lastTop) this.lastTop = top;
    const distance = this.distanceToEnd();
    // When rows above the visible ones grow, the list scrolls down without approaching its end.
    const approached = distance <= 2 || distance < this.lastDistance - 1;
    this.lastDistance = distance;
    if (!this.state.displayed || this.state.seeking) return;
    const nearEnd = distance < END_WITHIN_PX;
    // Content that grows also increases the distance, but only the user moves the list up.
    if (movedUp && distance > 2) this.update({ following: false });
    else if (nearEnd && approached) this.update({ following: true });
    const first = this.visibleRows()[0]?.message;
    this.update({ nearEnd, day: first && !this.state.following ? startOfDay(first.timeMs) : 0 });
    this.rememberPlace();
    this.loadMore();
  }

  onScrollEnd() {
    this.update({ day: 0 });
    clearTimeout(this.trimTimer);
    if (this.state.following) this.messages.trim();
    else this.trimTimer = setTimeout(() => this.messages.trim(), TRIM_AFTER_MS);
  }

  onResize() {
    if (this.state.following) this.scrollToEnd();
    else this.lastDistance = this.distanceToEnd();
    clearTimeout(this.settleTimer);
    this.settleTimer = setTimeout(() => this.settle(), SETTLE_MS);
  }

  private update(change: Partial<ScrollerState>) {
    const keys = Object.keys(change) as (keyof ScrollerState)[];
    if (keys.some((key) => change[key] !== this.state[key]))
      this.render((this.state = { ...this.state, ...change }));
  }

  private distanceToEnd() {
    const { scrollHeight, scrollTop, clientHeight } = this.element;
    const complete = this.state.rows?.at(-1)?.key === 'end';
    return complete ? scrollHeight - scrollTop - clientHeight : Infinity;
  }

  private scrollToEnd() {
    this.element.scrollTop = this.element.scrollHeight;
    this.lastTop = this.element.scrollTop;
  }

  visibleRows(): Row[] {
    const list = this.list.current;
    if (!list || !this.state.rows) return [];
    // The list learns of a new position only from the next scroll event.
    const top = this.state.displayed ? this.element.scrollTop : list.scrollOffset;
    const first = list.findItemIndex(top);
    const last = list.findItemIndex(top + list.viewportSize);
    return this.state.rows.slice(first, last + 1);
  }

  /** Positions are only estimates until the rows are measured. This runs once they are. */
  private settle() {
    if (!this.state.displayed || !this.list.current?.viewportSize) return;
    const nearEnd = this.distanceToEnd() < END_WITHIN_PX;
    const atEnd = this.state.seeking ? nearEnd : this.distanceToEnd() < 2;
    this.update({ seeking: false, nearEnd, following: this.state.following || atEnd });
    this.rememberPlace();
    this.loadMore();
  }

  /** This cannot wait until the chat closes, when the list has left the document. */
  private rememberPlace() {
    const row = this.state.following ? undefined : this.visibleRows().find((row) => row.message);
    if (!row?.message) return void places.delete(this.conversation);
    const top = this.list.current!.getItemOffset(this.state.rows!.indexOf(row));
    places.set(this.conversation, { message: row.key, offset: this.element.scrollTop - top });
  }

  private loadMore() {
    const { scrollHeight, scrollTop, clientHeight } = this.element;
    const rows = this.state.rows ?? [];
    if (rows[0]?.key !== 'start' && scrollTop < LOAD_WITHIN_PX) this.messages.extend('older');
    else if (rows.at(-1)?.key !== 'end' && scrollHeight - scrollTop - clientHeight < LOAD_WITHIN_PX)
      this.messages.extend('newer');
  }

  private show(rows: Row[], target?: number) {
    // A scroll is reported only with the next frame, and following the end would undo it.
    if (this.state.following && this.element.scrollTop < this.lastTop - 1) this.onScroll();
    if (this.state.seeking && target === undefined) this.settle();
    const old = this.state.rows ?? [];
    const indexes = new Map(rows.map((row, i) => [row.key, i]));
    const survives = (row: Row) => row.message && indexes.has(row.key);
    const pivot = this.visibleRows().find(survives) ?? old.find(survives);
    if (pivot) {
      // The list keeps its position if it changes at only one end, so change one after the other.
      const head = rows.slice(0, indexes.get(pivot.key));
      const tail = old.slice(old.indexOf(pivot));
      const overlaps = tail.some((row) => indexes.get(row.key)! < head.length);
      if (head.length + tail.length !== old.length && !overlaps) {
        // After correcting its position, the list keeps rendering the same indexes until the next
        // scroll event. They would now be other rows, and the visible ones would lose their state.
        this.element.dispatchEvent(new Event('scroll'));
        flushSync(() => this.update({ rows: [...head, ...tail], shift: true }));
      }
    }
    const replaced = !pivot && old.some((row) => row.message);
    const generation = this.state.generation + Number(replaced);
    if ((replaced || !old.length) && target === NEWEST) this.fillFromEnd(rows, generation);
    flushSync(() => this.update({ rows, shift: false, generation, error: null }));
    if (target !== undefined || replaced) this.scrollTo(indexes.get(target ?? NEWEST));
    this.onResize();
  }

  /**
   * After a scroll to the end, the list would measure no rows above the visible ones, and would not
   * correct its position if the user then scrolled up to them. After a prepend it does both.
   */
  private fillFromEnd(rows: Row[], generation: number) {
    flushSync(() => this.update({ rows: rows.slice(-1), shift: false, generation }));
    flushSync(() => this.update({ rows, shift: true }));
    // The list renders no rows until a scroll event, which a short chat would never get.
    this.element.dispatchEvent(new Event('scroll'));
  }

  private scrollTo(index: number | undefined) {
    const rows = this.state.rows!;
    if (index === undefined && rows.at(-1)?.key === 'end') {
      places.delete(this.conversation);
      return this.update({ following: true, seeking: false, day: 0 });
    }
    index ??= rows.length >> 1; // The target has disappeared, and its neighbours remain.
    const message = this.highlighted;
    const highlight = message === rows[index]?.key ? { message } : null;
    this.update({ following: false, seeking: true, highlight });
    const tall = this.list.current!.getItemSize(index) > this.element.clientHeight;
    this.list.current!.scrollToIndex(
      index,
      highlight && !tall ? { align: 'center' } : { align: 'start', offset: this.offset },
    );
  }
}

useView.subscribe(({ conversation: id }, before) => {
  const conversation = id && id !== before.conversation && useConversations.getState().byId.get(id);
  if (!conversation) return;
  const { to } = useJump.getState();
  const start = places.get(id)?.message ?? conversation.firstUnread;
  prefetch(id, to?.conversation === id ? to.message : start);
});

/** Opens at the first of: the message that useJump names, the last place, `firstUnread`, the end. */
export function useScroller(conversation: Id, firstUnread: number) {
  const element = useRef<HTMLDivElement>(null);
  const list = useRef<VirtualizerHandle>(null);
  const scroller = useRef<Scroller>(null);
  const [state, setState] = useState(INITIAL);
  useEffect(() => {
    const created = (scroller.current = new Scroller(
      conversation,
      element.current!,
      list,
      setState,
    ));
    function takeJump() {
      const { to } = useJump.getState();
      if (to?.conversation !== conversation) return false;
      useJump.setState({ to: null });
      created.seek(to.message, true);
      return true;
    }
    const place = places.get(conversation);
    if (!takeJump()) created.seek(place?.message ?? firstUnread, false, place?.offset);
    const unsubscribe = useJump.subscribe(takeJump);
    return () => {
      unsubscribe();
      created.close();
    };
  }, [conversation]);
  return { ...state, element, list, scroller };
}
