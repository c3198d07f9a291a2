// Selects and orders the conversations that the lists show.
import { useDeferredValue, useMemo } from 'react';
import { create } from 'zustand';
import type { Conversation } from '../engine/api';
import { locale, t } from '../i18n';
import { searchDigits } from '../i18n/phone';
import { useConversations } from '../state/conversations';
import { displayName } from '../state/peers';
import { getMe, useSession } from '../state/session';

const CLOCK_MS = 60_000;

/** Changes every minute, so that components notice midnight and the end of a mute. */
export const useClock = create(() => ({ now: Date.now() }));
setInterval(() => useClock.setState({ now: Date.now() }), CLOCK_MS);

export const isMuted = (c: Conversation) => c.mutedUntilMs > Date.now();
export const isRequest = (c: Conversation) => c.request || (c.invitation && !c.left);
const isContact = (c: Conversation) =>
  !c.isGroup && c.id !== getMe() && (c.isContact || c.sent + c.pending > 0);

export type Folder = 'chats' | 'archive' | 'requests';

/** Returns the list that contains a conversation, or null if none does. */
export function folderOf(c: Conversation): Folder | null {
  if (c.id === getMe()) return null;
  if (isRequest(c)) return c.last && !c.blocked ? 'requests' : null;
  if (!c.last && (c.isGroup ? c.left : !isContact(c))) return null;
  return c.archived || c.lapsed ? 'archive' : 'chats';
}

function nameOrder() {
  let collator: Intl.Collator;
  const names: Record<string, string> = {};
  const nameOf = (c: Conversation) => (names[c.id] ??= displayName(c));
  return (a: Conversation, b: Conversation) =>
    (collator ??= new Intl.Collator(locale)).compare(nameOf(a), nameOf(b));
}

/** Returns the listed conversations: pinned ones first, then the most recent. */
export function sortChats(all: Conversation[]): Conversation[] {
  const byName = nameOrder();
  const time = (c: Conversation) => c.last?.timeMs ?? 0;
  return all
    .filter(folderOf)
    .sort((a, b) => +b.pinned - +a.pinned || time(b) - time(a) || byName(a, b));
}

export function useChats(): Conversation[] {
  const current = useConversations();
  // React renders a deferred update in slices, so that a sync of all chats does not block input.
  const deferred = useDeferredValue(current);
  const { byId } = deferred.loaded ? deferred : current;
  return useMemo(() => sortChats(Object.values(byId)), [byId]);
}

export const allConversations = () => Object.values(useConversations.getState().byId);

/** Returns the contacts and the other people that the user has written to, unless blocked. */
export function useContacts(): Conversation[] {
  const byId = useConversations((s) => s.byId);
  return useMemo(
    () =>
      Object.values(byId)
        .filter((c) => isContact(c) && !c.blocked)
        .sort(nameOrder()),
    [byId],
  );
}

export const fold = (text: string) => text.normalize('NFKD').replace(/\p{M}/gu, '').toLowerCase();

/** Keeps the conversations with `query` in a name, ignoring case and accents, or in the number. */
export function filterByName(list: Conversation[], query: string): Conversation[] {
  const wanted = fold(query.trim());
  const digits = searchDigits(query);
  const matches = (c: Conversation) =>
    fold(displayName(c)).includes(wanted) ||
    fold(c.profileName).includes(wanted) ||
    (digits && c.number.replace(/\D/g, '').includes(digits));
  return wanted ? list.filter(matches) : list;
}

/** Fails while offline. Some operations would otherwise wait for the network without feedback. */
export async function whenOnline<T>(operation: () => Promise<T>): Promise<T> {
  if (useSession.getState().status?.state === 'offline') throw new Error(t('chats.offline'));
  return operation();
}
