// The visible panes. The system's back button closes them, and a reload restores them.
import { create } from 'zustand';
import type { Id } from '../engine/api';
import { addLayer, readSaved, save } from '../ui/layers';

export interface View {
  /** The page of the first pane, such as "chats", "new-group" or "settings/privacy". */
  sidebar: string;
  conversation: Id | null;
  /** The page of the third pane: such as "info" or "info/media", or null if it is closed. */
  details: string | null;
}

const HOME: View = { sidebar: 'chats', conversation: null, details: null };

export const useView = create<View>(() => ({ ...HOME, ...(readSaved() as View) }));

/** The message to scroll to. Each request is a new object, so that it can be repeated. */
export const useJump = create<{ to: { conversation: Id; message: number } | null }>(() => ({
  to: null,
}));

export function navigate(change: Partial<View>): void {
  const view = { ...useView.getState(), ...change };
  if (JSON.stringify(view) === JSON.stringify(useView.getState())) return;
  useView.setState(view);
}

/** Returns a pane to its parent page, as from "settings/privacy" to "settings", or closes it. */
export function closePage(pane: keyof View): void {
  const parent = useView.getState()[pane]?.split('/').slice(0, -1).join('/') || HOME[pane];
  navigate({ [pane]: parent, ...(pane === 'conversation' && { details: null }) });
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

/** For each pane, the functions that remove the layers of its pages. */
const layers: Record<keyof View, (() => void)[]> = { sidebar: [], conversation: [], details: [] };

function updateLayers(view: View) {
  for (const pane of ['sidebar', 'conversation', 'details'] as const) {
    const pages = view[pane] === HOME[pane] ? 0 : view[pane]!.split('/').length;
    while (layers[pane].length > pages) layers[pane].pop()!();
    while (layers[pane].length < pages) layers[pane].push(addLayer(() => closePage(pane)));
  }
  save(view);
}
updateLayers(useView.getState());
useView.subscribe(updateLayers);
