// The voice note of each conversation, from the start of its recording until it is sent or
// discarded. It outlives the composer, but exists only in memory.
import { create } from 'zustand';
import type { Id } from '../engine/api';
import { engine, isLoggedOut } from '../engine/client';
import { record, type Recording } from '../files/recording';
import { t } from '../i18n';

const LEVELS_MAX = 120;
/** A shorter recording is an accidental double click. */
const DURATION_MIN_MS = 300;

export interface VoiceNote {
  recording: Promise<Recording>;
  /** Newest first. */
  levels: number[];
  elapsedMs: number;
  live?: boolean;
  sending?: boolean;
  error?: string;
}

export const useVoiceNotes = create<Record<Id, VoiceNote | undefined>>(() => ({}));

export const hasSound = (note?: VoiceNote) => !!note && note.elapsedMs >= DURATION_MIN_MS;

function update(id: Id, change: Partial<VoiceNote>) {
  useVoiceNotes.setState((notes) => ({ [id]: notes[id] && { ...notes[id], ...change } }));
}

export function startVoiceNote(id: Id) {
  // A discarded recording stops asynchronously, and must not change its successor.
  function report(change: Partial<VoiceNote>) {
    if (useVoiceNotes.getState()[id]?.recording === recording) update(id, change);
  }
  let levels: number[] = [];
  const recording = record(
    (level, elapsedMs) => {
      levels = [level, ...levels.slice(0, LEVELS_MAX)];
      report({ levels, elapsedMs, live: true });
    },
    () => report({ live: false }),
  );
  recording.catch(({ name }: Error) =>
    report({
      error: t(name === 'NotAllowedError' ? 'media.microphoneDenied' : 'media.noMicrophone'),
    }),
  );
  useVoiceNotes.setState({ [id]: { recording, levels, elapsedMs: 0 } });
}

/** Releases the microphone. The note remains if it is long enough to be sent. */
export function stopVoiceNote(id: Id) {
  const note = useVoiceNotes.getState()[id];
  note?.recording.then(({ stop }) => stop()).catch(() => {});
  if (!hasSound(note)) useVoiceNotes.setState({ [id]: undefined });
}

export function discardVoiceNote(id: Id) {
  stopVoiceNote(id);
  useVoiceNotes.setState({ [id]: undefined });
}

/** After a failure the note remains, and can be sent again. */
export async function sendVoiceNote(conversation: Id, replyTo?: number) {
  const { recording } = useVoiceNotes.getState()[conversation]!;
  update(conversation, { sending: true });
  try {
    const files = [await (await recording).finish()];
    await engine.sendFiles({ conversation, replyTo, text: '', files });
    discardVoiceNote(conversation);
  } finally {
    update(conversation, { sending: false });
  }
}

// A permanent listener would keep the page out of the back/forward cache in Firefox.
function warn(event: Event) {
  if (!isLoggedOut()) event.preventDefault();
}
useVoiceNotes.subscribe((notes) => {
  if (Object.values(notes).some(hasSound)) addEventListener('beforeunload', warn);
  else removeEventListener('beforeunload', warn);
});
