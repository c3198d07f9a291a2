// The current call. libquipu decides who rings and who is connected; this file follows its state
// with the devices and the WebRTC connection.
import { create } from 'zustand';
import type { Call, Id } from '../engine/api';
import { engine, onEvent, useRuntime } from '../engine/client';
import { t } from '../i18n';
import { describeError } from '../i18n/format';
import { usePreferences } from '../preferences';
import { Connection, type PeerMedia } from './connection';
import { CallProblem, listCameras, openCamera, openMicrophone } from './devices';

const RELAY_TIMEOUT_MS = 4000;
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
  muted: boolean;
  camera: MediaStreamTrack | null;
  cameras: string[];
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
  muted: false,
  camera: null,
  cameras: [],
  peerVideo: null,
  peerMedia: { muted: false, camera: false },
  connected: false,
  startedAt: 0,
  minimized: false,
  problem: '',
};

export const useCall = create<CallState>(() => IDLE);
const { getState: get, setState: set } = useCall;

/** Increases when a call is released, which invalidates the work that is still pending for it. */
let generation = 0;
let connection: Connection | null = null;
let configuration: RTCConfiguration = {};
/** The latest credentials of this call. */
let credentials: { relay: Awaited<ReturnType<typeof engine.getRelay>>; at: number } | null = null;

export const isInCall = ({ call }: CallState) => !!call && call.state !== 'ended';

function release(next: Partial<CallState> = {}) {
  generation++;
  connection?.close();
  connection = credentials = null;
  get().microphone?.stop();
  get().camera?.stop();
  set({ ...IDLE, ...next });
}

function showProblem(error: unknown) {
  set({ problem: error instanceof CallProblem ? t(error.message) : describeError(error) });
}

/** Without a relay, the call is still tried directly, unless that would expose the address. */
async function fetchConfiguration(): Promise<RTCConfiguration> {
  const { relayCalls } = usePreferences.getState();
  if (!credentials || performance.now() - credentials.at > RELAY_REUSE_MS)
    await engine.getRelay(undefined, AbortSignal.timeout(RELAY_TIMEOUT_MS)).then(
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

/** Replaces a device's track, unless the call ends while the browser asks for permission. */
async function openDevice(device: 'microphone' | 'camera', open: () => Promise<MediaStreamTrack>) {
  const started = generation;
  try {
    const track = await open();
    if (started !== generation) return track.stop();
    get()[device]?.stop();
    if (device === 'microphone') track.enabled = !get().muted;
    // The device was unplugged, or the permission was revoked. Another microphone may exist.
    track.onended = () => {
      set({ [device]: null });
      if (device === 'microphone') void openDevice(device, open);
    };
    set({ [device]: track });
    if (device === 'camera') void listCameras().then((cameras) => set({ cameras }));
  } catch (error) {
    if (started === generation) showProblem(error);
  }
}

/** Returns true if the call can go ahead. It can without a camera. */
async function prepare(video: boolean): Promise<boolean> {
  const started = generation;
  const current = () => started === generation;
  set({ waiting: true, problem: '' });
  const fetched = fetchConfiguration().catch((error) => void (current() && showProblem(error)));
  // A call that needs the relay opens no device until it has one. Other calls do both at once.
  const possible = !usePreferences.getState().relayCalls || (await fetched);
  if (current() && possible) await openDevice('microphone', openMicrophone);
  if (current() && video && get().microphone) await openDevice('camera', openCamera);
  const result = await fetched;
  if (!current()) return false;
  if (result && get().microphone) {
    configuration = result;
    return true;
  }
  release({ call: get().call, problem: get().problem });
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
  const { camera } = get();
  camera?.stop();
  set({ camera: null, problem: '' });
  if (!camera) void openDevice('camera', openCamera);
}

export function switchCamera(): void {
  const { camera, cameras } = get();
  const next = cameras.indexOf(camera?.getSettings().deviceId ?? '') + 1;
  // Many phones cannot open two cameras at once.
  camera?.stop();
  set({ camera: null });
  void openDevice('camera', () => openCamera(cameras[next % cameras.length]));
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
  connection.setMedia(get().microphone, get().camera);
}

function showEnded(call: CallView) {
  release({ call, minimized: get().minimized });
  const ended = generation;
  setTimeout(() => ended === generation && release(), ENDED_MS);
}

function onCall(call: Call) {
  const { call: shown, microphone, waiting } = get();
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
  if (!shown || shown.state === 'ended' || !(microphone || connection))
    return void engine.endCall({ id: call.id }).catch(() => {});
  set({ call, waiting: false });
  try {
    if (call.state === 'active' && !connection) connect(call);
  } catch {
    endCall(true); // the browser has no WebRTC, or rejects the server's URLs
  }
}

onEvent('call', ({ call }) => onCall(call));
onEvent('callData', ({ id, text }) => id === get().call?.id && connection?.receive(text));
useCall.subscribe((now, before) => {
  if ((['microphone', 'camera', 'muted'] as const).some((key) => now[key] !== before[key]))
    connection?.setMedia(now.microphone, now.camera);
});
useRuntime.subscribe(({ phase }) => phase !== 'ready' && release());
// A page that only rings must not decline for the other devices.
addEventListener('pagehide', () => get().call?.state !== 'ringing' && endCall());
addEventListener('beforeunload', (event) => connection && event.preventDefault());
