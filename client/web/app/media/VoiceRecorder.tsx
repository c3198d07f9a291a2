import { MicOff, SendHorizontal, Trash2, X } from 'lucide-react';
import { useEffect } from 'react';
import { isInCall, useCall } from '../calls/state';
import type { Id } from '../engine/api';
import { t } from '../i18n';
import { formatClock } from '../i18n/format';
import {
  discardVoiceNote,
  hasSound,
  sendVoiceNote,
  stopVoiceNote,
  useVoiceNotes,
} from '../state/voiceNotes';
import { IconButton } from '../ui/controls';
import { showError } from '../ui/toast';
import { stopAudio } from './AudioPlayer';

interface VoiceRecorderProps {
  conversation: Id;
  replyTo?: number;
  /** Omitted where the user cannot write. The note can then only be discarded. */
  onSent?: () => void;
}

/** Replaces the input row of the composer while the conversation has a voice note. */
export function VoiceRecorder({ conversation, replyTo, onSent }: VoiceRecorderProps) {
  const note = useVoiceNotes((notes) => notes[conversation]);

  // The microphone is never on without these controls, and the note must not capture a call.
  useEffect(() => {
    stopAudio();
    return () => stopVoiceNote(conversation);
  }, [conversation]);
  const inCall = useCall(isInCall);
  useEffect(() => {
    if (inCall) stopVoiceNote(conversation);
  }, [inCall, conversation]);

  if (!note) return null;
  const { levels, elapsedMs, live, sending, error } = note;
  const canSend = !!onSent && hasSound(note) && !sending;
  const send = () => canSend && sendVoiceNote(conversation, replyTo).then(onSent, showError);
  const discard = () => discardVoiceNote(conversation);
  return (
    <div
      className="media-recorder"
      role="group"
      aria-label={t('media.recording')}
      onKeyDown={(e) => e.key === 'Escape' && !sending && (e.preventDefault(), discard())}
    >
      {error ? (
        <>
          <MicOff size={20} aria-hidden />
          <p role="alert">{error}</p>
          <IconButton icon={X} label={t('common.close')} onClick={discard} autoFocus />
        </>
      ) : (
        <>
          <IconButton
            icon={Trash2}
            label={t('media.discardRecording')}
            disabled={sending}
            onClick={discard}
          />
          <div className="media-recorder-meter" data-live={!!live}>
            <span role="timer">{formatClock(elapsedMs)}</span>
            <span className="media-recorder-levels" aria-hidden>
              {levels.map((level, i) => (
                <i key={i} style={{ height: `${level * 100}%` }} />
              ))}
            </span>
          </div>
          <IconButton
            icon={SendHorizontal}
            label={t('media.sendRecording')}
            className="directional media-play"
            aria-disabled={!canSend}
            onClick={send}
            autoFocus={!!onSent}
          />
        </>
      )}
    </div>
  );
}
