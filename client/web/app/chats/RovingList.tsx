// A virtualised list with one tab stop. The arrow keys move the focus between its rows, as in
// https://www.w3.org/WAI/ARIA/apg/practices/keyboard-interface/#kbd_roving_tabindex
import { useLayoutEffect, useRef, useState, type KeyboardEvent, type ReactNode } from 'react';
import { VList, type VListHandle } from 'virtua';

const PAGE_ROWS = 8;
const END_MARGIN_PX = 400;

interface Props<T> {
  label: string;
  items: T[];
  keyOf: (item: T) => string | number;
  /** The row that is scrolled into view, and that becomes the tab stop, when this changes. */
  current?: string | null;
  /** Called when the user scrolls close to the last row. */
  onEnd?: () => void;
  /** Renders a row, whose controls must have `tabIndex`. */
  children: (item: T, tabIndex: number, index: number) => ReactNode;
}

/** Moves the focus to the tab stop of the list inside `container`. */
export function focusList(container: Element | null): boolean {
  const row = container?.querySelector<HTMLElement>('.chats-item [tabindex="0"]');
  row?.focus();
  return !!row;
}

/** Handles the key that leads from a search field to the list of its results. */
export function arrowToList(e: KeyboardEvent): void {
  if (e.key !== 'ArrowDown' || e.altKey || e.nativeEvent.isComposing) return;
  if (focusList(e.currentTarget.closest('dialog, .pane'))) e.preventDefault();
}

export function RovingList<T>({ label, items, keyOf, current, onEnd, children }: Props<T>) {
  const root = useRef<HTMLDivElement>(null);
  const list = useRef<VListHandle>(null);
  const [stop, setStop] = useState<{ key?: string | number; index: number }>({ index: 0 });
  const moved = useRef(false);
  const indexOf = (key: unknown) => items.findIndex((item) => keyOf(item) === key);
  const found = indexOf(stop.key);
  const active = found >= 0 ? found : Math.min(stop.index, items.length - 1);
  const activate = (index: number) => {
    setStop({ key: keyOf(items[index]), index });
    list.current?.scrollToIndex(index, { align: 'nearest' });
  };

  useLayoutEffect(() => {
    if (indexOf(current) >= 0) activate(indexOf(current));
  }, [current]);

  useLayoutEffect(() => {
    const removed = found < 0 && stop.key !== undefined;
    if (removed) setStop({ index: stop.index });
    if (moved.current || (removed && document.activeElement === document.body))
      focusList(root.current);
    moved.current = false;
  }, [stop, found]);

  function onKeyDown(e: KeyboardEvent) {
    // React also delivers the events of a row's menu, which is elsewhere in the document.
    if (e.defaultPrevented || e.altKey || !root.current?.contains(e.target as Node)) return;
    const steps: Record<string, number> = {
      ArrowDown: 1,
      ArrowUp: -1,
      PageDown: PAGE_ROWS,
      PageUp: -PAGE_ROWS,
      End: Infinity,
      Home: -Infinity,
    };
    if (!steps[e.key]) return;
    e.preventDefault();
    moved.current = true;
    activate(Math.max(0, Math.min(items.length - 1, active + steps[e.key])));
  }

  function onScroll(offset: number) {
    const { scrollSize, viewportSize } = list.current!;
    if (offset + viewportSize + END_MARGIN_PX >= scrollSize) onEnd?.();
  }

  return (
    <div ref={root} className="chats-list" onKeyDown={onKeyDown}>
      <VList
        ref={list}
        role="list"
        aria-label={label}
        data={items}
        keepMounted={active < 0 ? [] : [active]}
        onScroll={onScroll}
      >
        {(item, index) => (
          <div
            key={keyOf(item)}
            className="chats-item"
            role="listitem"
            aria-posinset={index + 1}
            aria-setsize={items.length}
            onFocus={() => index !== found && setStop({ key: keyOf(item), index })}
          >
            {children(item, index === active ? 0 : -1, index)}
          </div>
        )}
      </VList>
    </div>
  );
}
