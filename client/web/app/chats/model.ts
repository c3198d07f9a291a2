// Selects and orders the conversations that the lists show.
import { useDeferredValue, useMemo } from 'react';
import { create } from 'zustand';
import { useShallow } from 'zustand/react/shallow';
import type { Conversation, Id } from '../engine/api';
import { locale, t } from '../i18n';
import { checkTimeZone } from '../i18n/format';
import { searchDigits } from '../i18n/phone';
import { useConversation, useConversations } from '../state/conversations';
import { useDraftIds } from '../state/drafts';
import { useView } from '../state/navigation';
import { chatName } from '../state/peers';
import { getMe, useSession } from '../state/session';
import { useVoiceNotes } from '../state/voiceNotes';

const CLOCK_POLL_MS = 1000;

/** The local time, to the minute. */
const readClock = () => `${Math.floor(Date.now() / 60_000)} ${new Date().getTimezoneOffset()}`;

/** Changes every minute, so that components notice midnight and the end of a mute. */
export const useClock = create<string>(readClock);
// A timer for the next minute would be late after the device has slept, or its clock was set.
setInterval(() => useClock.setState(readClock(), true), CLOCK_POLL_MS);
useClock.subscribe(checkTimeZone);

export const isMuted = (c: Conversation) => c.mutedUntilMs > Date.now();
export const isUnread = (c: Conversation) => c.unread > 0 || c.markedUnread;
export const isRequest = (c: Conversation) => c.request || (c.invitation && !c.left);
const isContact = (c: Conversation) =>
  !c.isGroup && c.id !== getMe() && (c.isContact || c.sent + c.pending > 0);

export type Folder = 'chats' | 'archive' | 'requests';

/** Returns the list that a conversation belongs to, even while it is hidden, or null. */
export function folderOf(c: Conversation): Folder | null {
  if (isRequest(c)) return c.last && !c.blocked ? 'requests' : null;
  if (!c.last && c.left) return null;
  return c.archived || c.lapsed ? 'archive' : 'chats';
}

function nameOrder() {
  let collator: Intl.Collator;
  const names: Record<string, string> = {};
  const nameOf = (c: Conversation) => (names[c.id] ??= chatName(c));
  return (a: Conversation, b: Conversation) =>
    (collator ??= new Intl.Collator(locale)).compare(nameOf(a), nameOf(b));
}

/** Returns the chats, groups and contacts, and those of `keep`: pinned first, then the most recent. */
export function sortChats(all: Conversation[], keep: Id[] = []): Conversation[] {
  const byName = nameOrder();
  const time = (c: Conversation) => (c.reaction ?? c.last)?.timeMs ?? 0;
  return all
    .filter((c) => folderOf(c) && (!c.hidden || c.isGroup || c.isContact || keep.includes(c.id)))
    .sort((a, b) => +b.pinned - +a.pinned || time(b) - time(a) || byName(a, b));
}

export function useChats(keep: Id[] = []): Conversation[] {
  const current = useConversations();
  // React renders a deferred update in slices, so that a sync of all chats does not block input.
  const deferred = useDeferredValue(current);
  const { byId } = deferred.loaded ? deferred : current;
  return useMemo(() => sortChats([...byId.values()], keep), [byId, keep.join()]);
}

/** Returns the rows of the chat list. A hidden chat has one while it is open or has a draft. */
export function useChatRows(): Conversation[] {
  const open = useView((view) => view.conversation);
  const drafts = useDraftIds();
  const notes = useVoiceNotes(useShallow((all) => Object.keys(all).filter((id) => all[id])));
  const ids = [...new Set([...drafts, ...notes, open ?? ''])];
  const keep = useConversations(useShallow(({ byId }) => ids.filter((id) => byId.get(id)?.hidden)));
  return useChats(keep).filter((c) => !c.hidden || keep.includes(c.id));
}

/** Like useChats(), but always with the note to self. */
export function useDestinations(): Conversation[] {
  useConversation(getMe());
  return useChats([getMe()]);
}

/** Returns the contacts and the other people that the user has written to, unless blocked. */
export function useContacts(): Conversation[] {
  const byId = useConversations((s) => s.byId);
  return useMemo(
    () => [...byId.values()].filter((c) => isContact(c) && !c.blocked).sort(nameOrder()),
    [byId],
  );
}

const OMITTED = /(?=[\u0300-\u06ff])\p{Mn}|[\u0640\u093c\p{Default_Ignorable_Code_Point}]/gu;
const [VARIANTS, BASES] = ['øđłς‘’\u06a9\u0649\u06cc', "odlσ''\u0643\u064a\u064a"];
const VARIANT = new RegExp(`[${VARIANTS}]`, 'g');

/** Removes the same differences as text_fold_for_search() in client/content/text.h. */
export const fold = (text: string) =>
  text
    .normalize('NFKD')
    .replace(OMITTED, '')
    .toUpperCase()
    .toLowerCase()
    .replace(VARIANT, (letter) => BASES[VARIANTS.indexOf(letter)]);

/** Keeps the conversations with the words of `query` in a name, or its digits in the number. */
export function filterByName(list: Conversation[], query: string): Conversation[] {
  const wanted = fold(query.trim());
  const words = wanted.split(/\s+/);
  const digits = searchDigits(query);
  const matches = (c: Conversation) =>
    [chatName(c), c.profileName].map(fold).some((name) => words.every((w) => name.includes(w))) ||
    (digits && c.number.replace(/\D/g, '').includes(digits));
  return wanted ? list.filter(matches) : list;
}

/** Fails while offline. Some operations would otherwise wait for the network without feedback. */
export async function whenOnline<T>(operation: () => Promise<T>): Promise<T> {
  if (useSession.getState().status?.state === 'offline') throw new Error(t('chats.offline'));
  return operation();
}
