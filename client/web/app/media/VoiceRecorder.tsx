import { MicOff, SendHorizontal, Trash2, X } from 'lucide-react';
import { useEffect, useState } from 'react';
import { isInCall, useCall } from '../calls/state';
import type { Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatClock } from '../i18n/format';
import { IconButton } from '../ui/controls';
import { showError } from '../ui/toast';
import { stopAudio } from './AudioPlayer';
import { useUnloadWarning } from './parts';
import { record, type Recording } from './recording';

const BARS = 120;
/** A shorter recording is an accidental double click. */
const DURATION_MIN_MS = 300;

interface VoiceRecorderProps {
  conversation: Id;
  replyTo?: number;
  onDone: (sent: boolean) => void;
}

/** Replaces the input row of the composer. Starts recording when it is mounted. */
export function VoiceRecorder({ conversation, replyTo, onDone }: VoiceRecorderProps) {
  const [recording, setRecording] = useState<Recording>();
  const [{ levels, elapsedMs }, setMeter] = useState({ levels: [] as number[], elapsedMs: 0 });
  const [stopped, setStopped] = useState(false);
  const [busy, setBusy] = useState(false);
  const [error, setError] = useState('');
  useUnloadWarning(!!recording);

  useEffect(() => {
    stopAudio();
    const started = record(
      (level, elapsedMs) =>
        setMeter((old) => ({ levels: [level, ...old.levels.slice(0, BARS)], elapsedMs })),
      () => setStopped(true),
    );
    started.then(setRecording, ({ name }: Error) =>
      setError(t(name === 'NotAllowedError' ? 'media.microphoneDenied' : 'media.noMicrophone')),
    );
    return () =>
      void started.then(
        ({ stop }) => stop(),
        () => {},
      );
  }, []);

  // The note must not capture a call. What was recorded until then can still be sent.
  const inCall = useCall(isInCall);
  useEffect(() => {
    if (inCall) recording?.stop();
  }, [inCall, recording]);

  const canSend = !!recording && !busy && elapsedMs >= DURATION_MIN_MS;
  async function send() {
    if (!canSend) return;
    setBusy(true);
    try {
      const files = [await recording.finish()];
      await engine.sendFiles({ conversation, replyTo, text: '', files });
      onDone(true);
    } catch (cause) {
      showError(cause);
      setBusy(false);
    }
  }

  return (
    <div
      className="media-recorder"
      role="group"
      aria-label={t('media.recording')}
      onKeyDown={(e) => e.key === 'Escape' && !busy && (e.preventDefault(), onDone(false))}
    >
      {error ? (
        <>
          <MicOff size={20} aria-hidden />
          <p role="alert">{error}</p>
          <IconButton icon={X} label={t('common.close')} onClick={() => onDone(false)} autoFocus />
        </>
      ) : (
        <>
          <IconButton
            icon={Trash2}
            label={t('media.discardRecording')}
            disabled={busy}
            onClick={() => onDone(false)}
          />
          <div className="media-recorder-meter" data-live={!!recording && !stopped}>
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
            autoFocus
          />
        </>
      )}
    </div>
  );
}
