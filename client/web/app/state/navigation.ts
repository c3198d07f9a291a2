// The visible panes. They are kept in the browser's history, so that the back button of a phone
// closes them and a reload restores them.
import { create } from 'zustand';
import type { Id } from '../engine/api';

export interface View {
  /** The page of the first pane, such as "chats", "new-group" or "settings/privacy". */
  sidebar: string;
  conversation: Id | null;
  /** The page of the third pane: "info", "search", or null if it is closed. */
  details: string | null;
}

const HOME: View = { sidebar: 'chats', conversation: null, details: null };
const stored = (): View => ({ ...HOME, ...history.state?.view });

export const useView = create<View>(stored);

/** The message to scroll to. Each request is a new object, so that it can be repeated. */
export const useJump = create<{ to: { conversation: Id; message: number } | null }>(() => ({
  to: null,
}));

export function navigate(change: Partial<View>): void {
  const view = { ...useView.getState(), ...change };
  if (JSON.stringify(view) === JSON.stringify(useView.getState())) return;
  history.pushState({ view }, '');
  useView.setState(view);
}

export function openConversation(conversation: Id, message?: number): void {
  useJump.setState({ to: message ? { conversation, message } : null });
  navigate({ conversation, details: null });
}

/** Opens a conversation, and returns the first pane to the chat list. */
export function showChat(conversation: Id): void {
  useJump.setState({ to: null });
  navigate({ sidebar: 'chats', conversation, details: null });
}

/** Removes the fragment, which may hold a secret, from the address and from the history. */
export function clearFragment(): void {
  history.replaceState(history.state, '', location.pathname + location.search);
}

addEventListener('popstate', () => useView.setState(stored()));
