// The current call. libquipu decides who rings and who is connected; this file follows its state
// with the devices and the WebRTC connection.
import { create } from 'zustand';
import type { Call, Id } from '../engine/api';
import { engine, onEvent, useRuntime } from '../engine/client';
import { t } from '../i18n';
import { describeError } from '../i18n/format';
import { usePreferences } from '../preferences';
import { Connection, type PeerMedia } from './connection';
import {
  CallProblem,
  chosenDevice,
  listDevices,
  onDeviceChange,
  openCamera,
  openMicrophone,
  openScreen,
  useDevices,
  type DeviceKind,
} from '../preferences/mediaDevices';

const RELAY_TIMEOUT_MS = 4000;
/** Applies instead if the call cannot begin without the credentials. */
const REQUIRED_RELAY_TIMEOUT_MS = 20_000;
/** The peer can cause renewals, so they must not outpace the gateway's rate limit. */
const RELAY_REUSE_MS = 30_000;
/** How long the outcome of a call stays on the screen. */
const ENDED_MS = 2000;

/** "preparing": an outgoing call waits for the devices, and has no ID yet. */
export type CallView = Omit<Call, 'state'> & { state: Call['state'] | 'preparing' };

export interface CallState {
  call: CallView | null;
  /** The devices are being opened. */
  waiting: boolean;
  microphone: MediaStreamTrack | null;
  /** The translation key of the reason why there is no microphone, or "". */
  unheard: string;
  muted: boolean;
  camera: MediaStreamTrack | null;
  /** Is sent instead of the camera, which is off meanwhile. */
  screen: MediaStreamTrack | null;
  peerVideo: MediaStream | null;
  peerMedia: PeerMedia;
  connected: boolean;
  /** performance.now() when the media first connected, or 0. */
  startedAt: number;
  minimized: boolean;
  /** Translated text. */
  problem: string;
}

const IDLE: CallState = {
  call: null,
  waiting: false,
  microphone: null,
  unheard: '',
  muted: false,
  camera: null,
  screen: null,
  peerVideo: null,
  peerMedia: { muted: false, camera: false, screen: false },
  connected: false,
  startedAt: 0,
  minimized: false,
  problem: '',
};

export const useCall = create<CallState>(() => IDLE);
const { getState: get, setState: set } = useCall;

/** Increases when a call is released, which invalidates the work that is still pending for it. */
let generation = 0;
/** prepare() has succeeded for this call. */
let prepared = false;
/** The camera was on when the user began to share the screen. */
let resumeCamera = false;
let connection: Connection | null = null;
let configuration: RTCConfiguration = {};
/** The latest credentials of this call. */
let credentials: { relay: Awaited<ReturnType<typeof engine.getRelay>>; at: number } | null = null;

export const isInCall = ({ call }: CallState) => !!call && call.state !== 'ended';

function release(next: Partial<CallState> = {}) {
  generation++;
  connection?.close();
  connection = credentials = null;
  prepared = false;
  get().microphone?.stop();
  get().camera?.stop();
  get().screen?.stop();
  set({ ...IDLE, ...next });
}

function showProblem(error: unknown) {
  set({ problem: error instanceof CallProblem ? t(error.message) : describeError(error) });
}

/** Without a relay, the call is still tried directly, unless that would expose the address. */
async function fetchConfiguration(): Promise<RTCConfiguration> {
  const { relayCalls } = usePreferences.getState();
  const timeoutMs = relayCalls && !prepared ? REQUIRED_RELAY_TIMEOUT_MS : RELAY_TIMEOUT_MS;
  if (!credentials || performance.now() - credentials.at > RELAY_REUSE_MS)
    await engine.getRelay(undefined, AbortSignal.timeout(timeoutMs)).then(
      (relay) => (credentials = { relay, at: performance.now() }),
      () => {}, // The old credentials may still be valid.
    );
  const relay = credentials?.relay;
  if (relayCalls && !relay?.urls.some((url) => url.startsWith('turn')))
    throw new CallProblem('calls.problem.noRelay');
  return {
    iceServers: relay?.urls.length ? [relay] : [],
    iceTransportPolicy: relayCalls ? 'relay' : 'all',
    bundlePolicy: 'max-bundle',
  };
}

/** The latest request for each device. An earlier one can take longer. */
const opening = { microphone: 0, camera: 0 };

