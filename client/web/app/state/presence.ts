// Who is online or typing, and whether this user is looking at the app.
import { useEffect } from 'react';
import { create } from 'zustand';
import type { Id } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { getMe, onSignIn } from './session';

const TYPING_MAX_MS = 15_000;
const NO_TYPISTS: Id[] = [];

/** The failure of a best-effort call needs no report. */
const ignore = () => {};

const useTypists = create<Record<Id, Id[] | undefined>>(() => ({}));
const typingTimers = new Map<string, ReturnType<typeof setTimeout>>();

/** The accounts that are typing in a conversation. */
export const useTyping = (conversation: Id): Id[] =>
  useTypists((s) => s[conversation] ?? NO_TYPISTS);

function setTyping(conversation: Id, account: Id, durationMs: number) {
  const key = conversation + account;
  const wasTyping = typingTimers.has(key);
  clearTimeout(typingTimers.get(key));
  typingTimers.delete(key);
  if (durationMs > 0) {
    const timer = setTimeout(() => setTyping(conversation, account, 0), durationMs);
    typingTimers.set(key, timer);
  }
  if (wasTyping === durationMs > 0) return;
  const others = (useTypists.getState()[conversation] ?? []).filter((id) => id !== account);
  useTypists.setState({ [conversation]: wasTyping ? others : [...others, account] });
}

onEvent('typing', ({ conversation, id, untilMs }) => {
  if (id !== getMe()) setTyping(conversation, id, Math.min(untilMs - Date.now(), TYPING_MAX_MS));
});
onEvent('messages', ({ added }) => added.forEach((m) => setTyping(m.conversation, m.author, 0)));

interface Presence {
  online: boolean;
  /** 0 if unknown. */
  lastSeenMs: number;
}
const usePresences = create<Record<Id, Presence | undefined>>(() => ({}));

/** Watches the presence of an account. Only one account is watched at a time. */
export function usePresence(account: Id | null): Presence | undefined {
  useEffect(() => {
    if (!account) return;
    engine.watchPresence({ accounts: [account] }).catch(ignore);
    return () => {
      engine.watchPresence({ accounts: [] }).catch(ignore);
      usePresences.setState({}, true);
    };
  }, [account]);
  return usePresences((s) => (account ? s[account] : undefined));
}

onEvent('presence', ({ id, online, lastSeenMs }) =>
  usePresences.setState({ [id]: { online, lastSeenMs } }),
);
onEvent('state', ({ status }) => status.state === 'offline' && usePresences.setState({}, true));

const hasAttention = () => !document.hidden && document.hasFocus();

/** True while the page is visible and has the keyboard focus. */
export const useAttention = create<boolean>(hasAttention);
const updateAttention = () => useAttention.setState(hasAttention(), true);
addEventListener('focus', updateAttention);
addEventListener('blur', updateAttention);

function reportForeground() {
  updateAttention();
  if (getMe()) engine.setForeground({ foreground: !document.hidden }).catch(ignore);
}
document.addEventListener('visibilitychange', reportForeground);
onSignIn(reportForeground);
