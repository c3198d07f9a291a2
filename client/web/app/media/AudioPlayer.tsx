// Voice notes and other audio. One shared element plays them, so that playback continues while the
// message is scrolled out of view, and only one plays at a time.
import { ArrowDownToLine, Pause, Play, X } from 'lucide-react';
import type { CSSProperties } from 'react';
import { create } from 'zustand';
import type { Attachment } from '../engine/api';
import { kindOf, safeName } from '../files/describe';
import { t } from '../i18n';
import { formatClock, formatNumber, formatSize } from '../i18n/format';
import { useView } from '../state/navigation';
import { useSession } from '../state/session';
import { IconButton } from '../ui/controls';
import { isolate } from '../ui/text';
import { showError } from '../ui/toast';
import { FileName, Ring, useThumbnail } from './parts';
import { describeObstacle, load, retain, save, unload, useContent, useContents } from './store';

const SPEEDS = [1, 1.5, 2];

const IDLE = { id: 0, playing: false, positionMs: 0, durationMs: 0 };
const usePlayer = create(() => IDLE);
const useSpeed = create(() => ({ speed: 1 }));

const audio = new Audio();
let release: (() => void) | undefined;

export function stopAudio() {
  if (!release) return;
  audio.removeAttribute('src');
  audio.load();
  release();
  release = undefined;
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
audio.onended = stopAudio;
audio.onerror = () => (stopAudio(), showError(new Error(t('media.noPlay'))));
useView.subscribe((now, before) => now.conversation !== before.conversation && stopAudio());
useSession.subscribe(({ status }) => status || stopAudio());
// The content is unloaded when its message is deleted.
useContents.subscribe((contents) => contents[usePlayer.getState().id] || stopAudio());

async function start(file: Attachment, positionMs: number, play: boolean) {
  stopAudio();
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

export function AudioPlayer({ file }: { file: Attachment }) {
  const content = useContent(file, false);
  const player = usePlayer((state) => (state.id === file.id ? state : IDLE));
  const { speed } = useSpeed();
  // The thumbnail of a voice note is a picture of its waveform.
  const waveform = useThumbnail(file.thumbnail);
  const isVoice = kindOf(file) === 'voice';
  const durationMs = player.durationMs || file.durationMs;
  const loading = !!player.id && content?.state === 'loading';
  const obstacle = describeObstacle(file, content);
  const Icon = loading ? X : player.playing ? Pause : Play;

  function toggle() {
    if (loading) unload(file.id);
    else if (!player.id) void start(file, 0, true);
    else if (player.playing) audio.pause();
    else audio.play().catch(() => {});
  }
  function seek(positionMs: number) {
    if (!player.id) return void start(file, positionMs, false);
    usePlayer.setState({ positionMs });
    audio.currentTime = positionMs / 1000;
  }

  const played = `${durationMs && Math.min(100, (100 * player.positionMs) / durationMs)}%`;
  const shownMs = player.positionMs || durationMs;
  const name = isVoice ? t('media.kind.voice') : safeName(file.name);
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
        <span className="media-seek" style={{ '--played': played } as CSSProperties}>
          <span
            data-waveform={isVoice && !!waveform}
            style={isVoice && waveform ? { maskImage: `url("${waveform}")` } : undefined}
          />
          <input
            type="range"
            aria-label={t('media.position')}
            aria-valuetext={formatClock(player.positionMs)}
            max={Math.round(durationMs)}
            min={0}
            step={durationMs > 20_000 ? 1000 : 100}
            value={Math.round(player.positionMs)}
            disabled={!durationMs}
            onChange={(e) => seek(e.target.valueAsNumber)}
          />
        </span>
        {obstacle ? (
          <span className="error-text" role="alert">
            {obstacle}
          </span>
        ) : (
          <span className="muted">{shownMs ? formatClock(shownMs) : formatSize(file.size)}</span>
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
