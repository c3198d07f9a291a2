// What the user may do with a message. The engine enforces the same rules.
import { useEffect, useState } from 'react';
import type { Message } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { hasTranslation, t } from '../i18n';
import { describeProblem } from '../i18n/format';
import { displayName, useNames } from '../state/peers';
import { getMe } from '../state/session';
import { confirm } from '../ui/dialog';
import { showError } from '../ui/toast';
import { mentionsOf, plainText, type RichText } from './text';

const EDIT_WINDOW_MS = 24 * 3_600_000;

export const hasContent = (message: Message) => message.composed && !message.deletedBy;

/** Whether replies, reactions and other messages can refer to it. */
export const canAnswer = (message: Message) =>
  hasContent(message) && (message.delivery !== 'rejected' || message.problem === 'outcome-unknown');

export const canForward = (message: Message) =>
  canAnswer(message) && ['text', 'location', 'card'].includes(message.kind);

export const canEdit = (message: Message) =>
  canAnswer(message) &&
  message.kind === 'text' &&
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

/** Returns the text with names for its mentions, for use outside a component. */
export async function readPlainText(text: RichText): Promise<string> {
  const accounts = mentionsOf(text);
  const names = await Promise.all(accounts.map(nameOf));
  return plainText(text, (id) => names[accounts.indexOf(id)]);
}

export function usePlainText(text: RichText): string {
  const accounts = mentionsOf(text);
  const names = useNames(accounts);
  return plainText(text, (id) => names[accounts.indexOf(id)]);
}

/** Queues a copy of a rejected message, and then deletes the original. */
export async function resend({ id, conversation }: Message) {
  await engine.forward({ message: id, conversation });
  await engine.deleteLocally({ message: id });
}

export const canCancel = (message: Message) =>
  hasContent(message) && message.delivery === 'pending';

/** Cancels a pending message after a confirmation, or deletes it if it has been sent meanwhile. */
export async function cancel({ id }: Message) {
  const question = {
    title: t('timeline.delete.title', { count: 1 }),
    text: t('timeline.delete.pending'),
    action: t('timeline.action.delete'),
    decline: t('timeline.delete.keep'),
    danger: true,
  };
  if (await confirm(question)) await engine.deleteForEveryone({ message: id });
}

/** Explains why a message waits or may not have arrived, or returns "". */
export function describeDelay({ delivery, waiting, problem }: Message): string {
  const name = ['sent', 'delivered', 'read'].includes(delivery) ? problem : waiting;
  if (!name) return '';
  // The general texts of some names ask the user to try again, which a waiting message does itself.
  const key = `timeline.waiting.${name}`;
  return hasTranslation(key) ? t(key) : describeProblem({ code: 'server', name, message: name });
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
      onEvent('messages', ({ added, updated }) => {
        if ([...added, ...updated].some((m) => m.id === id)) read();
      }),
      onEvent('timeline', read),
    ];
    return () => {
      active = false;
      subscriptions.forEach((unsubscribe) => unsubscribe());
    };
  }, [id]);
  return message;
}
