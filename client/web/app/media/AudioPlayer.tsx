// Voice notes and other audio. One shared element plays them, so that playback continues while the
// message is scrolled out of view or another chat is open, and only one plays at a time.
import { ArrowDownToLine, Pause, Play, X } from 'lucide-react';
import { useEffect, useState, type CSSProperties } from 'react';
import { create } from 'zustand';
import { isInCall, useCall } from '../calls/state';
import type { Attachment, Base64, Message } from '../engine/api';
import { engine } from '../engine/client';
import { kindOf, safeName } from '../files/describe';
import { t } from '../i18n';
import { formatClock, formatNumber, formatSize } from '../i18n/format';
import { Author } from '../messages/Author';
import { openConversation, useView } from '../state/navigation';
import { useSession } from '../state/session';
import { IconButton } from '../ui/controls';
import { isolate } from '../ui/text';
import { showError } from '../ui/toast';
import { FileName, Ring, useThumbnail } from './parts';
import { describeObstacle, load, retain, save, unload, useContent, useContents } from './store';

const SPEEDS = [1, 1.5, 2];
/** A larger file of unknown length is not decrypted only to measure it. */
const MEASURED_BYTES_MAX = 16 << 20;

const IDLE = { id: 0, playing: false, positionMs: 0, durationMs: 0 };
const usePlayer = create(() => IDLE);
/** The file that usePlayer describes. */
let source: { message: Message; file: Attachment } | undefined;
const useSpeed = create(() => ({ speed: 1 }));

const audio = new Audio();
let release: (() => void) | undefined;

export const isAudioPlaying = () => usePlayer.getState().playing;

export function stopAudio() {
  if (!release) return;
  audio.removeAttribute('src');
  audio.load();
  release();
  release = source = undefined;
  usePlayer.setState(IDLE);
}

function synchronize() {
  if (!audio.src || !audio.readyState) return;
  usePlayer.setState({
    playing: !audio.paused,
    positionMs: audio.currentTime * 1000,
    durationMs: Number.isFinite(audio.duration) ? audio.duration * 1000 : 0,
  });
}

audio.onplay = audio.onpause = audio.ontimeupdate = audio.ondurationchange = synchronize;
audio.onplaying = () => {
  const { message, file } = source!;
  if (isVoiceNote(file) && !message.played)
    engine.markPlayed({ message: message.id }).catch(() => {});
};
audio.onended = () => playNext().catch(stopAudio);
audio.onerror = () => (stopAudio(), showError(new Error(t('media.noPlay'))));
useCall.subscribe((now, before) => isInCall(now) && !isInCall(before) && audio.pause());
useSession.subscribe(({ status }) => status || stopAudio());
// The content is unloaded when its message is deleted.
useContents.subscribe((contents) => contents[usePlayer.getState().id] || stopAudio());

const isVoiceNote = (file: Attachment) => kindOf(file) === 'voice';
const nameOf = (file: Attachment) =>
  isVoiceNote(file) ? t('media.kind.voice') : safeName(file.name);

/** Continues with the next message if both are voice notes. */
async function playNext() {
  const ended = source!;
  const { conversation, id } = ended.message;
  const [next] = (await engine.getMessages({ conversation, after: String(id), limit: 1 })).items;
  if (source !== ended) return;
  const file = isVoiceNote(ended.file) && next?.attachments.find(isVoiceNote);
  if (file) await start(next, file, 0, true);
  else stopAudio();
}

async function start(message: Message, file: Attachment, positionMs: number, play: boolean) {
  stopAudio();
  source = { message, file };
  const loading = load(file);
  const own = (release = retain(file.id));
  usePlayer.setState({ id: file.id, positionMs });
  const content = await loading;
  if (release !== own) return;
  if (content?.state !== 'ready') return stopAudio();
  audio.src = content.url;
  audio.currentTime = usePlayer.getState().positionMs / 1000;
  audio.playbackRate = useSpeed.getState().speed;
  if (play) audio.play().catch(() => {});
}

function nextSpeed() {
  const speed = SPEEDS[(SPEEDS.indexOf(useSpeed.getState().speed) + 1) % SPEEDS.length];
  useSpeed.setState({ speed });
  audio.playbackRate = speed;
}

const togglePause = () => (audio.paused ? audio.play().catch(() => {}) : audio.pause());

/** Returns the length of the audio at `url`, or 0 while it is unknown. */
function useMeasuredDuration(url: string | undefined) {
  const [durationMs, setDurationMs] = useState(0);
  useEffect(() => {
    if (!url) return;
    const probe = Object.assign(new Audio(), { preload: 'metadata', src: url });
    probe.ondurationchange = () =>
      Number.isFinite(probe.duration) && setDurationMs(probe.duration * 1000);
    return () => (probe.removeAttribute('src'), probe.load());
  }, [url]);
  return durationMs;
}

