// The voice note of each conversation, from the start of its recording until it is sent or
// discarded. It outlives the composer, but exists only in memory.
import { create } from 'zustand';
import type { Id } from '../engine/api';
import { engine, isLoggedOut } from '../engine/client';
import { Recording } from '../files/recording';
import { t } from '../i18n';
import { showError } from '../ui/toast';

const LEVELS_MAX = 120;
/** A shorter recording is an accidental double click. */
const DURATION_MIN_MS = 300;

export interface VoiceNote {
  recording: Recording;
  /** Newest first. */
  levels: number[];
  elapsedMs: number;
  live?: boolean;
  viewOnce?: boolean;
  sending?: boolean;
  error?: string;
}

export const useVoiceNotes = create<Record<Id, VoiceNote | undefined>>(() => ({}));

export const hasSound = (note?: VoiceNote) => !!note && note.elapsedMs >= DURATION_MIN_MS;

function update(id: Id, change: Partial<VoiceNote>) {
  useVoiceNotes.setState((notes) => ({ [id]: notes[id] && { ...notes[id], ...change } }));
}

export const setViewOnce = (id: Id, viewOnce: boolean) => update(id, { viewOnce });

/** Begins the conversation's voice note, or continues it after a pause. */
export async function startVoiceNote(id: Id) {
  const note = () => useVoiceNotes.getState()[id];
  try {
    if (!note()) {
      const recording = new Recording(
        (level, elapsedMs) =>
          update(id, { levels: [level, ...note()!.levels.slice(0, LEVELS_MAX)], elapsedMs }),
        () => update(id, { live: false }),
      );
      useVoiceNotes.setState({ [id]: { recording, levels: [], elapsedMs: 0 } });
    }
    update(id, { live: true });
    await note()!.recording.resume();
  } catch (cause) {
    const denied = (cause as Error).name === 'NotAllowedError';
    const error = t(denied ? 'media.microphoneDenied' : 'media.noMicrophone');
    note()?.recording.pause();
    if (!note() || hasSound(note())) showError(new Error(error));
    else update(id, { error });
  }
}

/** Releases the microphone. The note remains if it is long enough to be sent. */
export function pauseVoiceNote(id: Id) {
  const note = useVoiceNotes.getState()[id];
  if (hasSound(note)) note!.recording.pause();
  else discardVoiceNote(id);
}

export function discardVoiceNote(id: Id) {
  useVoiceNotes.getState()[id]?.recording.close();
  useVoiceNotes.setState({ [id]: undefined });
}

/** After a failure the note remains, and can be sent again. */
export async function sendVoiceNote(conversation: Id, replyTo?: number) {
  const { recording, viewOnce } = useVoiceNotes.getState()[conversation]!;
  update(conversation, { sending: true });
  try {
    const files = [await recording.read()];
    await engine.sendFiles({ conversation, replyTo, text: '', files, viewOnce });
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
