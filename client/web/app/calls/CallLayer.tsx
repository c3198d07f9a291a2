// The call screen, and the bar that replaces it while the user chats.
import {
  ChevronDown,
  LockKeyhole,
  Mic,
  MicOff,
  Phone,
  PhoneOff,
  PictureInPicture2,
  RotateCw,
  ScreenShare,
  ScreenShareOff,
  Settings2,
  SwitchCamera,
  TriangleAlert,
  Video,
  VideoOff,
  X,
  type LucideIcon,
} from 'lucide-react';
import { useEffect, useLayoutEffect, useMemo, useReducer, useRef, useState } from 'react';
import { Avatar, hueOf } from '../avatar/Avatar';
import { t } from '../i18n';
import { formatClock } from '../i18n/format';
import { useName } from '../state/peers';
import { useSession } from '../state/session';
import { IconButton } from '../ui/controls';
import { useModal } from '../ui/dialog';
import { isolate } from '../ui/text';
import { showError } from '../ui/toast';
import './calls.css';
import { chooseDevices } from './DeviceChoice';
import { canShareScreen, useDevices } from '../preferences/mediaDevices';
import { enterPictureInPicture, hasPictureInPicture, shownVideo } from './pictureInPicture';
import {
  answerCall,
  endCall,
  shareScreen,
  startCall,
  stopSharing,
  switchCamera,
  toggleCamera,
  toggleMute,
  useCall,
  type CallState,
  type CallView,
} from './state';
import { playTone } from './tones';

type Props = CallState & { call: CallView };

/** A shorter drag is a click. */
const DRAG_MIN_PX = 8;

const minimize = (minimized: boolean) => useCall.setState({ minimized });

/** Returns the translation key of the status line, or "" while the call is running. */
function statusKey({ call, waiting, connected, startedAt }: Props, online: boolean): string {
  switch (call.state) {
    case 'preparing':
      return waiting ? 'starting' : 'cannotStart';
    case 'outgoing':
      return online ? 'calling' : 'offline';
    case 'ringing':
      return waiting ? 'connecting' : call.video ? 'incomingVideo' : 'incomingVoice';
    case 'ended':
      if (call.elsewhere) return 'elsewhere';
      return call.outgoing || call.outcome === 'failed' ? call.outcome : 'answered';
    default:
      return connected ? '' : startedAt ? 'reconnecting' : 'connecting';
  }
}

function Timer({ since }: { since: number }) {
  const [, tick] = useReducer((n) => n + 1, 0);
  const elapsed = performance.now() - since;
  useEffect(() => {
    const timer = setTimeout(tick, 1000 - (elapsed % 1000));
    return () => clearTimeout(timer);
  });
  return <span role="timer">{formatClock(elapsed)}</span>;
}

function Status(props: Props) {
  const online = useSession((s) => s.status?.state === 'online' || s.status?.state === 'syncing');
  const key = statusKey(props, online);
  return (
    <span className="call-status">
      <span role="status">{key && t(`calls.status.${key}`)}</span>
      {!key && <Timer since={props.startedAt} />}
    </span>
  );
}

function Stream({
  stream,
  ...rest
}: {
  stream: MediaStream;
  className?: string;
  'aria-label': string;
}) {
  const ref = useRef<HTMLVideoElement>(null);
  useEffect(() => void (ref.current!.srcObject = stream), [stream]);
  return <video ref={ref} autoPlay playsInline muted {...rest} />;
}

function SelfView({ camera }: { camera: MediaStreamTrack }) {
  const stream = useMemo(() => new MediaStream([camera]), [camera]);
  const mirror = camera.getSettings().facingMode === 'environment' ? '' : 'call-mirror';
  return (
    <Stream stream={stream} className={`call-self ${mirror}`} aria-label={t('calls.selfView')} />
  );
}

