// Opens the microphone and the camera.

/** Its message is a translation key, such as "calls.problem.microphoneDenied". */
export class CallProblem extends Error {}

const REASONS: Record<string, string> = {
  NotAllowedError: 'Denied',
  SecurityError: 'Denied',
  NotFoundError: 'Missing',
  OverconstrainedError: 'Missing',
};

const AUDIO = { echoCancellation: true, noiseSuppression: true, autoGainControl: true };
const VIDEO = { width: { ideal: 1280 }, height: { ideal: 720 }, frameRate: { ideal: 30 } };

async function open(device: 'microphone' | 'camera', constraints: MediaStreamConstraints) {
  try {
    return (await navigator.mediaDevices.getUserMedia(constraints)).getTracks()[0];
  } catch (error) {
    throw new CallProblem(`calls.problem.${device}${REASONS[(error as Error).name] ?? 'Failed'}`);
  }
}

export const openMicrophone = () => open('microphone', { audio: AUDIO });

/** Opens the front camera unless `id` names another one. */
export const openCamera = (id?: string) =>
  open('camera', {
    video: { ...VIDEO, ...(id ? { deviceId: { exact: id } } : { facingMode: 'user' }) },
  });

/** Returns the IDs of the cameras. They are known only once the user has allowed one. */
export async function listCameras(): Promise<string[]> {
  const devices = await navigator.mediaDevices.enumerateDevices();
  return devices.filter((d) => d.kind === 'videoinput').map((d) => d.deviceId);
}
