// System notifications for the messages and calls that arrive while the app is open but not in use.
import type { Conversation, Id, Message } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { pictureUrl } from '../files/images';
import { t } from '../i18n';
import { readPlainText } from '../messages/actions';
import { describeReaction, summarize } from '../messages/preview';
import { excerptOf, mentionsOf } from '../messages/text';
import { usePreferences } from '../preferences';
import { useConversations } from '../state/conversations';
import { openConversation, useView } from '../state/navigation';
import { displayName, readPeer } from '../state/peers';
import { isolate } from '../ui/text';
import { notificationsEnabled } from './permission';
import { listNotifications, showNotification } from './push';

const BURST_MAX = 5; // notifications for one batch of messages
const NOTIFIED_OUTCOMES = ['ringing', 'missed', 'busy'];

interface Subject {
  conversation?: Id;
  message?: number;
}

const inUse = () => !document.hidden && document.hasFocus();
const nameOf = async (id: Id) => displayName(await engine.getPeer({ id }));
const isMuted = (conversation: Conversation) => conversation.mutedUntilMs > Date.now();

async function readSummary(message: Message): Promise<string> {
  const mentions = mentionsOf(message);
  const names = await Promise.all(mentions.map(nameOf));
  return summarize(message, (id) => names[mentions.indexOf(id)] ?? '');
}

async function compose(message: Message, conversation: Conversation) {
  const preview = usePreferences.getState().notificationPreview;
  // A stranger must not be able to put text or a picture on the user's screen.
  if (conversation.request || conversation.invitation || conversation.lapsed)
    return { title: 'Quipu', body: t('notifications.request'), silent: true };
  const ringing = message.call?.outcome === 'ringing';
  let body = t(
    ringing
      ? 'notifications.call'
      : message.call
        ? 'notifications.missed'
        : 'notifications.message',
  );
  if (preview === 'none') return { title: 'Quipu', body, requireInteraction: ringing };
  // The system's notification history would outlive a disappearing message.
  if (preview === 'all' && !message.call && !message.timerS && !message.expiresMs) {
    body = await readSummary(message);
    if (conversation.isGroup)
      body = t('notifications.inGroup', {
        name: isolate(await nameOf(message.author)),
        text: body,
      });
  }
  const { picture } = await readPeer(conversation.id);
  return {
    title: displayName(conversation),
    body,
    requireInteraction: ringing,
    ...(picture && { icon: pictureUrl(picture) }),
  };
}

/** Shows the newest message that deserves it, in place of the conversation's earlier one. */
async function notify(id: Id, messages: Message[], renotify = true) {
  const conversation = await engine.getConversation({ conversation: id });
  const message = messages.findLast((m) => m.mentionsMe || !isMuted(conversation));
  if (!message || conversation.blocked || !(conversation.unread || message.call)) return;
  const { title, ...content } = await compose(message, conversation);
  const data: Subject = { conversation: id, message: message.id };
  const silent = !usePreferences.getState().sounds && message.call?.outcome !== 'ringing';
  const options = { icon: 'icon-192.png', tag: id, renotify, silent, data, ...content };
  await showNotification(title, options);
}

async function notifyOfReaction(id: Id) {
  const conversation = await engine.getConversation({ conversation: id });
  const { reaction, blocked, request, invitation } = conversation;
  if (!reaction?.target?.id || inUse() || isMuted(conversation) || blocked || request || invitation)
    return;
  const preview = usePreferences.getState().notificationPreview;
  const { timerS } = await engine.getMessage({ message: reaction.target.id });
  const body =
    preview === 'all'
      ? describeReaction(
          reaction,
          await nameOf(reaction.author),
          timerS ? '' : await readPlainText(excerptOf(reaction)),
        )
      : t('notifications.reaction');
  const data: Subject = { conversation: id, message: reaction.target.id };
  const title = preview === 'none' ? 'Quipu' : displayName(conversation);
  // Its own tag keeps it from replacing the notification of an unread message.
  const silent = !usePreferences.getState().sounds;
  const options = { icon: 'icon-192.png', tag: `${id}/reaction`, silent, body, data };
  await showNotification(title, options);
}

async function closeWhere(matches: (subject: Subject) => boolean) {
  if (!notificationsEnabled()) return;
  for (const shown of await listNotifications()) if (matches(shown.data ?? {})) shown.close();
}

/** Replaces the text in the notification of an edited message, without another alert. */
async function showEdit(message: Message) {
  const { id, conversation } = message;
  if (
    (await listNotifications()).some(
      ({ tag, data }) => tag === conversation && data?.message === id,
    )
  )
    await notify(conversation, [message], false);
}

const ringing = new Set<number>(); // the IDs of the call records

async function onMessages(added: Message[], updated: Message[]) {
  const ended = updated.filter((m) => m.call?.outcome !== 'ringing' && ringing.delete(m.id));
  const obsolete = [...ended, ...updated.filter((m) => m.deletedBy)];
  const news = [...added, ...ended].filter(
    ({ delivery, composed, call, deletedBy }) =>
      delivery === 'incoming' &&
      !deletedBy &&
      (composed || NOTIFIED_OUTCOMES.includes(call?.outcome ?? '')),
  );
  for (const m of news) if (m.call?.outcome === 'ringing') ringing.add(m.id);
  if (obsolete.length) await closeWhere(({ message }) => obsolete.some((m) => m.id === message));
  for (const m of updated) if (m.edited && !m.deletedBy) await showEdit(m);
  if (inUse()) return;
  for (const id of [...new Set(news.map((m) => m.conversation))].slice(-BURST_MAX))
    await notify(
      id,
      news.filter((m) => m.conversation === id),
    );
}

export function startNotifications(): void {
  // One step at a time, so that a notification is shown before the step that closes it.
  let queue = Promise.resolve();
  const enqueue = (step: () => Promise<void>) => {
    if (notificationsEnabled()) queue = queue.then(step).catch(() => {});
  };
  onEvent('messages', ({ added, updated }) => enqueue(() => onMessages(added, updated)));

  onEvent('reaction', ({ id }) => enqueue(() => notifyOfReaction(id)));
  // A reaction is never unread, so its notification ends when its chat is seen.
  const closeSeen = () => {
    const open = useView.getState().conversation;
    if (open && !useConversations.getState().byId.get(open)?.unread)
      enqueue(() => closeWhere(({ conversation }) => conversation === open));
  };
  useView.subscribe(closeSeen);
  addEventListener('focus', closeSeen);

  useConversations.subscribe(({ byId }, before) => {
    const all = [...byId.values()];
    const read = all.filter((c) => !c.unread && before.byId.get(c.id)?.unread).map((c) => c.id);
    if (read.length) enqueue(() => closeWhere(({ conversation }) => read.includes(conversation!)));
  });

  // The notification for a push message has no conversation, and only asks to open the app.
  const closePushed = () => enqueue(() => closeWhere(({ conversation }) => !conversation));
  addEventListener('focus', closePushed);
  closePushed();

  navigator.serviceWorker.addEventListener('message', ({ data }) => {
    if (data?.type === 'open' && data.conversation) openConversation(data.conversation);
  });
}
