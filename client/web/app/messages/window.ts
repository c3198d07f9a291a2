// The part of a timeline that is held in memory: a contiguous, bounded range of messages.
//
// Page reads and events are applied one at a time from a queue. An event that arrives during a
// read is therefore applied after it, and cannot be overwritten by an older copy in the page.
import type { Id, Message, Page, Query } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { clip } from './text';

const EXCERPT_CHARS = 120;
const PAGE = 60;
const PAGE_TEXT_BYTES = 256 << 10; // The time to decrypt a page depends on its size.
const KEPT_PER_SIDE = 120; // messages on each side of the visible ones, after trimming
const TRIM_ABOVE = 360; // while the list is at rest
const MESSAGES_MAX = 1000;

export interface Range {
  items: Message[];
  hasOlder: boolean;
  hasNewer: boolean;
}

/** In place of a message ID: the end of the timeline. */
export const NEWEST = 0;

export interface WindowListener {
  /** `target` is the message to scroll to. Without it, the visible messages must not move. */
  show(range: Range, target?: number): void;
  /** Returns the IDs of the visible messages, or none if the list follows new messages. */
  visible(): number[];
  fail(error: unknown): void;
}

const toRange = ({ items, older, newer }: Page): Range => ({
  items,
  hasOlder: older !== null,
  hasNewer: newer !== null,
});

export const byOrder = (a: Message, b: Message) =>
  a.order < b.order ? -1 : a.order > b.order ? 1 : 0;

/** Replaces, moves, adds or removes the changed messages, according to their current order. */
function merge(range: Range, changes: Map<number, Message>): Range {
  const { items, hasOlder, hasNewer } = range;
  const belongs = ({ control, order }: Message) =>
    !control &&
    (!hasOlder || order >= items[0]?.order) &&
    (!hasNewer || order <= items[items.length - 1]?.order);
  const merged = items
    .filter((message) => !changes.has(message.id))
    .concat([...changes.values()].filter(belongs))
    .map((message) => {
      const quoted = message.target && changes.get(message.target.id);
      if (!quoted) return message;
      const { text, ranges } = clip(quoted, EXCERPT_CHARS);
      const excerpt = text || (quoted.attachments[0]?.name ?? '');
      return { ...message, target: { ...message.target!, excerpt, ranges } };
    });
  return { ...range, items: merged.sort(byOrder) };
}

const read = async (conversation: Id, query: Query) =>
  toRange(
    await engine.getMessages({ conversation, limit: PAGE, textBudget: PAGE_TEXT_BYTES, ...query }),
  );

/** Reads around the first of the messages that still exists, or else the newest page. */
async function readAround(conversation: Id, candidates: number[]): Promise<Range> {
  for (const around of candidates.filter((id) => id !== NEWEST)) {
    const range = await read(conversation, { around, limit: 2 * PAGE }).catch(() => null);
    if (range?.items.length) return range;
  }
  return read(conversation, {});
}

/** A first page that was requested before its window existed. Any event makes it stale. */
let prefetched: { conversation: Id; target: number; range: Promise<Range> } | undefined;
onEvent('messages', () => (prefetched = undefined));
onEvent('timeline', () => (prefetched = undefined));

/** Starts the read of the next seek(), which the worker then runs while the page renders. */
export function prefetch(conversation: Id, target: number) {
  prefetched = { conversation, target, range: readAround(conversation, [target]) };
  prefetched.range.catch(() => {}); // seek() reports it.
}

function readTarget(conversation: Id, target: number): Promise<Range> {
  const early = prefetched;
  prefetched = undefined;
  const matches = early?.conversation === conversation && early.target === target;
  return matches ? early.range : readAround(conversation, [target]);
}

export class MessageWindow {
  private range: Range | null = null;
  private changes = new Map<number, Message>();
  /** A task replaces a waiting one of the same name, which coalesces bursts. */
  private tasks = new Map<string, () => Promise<void> | void>();
  private running = false;
  private closed = false;
  private subscriptions: (() => void)[];