interface ControlProps {
  icon: LucideIcon;
  name: string;
  tone?: 'accept' | 'end' | 'on';
  disabled?: boolean;
  onClick: () => void;
}
function Control({ icon: Icon, name, tone, disabled, onClick }: ControlProps) {
  const label = t(`calls.${name}`);
  const minimized = useCall((s) => s.minimized);
  return (
    <button
      type="button"
      className="call-control"
      data-tone={tone}
      title={label}
      disabled={disabled}
      onClick={() => onClick()}
    >
      <span className="call-control-icon">
        <Icon size={24} aria-hidden />
      </span>
      <span className={minimized ? 'visually-hidden' : undefined}>{label}</span>
    </button>
  );
}

function Controls({ call, waiting, muted, unheard, camera, screen, minimized }: Props) {
  const cameras = useDevices((devices) => devices.camera);
  if (call.state === 'ended') return null;
  if (call.state === 'preparing' && !waiting)
    return (
      <>
        <Control icon={X} name="close" onClick={endCall} />
        <Control
          icon={RotateCw}
          name="retry"
          tone="accept"
          onClick={() => startCall(call.peer, call.video)}
        />
      </>
    );
  if (call.state === 'ringing')
    return (
      <>
        <Control icon={PhoneOff} name="decline" tone="end" onClick={endCall} />
        {call.video && !minimized && (
          <Control
            icon={VideoOff}
            name="answerAudio"
            disabled={waiting}
            onClick={() => answerCall(false)}
          />
        )}
        <Control
          icon={call.video ? Video : Phone}
          name="answer"
          tone="accept"
          disabled={waiting}
          onClick={() => answerCall(call.video)}
        />
      </>
    );
  return (
    <>
      <Control
        icon={muted || unheard ? MicOff : Mic}
        name={muted ? 'unmute' : 'mute'}
        tone={muted ? 'on' : undefined}
        onClick={toggleMute}
      />
      {(camera || !minimized) && (
        <Control
          icon={camera ? Video : VideoOff}
          name={camera ? 'stopVideo' : 'startVideo'}
          disabled={waiting}
          onClick={toggleCamera}
        />
      )}
      {camera && cameras.length > 1 && !minimized && (
        <Control icon={SwitchCamera} name="switchCamera" onClick={switchCamera} />
      )}
      {screen ? (
        <Control icon={ScreenShareOff} name="stopSharing" tone="on" onClick={stopSharing} />
      ) : (
        canShareScreen() &&
        call.state === 'active' &&
        !minimized && <Control icon={ScreenShare} name="share" onClick={shareScreen} />
      )}
      <Control icon={PhoneOff} name="end" tone="end" onClick={endCall} />
    </>
  );
}

function Notes({ call, problem, unheard, screen, peerMedia, startedAt }: Props) {
  const name = isolate(useName(call.peer));
  return (
    <div className="call-notes" aria-live="polite">
      {[unheard && t('calls.unheard', { name, reason: t(unheard) }), problem].map(
        (text) =>
          text && (
            <p key={text} className="call-note call-problem" role="alert">
              <TriangleAlert size={18} aria-hidden />
              {text}
            </p>
          ),
      )}
      {(screen || peerMedia.screen) && (
        <p className="call-note">
          <ScreenShare size={16} aria-hidden />
          {screen ? t('calls.sharing') : t('calls.peerSharing', { name })}
        </p>
      )}
      {peerMedia.muted && (
        <p className="call-note">
          <MicOff size={16} aria-hidden />
          {t('calls.peerMuted', { name })}
        </p>
      )}
      {call.video && !!startedAt && !peerMedia.camera && (
        <p className="call-note">
          <VideoOff size={16} aria-hidden />
          {t('calls.peerCameraOff', { name })}
        </p>
      )}
    </div>
  );
}

const PictureInPictureButton = () =>
  hasPictureInPicture() && (
    <IconButton
      icon={PictureInPicture2}
      label={t('calls.pictureInPicture')}
      onClick={() => enterPictureInPicture().catch(showError)}
    />
  );

