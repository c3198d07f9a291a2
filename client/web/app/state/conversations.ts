// A copy of the engine's conversation list.
import { useEffect } from 'react';
import { create } from 'zustand';
import type { Conversation, Id } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { showError } from '../ui/toast';
import { withReadableName } from './peers';
import { onSignIn } from './session';

const REREAD_ALL_ABOVE = 50; // changed conversations

/**
 * Returns the pause between two reads of the whole list. The engine serves one call at a time, so
 * with thousands of chats a fixed pause would leave it little time for a long sync.
 */
const pauseAfter = (readMs: number) => Math.min(5000, Math.max(300, 4 * readMs));

/** Every change copies `byId`. With thousands of entries, a Map copies far faster than an object. */
export const useConversations = create<{ loaded: boolean; byId: ReadonlyMap<Id, Conversation> }>(
  () => ({ loaded: false, byId: new Map() }),
);

export const allConversations = () => [...useConversations.getState().byId.values()];

let stale: Set<Id> | 'all' = new Set();
let reading = false;
const needsFullRead = () => stale === 'all' || stale.size > REREAD_ALL_ABOVE;

/** Rereads conversations. One read runs at a time, so that bursts of changes are coalesced. */
async function refresh(ids: Id[] | null) {
  if (!ids) stale = 'all';
  else if (stale !== 'all') for (const id of ids) stale.add(id);
  if (reading) return;
  reading = true;
  try {
    while (stale === 'all' || stale.size) {
      const batch = stale === 'all' ? [] : [...stale];
      const all = needsFullRead();
      const start = performance.now();
      stale = new Set();
      const read = await (all
        ? engine.getConversations()
        : Promise.all(batch.map((conversation) => engine.getConversation({ conversation }))));
      const list = await Promise.all(read.map(withReadableName));
      // The list omits a conversation whose last message is gone. Its row must not remain as it was.
      const listed = new Set(list.map((c) => c.id));
      const cached = all ? allConversations() : [];
      const emptied = cached.filter((c) => !c.hidden && !listed.has(c.id));
      for (const { id } of emptied)
        list.push(await withReadableName(await engine.getConversation({ conversation: id })));
      const { loaded, byId } = useConversations.getState();
      const updated = new Map(byId);
      for (const c of list) updated.set(c.id, c);
      useConversations.setState({ loaded: loaded || all, byId: updated });
      if (all && needsFullRead())
        await new Promise((resolve) => setTimeout(resolve, pauseAfter(performance.now() - start)));
    }
  } catch (error) {
    showError(error);
  } finally {
    reading = false;
  }
}

export function useConversation(id: Id): Conversation | undefined {
  const conversation = useConversations((s) => s.byId.get(id));
  useEffect(() => {
    if (!conversation) void refresh([id]);
  }, [id, conversation]);
  return conversation;
}

onEvent('conversations', ({ ids }) => void refresh(ids));
onSignIn(() => void refresh(null));
