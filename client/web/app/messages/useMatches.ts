// The newest messages that match a query, for lists that grow on request.
import { useEffect, useState } from 'react';
import type { Cursor, Message, Page, Query } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { describeError } from '../i18n/format';

const PAGE = 100;
const STEP = 60; // messages that more() adds

/**
 * Returns the messages of `query` that `matches` accepts, newest first, and keeps them current.
 * `matches` also selects the events that concern the list. Neither argument may change.
 */
export function useMatches(query: Query, matches: (message: Message) => boolean) {
  const [wanted, setWanted] = useState(STEP);
  const [state, setState] = useState<{ items?: Message[]; hasMore?: boolean; error?: string }>({});
  useEffect(() => {
    let latest = 0;
    const listed = new Set<number>();
    async function read() {
      const own = ++latest;
      const items: Message[] = [];
      let before: Cursor | undefined;
      try {
        do {
          const page: Page = await engine.getMessages({ ...query, before, limit: PAGE });
          if (own !== latest) return;
          for (const { id } of page.items) listed.add(id);
          items.push(...page.items.filter(matches).reverse());
          before = page.older ?? undefined;
        } while (before && items.length < wanted);
        setState({ items, hasMore: !!before });
      } catch (error) {
        if (own === latest) setState({ error: describeError(error) });
      }
    }
    const concerns = (m: Message) =>
      (query?.conversation ?? m.conversation) === m.conversation &&
      (listed.has(m.id) || matches(m));
    const subscriptions = [
      onEvent('timeline', read),
      onEvent('messages', ({ added, updated }) => [...added, ...updated].some(concerns) && read()),
    ];
    void read();
    return () => {
      latest++;
      subscriptions.forEach((unsubscribe) => unsubscribe());
    };
  }, [wanted]);
  /** Also repeats a read that has failed. */
  const more = () => setWanted((state.items?.length ?? wanted) + STEP);
  return { ...state, more };
}
