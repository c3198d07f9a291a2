// The sound of a message that arrives outside the chat that the user is looking at.
import { isInCall, useCall } from '../calls/state';
import { playTone } from '../calls/tones';
import type { Message } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { usePreferences } from '../preferences';
import { useView } from '../state/navigation';
import { useAttention } from '../state/presence';
import { useVoiceNotes } from '../state/voiceNotes';
import { notificationsEnabled } from './permission';

/** A burst of messages makes one sound. */
const PAUSE_MS = 1500;

let playing = false;

function wantsSound() {
  const recording = Object.values(useVoiceNotes.getState()).some((note) => note?.live);
  // A system notification has the system's sound, which respects "Do not disturb".
  const notified = !useAttention.getState() && notificationsEnabled();
  const { sounds } = usePreferences.getState();
  return sounds && !playing && !notified && !recording && !isInCall(useCall.getState());
}

async function onMessages(added: Message[]) {
  const watched = useAttention.getState() && useView.getState().conversation;
  const news = added.filter(
    (m) => m.delivery === 'incoming' && m.composed && !m.deletedBy && m.conversation !== watched,
  );
  for (const conversation of new Set(news.map((m) => m.conversation))) {
    if (!wantsSound()) return;
    const c = await engine.getConversation({ conversation });
    const mentioned = news.some((m) => m.conversation === conversation && m.mentionsMe);
    const muted = c.mutedUntilMs > Date.now() && !mentioned;
    if (muted || !c.unread || c.blocked || c.request || c.invitation || c.lapsed || playing)
      continue;
    // Before the first gesture the browser holds the sound back. Stopping it discards it.
    const stop = playTone('message');
    playing = true;
    setTimeout(() => (stop(), (playing = false)), PAUSE_MS);
  }
}

export function startSound(): void {
  onEvent('messages', ({ added }) => onMessages(added).catch(() => {}));
}
