// Lists, chooses and opens the microphones, cameras and speakers.
import { create } from 'zustand';
import { usePreferences } from '.';

/** Its message is a translation key, such as "calls.problem.microphoneDenied". */
export class CallProblem extends Error {}

export const KINDS = { microphone: 'audioinput', camera: 'videoinput', speaker: 'audiooutput' };
export type DeviceKind = keyof typeof KINDS;

const REASONS: Record<string, string> = {
  NotAllowedError: 'Denied',
  SecurityError: 'Denied',
  NotFoundError: 'Missing',
  OverconstrainedError: 'Missing',
};

const AUDIO = { echoCancellation: true, noiseSuppression: true, autoGainControl: true };
const VIDEO = { width: { ideal: 1280 }, height: { ideal: 720 }, frameRate: { ideal: 30 } };

/** The browser reveals the IDs and names only once the user has allowed a device. */
export const useDevices = create<Record<DeviceKind, MediaDeviceInfo[]>>(() => ({
  microphone: [],
  camera: [],
  speaker: [],
}));

export async function listDevices(): Promise<void> {
  const all = (await navigator.mediaDevices?.enumerateDevices().catch(() => null)) ?? [];
  const lists = Object.entries(KINDS).map(([name, kind]) => [
    name,
    all.filter((device) => device.kind === kind && device.deviceId),
  ]);
  useDevices.setState(Object.fromEntries(lists));
}

/** Returns the ID of the device that the user has chosen if it is connected, and otherwise "". */
export function chosenDevice(kind: DeviceKind): string {
  const id = usePreferences.getState()[kind];
  return useDevices.getState()[kind].some(({ deviceId }) => deviceId === id) ? id : '';
}

/** Calls `listener` when a device is plugged in or removed, or its permission changes. */
export function onDeviceChange(listener: () => void): void {
  navigator.mediaDevices?.addEventListener('devicechange', listener);
  for (const name of ['microphone', 'camera'] as const)
    navigator.permissions?.query({ name }).then(
      (status) => status.addEventListener('change', listener),
      () => {},
    );
}

/** Falls back to the default device if the one with `id` is not connected. */
async function open(device: 'microphone' | 'camera', id: string): Promise<MediaStreamTrack> {
  const exact = id ? { deviceId: { exact: id } } : undefined;
  try {
    const stream = await navigator.mediaDevices.getUserMedia(
      device === 'microphone'
        ? { audio: { ...AUDIO, ...exact } }
        : { video: { ...VIDEO, ...(exact ?? { facingMode: 'user' }) } },
    );
    return stream.getTracks()[0];
  } catch (error) {
    const reason = REASONS[(error as Error).name] ?? 'Failed';
    if (id && reason === 'Missing') return open(device, '');
    throw new CallProblem(`calls.problem.${device}${reason}`);
  }
}

export const openMicrophone = () => open('microphone', usePreferences.getState().microphone);
export const openCamera = (id = usePreferences.getState().camera) => open('camera', id);

export const canShareScreen = () => !!navigator.mediaDevices?.getDisplayMedia;

/** Resolves to null if the user cancels the browser's dialog. */
export async function openScreen(): Promise<MediaStreamTrack | null> {
  try {
    const [track] = (await navigator.mediaDevices.getDisplayMedia()).getVideoTracks();
    track.contentHint = 'detail'; // A slow network lowers the frame rate, not the resolution.
    return track;
  } catch (error) {
    // Chromium uses the same name if the operating system forbids the capture.
    const { name, message } = error as Error;
    if (name === 'NotAllowedError' && !/system/i.test(message)) return null;
    throw new CallProblem('calls.problem.screenFailed');
  }
}
