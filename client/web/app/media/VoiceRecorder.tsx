import { Flame, Mic, MicOff, Pause, Play, SendHorizontal, Trash2, X } from 'lucide-react';
import { useEffect, useRef, useState } from 'react';
import { isInCall, useCall } from '../calls/state';
import type { Id, OutgoingFile } from '../engine/api';
import type { Recording } from '../files/recording';
import { t } from '../i18n';
import { formatClock } from '../i18n/format';
import { getMe } from '../state/session';
import {
  discardVoiceNote,
  hasSound,
  pauseVoiceNote,
  sendVoiceNote,
  setViewOnce,
  startVoiceNote,
  useVoiceNotes,
} from '../state/voiceNotes';
import { IconButton } from '../ui/controls';
import { showError } from '../ui/toast';
import { Seek, stopAudio } from './AudioPlayer';

interface VoiceRecorderProps {
  conversation: Id;
  replyTo?: number;
  /** Omitted where the user cannot write. The note can then only be discarded. */
  onSent?: () => void;
}

/** Plays a paused recording. */
function Playback({ recording, elapsedMs }: { recording: Recording; elapsedMs: number }) {
  const audio = useRef<HTMLAudioElement>(null);
  const [file, setFile] = useState<OutgoingFile & { url: string }>();
  const [{ playing, positionMs }, setState] = useState({ playing: false, positionMs: 0 });
  useEffect(() => {
    let active = true;
    let url = '';
    recording.read().then(
      (read) => active && setFile({ ...read, url: (url = URL.createObjectURL(read.data)) }),
      (error) => active && showError(error),
    );
    return () => ((active = false), URL.revokeObjectURL(url));
  }, [recording]);
  function synchronize() {
    const { paused, ended, currentTime } = audio.current!;
    setState({ playing: !paused, positionMs: ended ? 0 : currentTime * 1000 });
  }
  return (
    <>
      <audio
        ref={audio}
        src={file?.url}
        onPlay={() => (stopAudio(), synchronize())}
        onPause={synchronize}
        onTimeUpdate={synchronize}
      />
      <IconButton
        icon={playing ? Pause : Play}
        label={t(playing ? 'media.pause' : 'media.listen')}
        disabled={!file}
        onClick={() => (playing ? audio.current!.pause() : audio.current!.play().catch(() => {}))}
      />
      <Seek
        thumbnail={file?.thumbnail ?? ''}
        positionMs={positionMs}
        durationMs={file?.durationMs ?? 0}
        onSeek={(ms) => ((audio.current!.currentTime = ms / 1000), synchronize())}
      />
      <span role="timer">{formatClock(positionMs || elapsedMs)}</span>
    </>
  );
}

/** Replaces the input row of the composer while the conversation has a voice note. */
export function VoiceRecorder({ conversation, replyTo, onSent }: VoiceRecorderProps) {
  const note = useVoiceNotes((notes) => notes[conversation]);

  // The microphone is never on without these controls, and the note must not capture a call.
  useEffect(() => () => pauseVoiceNote(conversation), [conversation]);
  useEffect(() => {
    if (note?.live) stopAudio();
  }, [note?.live]);
  const inCall = useCall(isInCall);
  useEffect(() => {
    if (inCall) pauseVoiceNote(conversation);
  }, [inCall, conversation]);

  if (!note) return null;
  const { recording, levels, elapsedMs, live, viewOnce, sending, error } = note;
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
            {!live && hasSound(note) && !sending ? (
              <Playback recording={recording} elapsedMs={elapsedMs} />
            ) : (
              <>
                <span role="timer">{formatClock(elapsedMs)}</span>
                <span className="media-recorder-levels" aria-hidden>
                  {levels.map((level, i) => (
                    <i key={i} style={{ height: `${level * 100}%` }} />
                  ))}
                </span>
              </>
            )}
          </div>
          {onSent && conversation !== getMe() && (
            <IconButton
              icon={Flame}
              label={t('kinds.once.toggle')}
              className="media-once"
              aria-pressed={!!viewOnce}
              disabled={sending}
              onClick={() => setViewOnce(conversation, !viewOnce)}
            />
          )}
          {onSent && (
            <IconButton
              icon={live ? Pause : Mic}
              label={t(live ? 'media.pauseRecording' : 'media.resumeRecording')}
              data-danger
              disabled={sending || inCall}
              onClick={() => (live ? pauseVoiceNote : startVoiceNote)(conversation)}
            />
          )}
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