/** Replaces a device's track, unless the call ends while the browser asks for permission. */
async function openDevice(device: 'microphone' | 'camera', open: () => Promise<MediaStreamTrack>) {
  const [started, request] = [generation, ++opening[device]];
  const current = () => started === generation && request === opening[device];
  // Many phones cannot open two devices of a kind at once.
  get()[device]?.stop();
  try {
    const track = await open();
    if (!current()) return track.stop();
    if (device === 'microphone') track.enabled = !get().muted;
    // The device was unplugged, or the permission was revoked. Another microphone may exist, but
    // another camera could show what the user does not expect.
    track.onended = () =>
      device === 'microphone'
        ? void openDevice(device, open)
        : set({ camera: null, problem: t('calls.problem.cameraLost') });
    set(device === 'microphone' ? { microphone: track, unheard: '' } : { camera: track });
    await listDevices();
  } catch (error) {
    if (!current()) return;
    set({ [device]: null });
    if (device === 'microphone') set({ unheard: (error as CallProblem).message });
    else showProblem(error);
  }
}

/** Changes when a call should move to another device. The default microphone is listed first. */
const identify = (kind: DeviceKind) =>
  chosenDevice(kind) || (kind === 'microphone' ? useDevices.getState()[kind][0]?.groupId : '');

function followDevices(changed: (kind: DeviceKind) => boolean) {
  if (!prepared) return;
  if (changed('microphone')) void openDevice('microphone', openMicrophone);
  if (changed('camera') && get().camera) void openDevice('camera', openCamera);
  if (changed('speaker')) connection?.setSpeaker(chosenDevice('speaker'));
}

/**
 * Returns true if the call can go ahead. It can without any device, except that a caller first gets
 * the chance to repair a microphone that is blocked or in use.
 */
async function prepare(video: boolean): Promise<boolean> {
  const started = generation;
  const current = () => started === generation;
  const repairable = () =>
    !get().call?.id && !['', 'calls.problem.microphoneMissing'].includes(get().unheard);
  if (!window.RTCPeerConnection) {
    release({ call: get().call, problem: t('calls.problem.unsupported') });
    return false;
  }
  set({ waiting: true, problem: '' });
  const fetched = fetchConfiguration().catch((error) => void (current() && showProblem(error)));
  // A call that needs the relay opens no device until it has one. Other calls do both at once.
  const possible = !usePreferences.getState().relayCalls || (await fetched);
  if (current() && possible) await openDevice('microphone', openMicrophone);
  if (current() && possible && video && !repairable()) await openDevice('camera', openCamera);
  const result = await fetched;
  if (!current()) return false;
  if (result && !repairable()) {
    configuration = result;
    return (prepared = true);
  }
  release({ call: get().call, problem: get().problem || t(get().unheard) });
  return false;
}

export async function startCall(peer: Id, video: boolean): Promise<void> {
  if (isInCall(get()) && get().call?.state !== 'preparing') return set({ minimized: false });
  const state = 'preparing';
  release({
    call: { id: 0, state, peer, video, outgoing: true, outcome: 'ringing', elsewhere: false },
  });
  if (!(await prepare(video))) return;
  const { id } = get().call!;
  try {
    // The peer may have called in the meantime.
    await (id ? engine.answerCall({ id }) : engine.startCall({ account: peer, video }));
  } catch (error) {
    const { call } = get();
    if (call?.state === 'ringing' && call.peer === peer) return answerCall(video);
    if (call?.state !== 'preparing') return;
    release({ call });
    showProblem(error);
  }
}

export async function answerCall(video: boolean): Promise<void> {
  const { id } = get().call!;
  set({ minimized: false });
  if (!(await prepare(video))) return;
  await engine.answerCall({ id }).catch((error) => {
    // If the call has ended meanwhile, an event has reported that.
    const { call } = get();
    if (call?.id !== id || call.state !== 'ringing') return;
    release({ call });
    showProblem(error);
  });
}

/** Cancels, declines or hangs up. The media stops even if the engine fails. */
export function endCall(failed = false): void {
  const { call } = get();
  if (call?.id && call.state !== 'ended') engine.endCall({ id: call.id, failed }).catch(() => {});
  if (call && failed) showEnded({ ...call, state: 'ended', outcome: 'failed' });
  else release();
}