interface SeekProps {
  /** A picture of the waveform, or "". */
  thumbnail: Base64;
  positionMs: number;
  durationMs: number;
  onSeek: (positionMs: number) => void;
}

export function Seek({ thumbnail, positionMs, durationMs, onSeek }: SeekProps) {
  const waveform = useThumbnail(thumbnail);
  const played = `${durationMs && Math.min(100, (100 * positionMs) / durationMs)}%`;
  return (
    <span className="media-seek" style={{ '--played': played } as CSSProperties}>
      <span
        data-waveform={!!waveform}
        style={waveform ? { maskImage: `url("${waveform}")` } : undefined}
      />
      <input
        type="range"
        aria-label={t('media.position')}
        aria-valuetext={formatClock(positionMs)}
        max={Math.round(durationMs)}
        min={0}
        step={durationMs > 20_000 ? 1000 : 100}
        value={Math.round(positionMs)}
        disabled={!durationMs}
        onChange={(e) => onSeek(e.target.valueAsNumber)}
      />
    </span>
  );
}

/** Controls the playback while its chat is not open. */
export function PlayerBar() {
  const { id, playing, positionMs } = usePlayer();
  const open = useView((view) => view.conversation);
  if (!id || !source || source.message.conversation === open) return null;
  const { message, file } = source;
  return (
    <section className="media-bar" aria-label={t('media.player')}>
      <IconButton
        icon={playing ? Pause : Play}
        label={t(playing ? 'media.pause' : 'media.play')}
        onClick={togglePause}
      />
      <button type="button" onClick={() => openConversation(message.conversation, message.id)}>
        <strong className="truncate">
          <Author id={message.author} />
        </strong>
        <bdi className="truncate">{nameOf(file)}</bdi>
        <span className="muted">{formatClock(positionMs)}</span>
      </button>
      <IconButton icon={X} label={t('media.stop')} onClick={stopAudio} />
    </section>
  );
}

export function AudioPlayer({ message, file }: { message: Message; file: Attachment }) {
  const measures = !file.durationMs && file.state === 'stored' && file.size <= MEASURED_BYTES_MAX;
  const content = useContent(file, measures);
  const measuredMs = useMeasuredDuration(
    measures && content?.state === 'ready' ? content.url : undefined,
  );
  const player = usePlayer((state) => (state.id === file.id ? state : IDLE));
  const { speed } = useSpeed();
  const isVoice = isVoiceNote(file);
  const durationMs = player.durationMs || file.durationMs || measuredMs;
  const loading = !!player.id && content?.state === 'loading';
  const obstacle = describeObstacle(file, content);
  const Icon = loading ? X : player.playing ? Pause : Play;

  function toggle() {
    if (loading) unload(file.id);
    else if (!player.id) void start(message, file, 0, true);
    else void togglePause();
  }
  function seek(positionMs: number) {
    if (!player.id) return void start(message, file, positionMs, false);
    usePlayer.setState({ positionMs });
    audio.currentTime = positionMs / 1000;
  }

  const shownMs = player.positionMs || durationMs;
  const name = nameOf(file);
  return (
    <div className="media-card media-audio" role="group" aria-label={name}>
      <button
        type="button"
        className="media-play"
        aria-label={t(loading ? 'common.cancel' : player.playing ? 'media.pause' : 'media.play')}
        onClick={toggle}
      >
        <Icon size={18} fill="currentColor" aria-hidden />
        {(loading || file.state === 'downloading') && <Ring transfer={`download/${file.id}`} />}
      </button>
      <div className="media-card-text">
        {!isVoice && <FileName name={file.name} />}
        <Seek
          thumbnail={isVoice ? file.thumbnail : ''}
          positionMs={player.positionMs}
          durationMs={durationMs}
          onSeek={seek}
        />
        {obstacle ? (
          <span className="error-text" role="alert">
            {obstacle}
          </span>
        ) : (
          <span className="muted">
            {shownMs ? formatClock(shownMs) : formatSize(file.size)}
            {isVoice && !message.played && (
              <span className="media-unplayed" role="img" aria-label={t('media.unplayed')} />
            )}
          </span>
        )}
      </div>
      {isVoice ? (
        <button
          type="button"
          className="media-speed"
          aria-label={t('media.speed', { speed: formatNumber(speed) })}
          onClick={nextSpeed}
        >
          <bdi dir="ltr">{formatNumber(speed)}×</bdi>
        </button>
      ) : (
        <IconButton
          icon={ArrowDownToLine}
          label={t('media.saveFile', { name: isolate(name) })}
          onClick={() => void save(file)}
        />
      )}
    </div>
  );
}
