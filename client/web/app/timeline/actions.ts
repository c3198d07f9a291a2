// What the user may do with a message. The engine enforces the same rules.
import { useEffect, useState } from 'react';
import type { Message } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { displayName } from '../state/peers';
import { getMe } from '../state/session';
import { showError } from '../ui/toast';

const EDIT_WINDOW_MS = 24 * 3_600_000;

export const hasContent = (message: Message) => message.kind === 'text' && !message.deletedBy;

/** Whether replies, reactions and other messages can refer to it. */
export const canAnswer = (message: Message) =>
  hasContent(message) && message.encrypted && message.delivery !== 'rejected';

export const canEdit = (message: Message) =>
  canAnswer(message) &&
  message.author === getMe() &&
  !message.forwarded &&
  (message.delivery === 'pending' || Date.now() < message.timeMs + EDIT_WINDOW_MS);

export const ownReaction = (message: Message) =>
  message.reactions.find(({ account }) => account === getMe())?.emoji;

/** Sets this user's reaction, or removes it if it is already `emoji`. */
export const toggleReaction = (message: Message, emoji: string) =>
  engine
    .react({ message: message.id, emoji: emoji === ownReaction(message) ? '' : emoji })
    .catch(showError);

export const nameOf = async (id: string) => displayName(await engine.getPeer({ id }));

/** Queues a copy of a rejected message, and then deletes the original. */
export async function resend({ id, conversation }: Message) {
  await engine.forward({ message: id, conversation });
  await engine.deleteLocally({ message: id });
}

/** Returns the current form of a message: undefined while it loads, and null if it is gone. */
export function useMessage(id: number): Message | null | undefined {
  const [message, setMessage] = useState<Message | null>();
  useEffect(() => {
    if (!id) return;
    let active = true;
    const read = () =>
      engine
        .getMessage({ message: id })
        .catch(() => null)
        .then((result) => active && setMessage(result));
    void read();
    const subscriptions = [
      onEvent('messages', ({ updated }) => updated.some((m) => m.id === id) && read()),
      onEvent('timeline', read),
    ];
    return () => {
      active = false;
      subscriptions.forEach((unsubscribe) => unsubscribe());
    };
  }, [id]);
  return message;
}