  constructor(
    private conversation: Id,
    private listener: WindowListener,
  ) {
    this.subscriptions = [
      onEvent('messages', ({ added, updated }) => {
        for (const message of [...added, ...updated])
          if (message.conversation === conversation) this.changes.set(message.id, message);
        if (this.changes.size) this.enqueue('changes', () => this.applyChanges());
      }),
      onEvent('timeline', ({ id }) => {
        if (id === null || id === conversation) this.enqueue('reread', () => this.reread());
      }),
    ];
  }

  close() {
    this.closed = true;
    this.subscriptions.forEach((unsubscribe) => unsubscribe());
  }

  /** Shows a message, or the end of the timeline if that message no longer exists. */
  seek(target: number) {
    this.enqueue('seek', async () => {
      const { range } = this;
      const loaded =
        target === NEWEST
          ? !range?.hasNewer
          : range?.items.slice(1).some((message) => message.id === target);
      this.show(range && loaded ? range : await readTarget(this.conversation, target), target);
    });
  }

  extend(side: 'older' | 'newer') {
    if (this.running) return; // The list asks again when it receives the next range.
    this.enqueue(side, async () => {
      const { range } = this;
      if (!range || !(side === 'older' ? range.hasOlder : range.hasNewer)) return;
      const edge = range.items.at(side === 'older' ? 0 : -1);
      const query = { [side === 'older' ? 'before' : 'after']: String(edge?.id) };
      const page = edge && (await read(this.conversation, query).catch(() => undefined));
      if (!page) return this.reread();
      // A message that moved can be in both. The event of the move is still to be applied.
      const known = new Set(range.items.map((message) => message.id));
      const fresh = page.items.filter((message) => !known.has(message.id));
      this.show(
        side === 'older'
          ? { ...range, items: [...fresh, ...range.items], hasOlder: page.hasOlder }
          : { ...range, items: [...range.items, ...fresh], hasNewer: page.hasNewer },
      );
    });
  }

  /** Drops distant messages. Call it when scrolling has stopped. */
  trim() {
    this.enqueue('trim', () => {
      if (this.range && this.range.items.length > TRIM_ABOVE) this.show(this.trimmed(this.range));
    });
  }

  private enqueue(name: string, task: () => Promise<void> | void) {
    this.tasks.set(name, task);
    if (this.running) return;
    this.running = true;
    // Starting later lets the listener render synchronously, even if React is the caller.
    queueMicrotask(async () => {
      for (const [name, task] of this.tasks) {
        this.tasks.delete(name);
        try {
          if (!this.closed) await task();
        } catch (error) {
          if (!this.closed) this.listener.fail(error);
        }
      }
      this.running = false;
    });
  }

  private show(range: Range, target?: number) {
    this.range = range.items.length > MESSAGES_MAX ? this.trimmed(range) : range;
    if (!this.closed) this.listener.show(this.range, target);
  }

  private trimmed({ items, hasOlder, hasNewer }: Range): Range {
    const visible = this.listener.visible();
    const first = items.findIndex((message) => visible.includes(message.id));
    const center = first < 0 ? items.length : first;
    const from = Math.max(0, center - KEPT_PER_SIDE);
    const to = center + visible.length + KEPT_PER_SIDE;
    return {
      items: items.slice(from, to),
      hasOlder: hasOlder || from > 0,
      hasNewer: hasNewer || to < items.length,
    };
  }

  private async reread() {
    if (!this.range) return;
    // The page includes the earlier changes, whose messages may have disappeared since.
    this.changes.clear();
    this.show(await readAround(this.conversation, this.listener.visible()));
  }

  private applyChanges() {
    const { range, changes } = this;
    this.changes = new Map();
    if (range) this.show(merge(range, changes));
  }
}