function Screen(props: Props) {
  const { call, camera, connected } = props;
  const name = useName(call.peer);
  const ref = useModal();
  const video = shownVideo(props);
  const leave = () => (call.state === 'ended' || !call.id ? endCall() : minimize(true));
  // No button has the focus, so that a user who is typing neither answers nor hangs up.
  useLayoutEffect(() => ref.current!.focus(), [call.state]);
  return (
    <dialog
      ref={ref}
      className="fullscreen call-screen"
      style={hueOf(call.peer)}
      data-state={call.state}
      data-video={!!video}
      data-connected={connected}
      aria-label={t('calls.with', { name: isolate(name) })}
      tabIndex={-1}
      onCancel={leave}
    >
      {video && (
        <Stream
          stream={video}
          className="call-remote"
          aria-label={t('calls.peerView', { name: isolate(name) })}
        />
      )}
      <div className="call-top">
        {!!call.id && call.state !== 'ended' && (
          <IconButton icon={ChevronDown} label={t('calls.minimize')} onClick={leave} />
        )}
        <span className="call-encrypted">
          <LockKeyhole size={13} aria-hidden />
          {t('calls.encrypted')}
        </span>
        <span className="call-tools">
          {video && <PictureInPictureButton />}
          {call.state !== 'ended' && (
            <IconButton
              icon={Settings2}
              label={t('settings.media.title')}
              onClick={chooseDevices}
            />
          )}
        </span>
      </div>
      <div className="call-identity">
        <span className="call-avatar">
          <Avatar id={call.peer} size={132} />
        </span>
        <h2 className="truncate" dir="auto">
          {name}
        </h2>
        <Status {...props} />
      </div>
      {camera && <SelfView camera={camera} />}
      <Notes {...props} />
      <div className="call-controls">
        <Controls {...props} />
      </div>
    </dialog>
  );
}

/** The peer's video while the user chats. Dragging moves it to another corner. */
function FloatingVideo({ stream, name }: { stream: MediaStream; name: string }) {
  const [corner, setCorner] = useState({ start: false, top: true });
  const [drag, setDrag] = useState<{ x: number; y: number; dx: number; dy: number }>();
  return (
    <div
      className="call-floating"
      data-start={corner.start}
      data-top={corner.top}
      style={drag && { translate: `${drag.dx}px ${drag.dy}px` }}
      onPointerDown={({ target, currentTarget, pointerId, clientX: x, clientY: y }) => {
        if (!(target instanceof HTMLVideoElement)) return;
        currentTarget.setPointerCapture(pointerId);
        setDrag({ x, y, dx: 0, dy: 0 });
      }}
      onPointerMove={(e) =>
        drag && setDrag({ ...drag, dx: e.clientX - drag.x, dy: e.clientY - drag.y })
      }
      onPointerUp={({ clientX: x, clientY: y }) => {
        if (!drag) return;
        const start = document.dir === 'rtl' ? x > innerWidth / 2 : x < innerWidth / 2;
        if (Math.hypot(x - drag.x, y - drag.y) < DRAG_MIN_PX) minimize(false);
        else setCorner({ start, top: y < innerHeight / 2 });
      }}
      onLostPointerCapture={(e) => e.target === e.currentTarget && setDrag(undefined)}
    >
      <Stream stream={stream} aria-label={t('calls.peerView', { name: isolate(name) })} />
      <PictureInPictureButton />
    </div>
  );
}

function Bar(props: Props) {
  const { call } = props;
  const video = shownVideo(props);
  const name = useName(call.peer);
  return (
    <section className="call-bar" aria-label={t('calls.with', { name: isolate(name) })}>
      <button
        type="button"
        className="call-return"
        title={t('calls.return')}
        onClick={() => minimize(false)}
      >
        <span className="visually-hidden">{t('calls.return')}</span>
        <Avatar id={call.peer} size={36} />
        <bdi className="truncate">{name}</bdi>
        <Status {...props} />
      </button>
      <Controls {...props} />
      {video && <FloatingVideo stream={video} name={name} />}
    </section>
  );
}

export function CallLayer() {
  const state = useCall();
  const { call, waiting } = state;
  const tone =
    call?.state === 'ringing' && !waiting ? 'ringtone' : call?.state === 'outgoing' && 'ringback';
  useEffect(() => (tone ? playTone(tone) : undefined), [tone]);
  if (!call) return null;
  return state.minimized ? <Bar {...state} call={call} /> : <Screen {...state} call={call} />;
}
