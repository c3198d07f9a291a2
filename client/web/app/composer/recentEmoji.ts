// The emoji that the user has picked most recently. They are kept in the engine's encrypted storage.
import { create } from 'zustand';
import { engine } from '../engine/client';
import { onSignIn } from '../state/session';

const KEY = 'emoji/recent';
const RECENT_MAX = 8; // one row of the picker

/** Newest first. */
export const useRecentEmoji = create<string[]>(() => []);

export function rememberEmoji(emoji: string): void {
  const recent = [...new Set([emoji, ...useRecentEmoji.getState()])].slice(0, RECENT_MAX);
  useRecentEmoji.setState(recent, true);
  engine.setValue({ key: KEY, value: JSON.stringify(recent) }).catch(() => {});
}

onSignIn(() =>
  engine.getValues({ prefix: KEY }).then(
    (values) => useRecentEmoji.setState(JSON.parse(values[KEY] ?? '[]'), true),
    () => {},
  ),
);