export function toggleMute(): void {
  const { microphone, muted } = get();
  if (microphone) microphone.enabled = muted;
  set({ muted: !muted });
}

export function toggleCamera(): void {
  const { camera, screen } = get();
  opening.camera++;
  camera?.stop();
  screen?.stop();
  set({ camera: null, screen: null, problem: '' });
  if (!camera) void openDevice('camera', openCamera);
}

/** Applies only to this call, so that the next one does not begin with a phone's rear camera. */
export function switchCamera(): void {
  const cameras = useDevices.getState().camera.map(({ deviceId }) => deviceId);
  const next = cameras.indexOf(get().camera?.getSettings().deviceId ?? '') + 1;
  void openDevice('camera', () => openCamera(cameras[next % cameras.length]));
}

export async function shareScreen(): Promise<void> {
  const started = generation;
  const screen = await openScreen().catch((error) => started === generation && showProblem(error));
  if (!screen) return;
  if (started !== generation || get().screen) return screen.stop();
  screen.onended = stopSharing; // The browser has a button of its own.
  resumeCamera = !!get().camera;
  opening.camera++;
  get().camera?.stop();
  set({ screen, camera: null, problem: '' });
}

export function stopSharing(): void {
  get().screen?.stop();
  set({ screen: null });
  if (resumeCamera) void openDevice('camera', openCamera);
}

function sendMedia() {
  const { microphone, camera, screen } = get();
  connection?.setMedia(microphone, screen ?? camera, !!screen);
}

function connect({ id, outgoing }: Call) {
  connection = new Connection({
    isCaller: outgoing,
    configuration,
    renewConfiguration: fetchConfiguration,
    send: (text) => void engine.sendCallData({ id, text }).catch(() => {}),
    onVideo: (peerVideo) => set({ peerVideo }),
    onPeerMedia: (peerMedia) => set({ peerMedia }),
    onConnected: (connected) =>
      set({ connected, startedAt: get().startedAt || (connected ? performance.now() : 0) }),
    onLost: () => {
      const { call, startedAt } = get();
      endCall(!startedAt);
      if (startedAt) showEnded({ ...call!, state: 'ended', outcome: 'answered' });
    },
  });
  sendMedia();
  connection.setSpeaker(chosenDevice('speaker'));
}

function showEnded(call: CallView) {
  release({ call, minimized: get().minimized });
  const ended = generation;
  setTimeout(() => ended === generation && release(), ENDED_MS);
}

function onCall(call: Call) {
  const { call: shown, waiting } = get();
  if (call.state === 'ended') {
    // The screen may already show the next call, which the engine does not know yet.
    if (!shown?.id || shown.state === 'ended') return;
    return shown.state === 'ringing' ? release() : showEnded(call);
  }
  if (call.state === 'ringing') {
    const calledEachOther = shown?.state === 'preparing' && shown.peer === call.peer && waiting;
    if (shown?.id === call.id || calledEachOther) set({ call });
    else release({ call });
    return;
  }
  // The user gave up while the engine was starting or answering the call.
  if (!shown || shown.state === 'ended' || !prepared)
    return void engine.endCall({ id: call.id }).catch(() => {});
  set({ call, waiting: false });
  try {
    if (call.state === 'active' && !connection) connect(call);
  } catch {
    endCall(true); // the browser rejects the server's URLs
  }
}

onEvent('call', ({ call }) => onCall(call));
onEvent('callData', ({ id, text }) => id === get().call?.id && connection?.receive(text));
useCall.subscribe((now, before) => {
  if (
    (['microphone', 'camera', 'screen', 'muted'] as const).some((key) => now[key] !== before[key])
  )
    sendMedia();
});
usePreferences.subscribe((now, before) => followDevices((kind) => now[kind] !== before[kind]));
onDeviceChange(async () => {
  const before = { microphone: identify('microphone'), camera: identify('camera') };
  await listDevices();
  followDevices((kind) => kind === 'speaker' || identify(kind) !== before[kind]);
  if (prepared && get().unheard) void openDevice('microphone', openMicrophone);
});
useRuntime.subscribe(({ phase }) => phase !== 'ready' && release());
// A page that only rings must not decline for the other devices.
addEventListener('pagehide', () => get().call?.state !== 'ringing' && endCall());
addEventListener('beforeunload', (event) => connection && event.preventDefault());
