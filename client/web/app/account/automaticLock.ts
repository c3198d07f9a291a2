// Decides when the app locks by itself. engine/client.ts does the locking.
import { isInCall, useCall } from '../calls/state';
import { lock, useRuntime } from '../engine/client';
import { isAudioPlaying } from '../media/AudioPlayer';
import { hasUnsavedWork } from '../media/parts';
import { usePreferences } from '../preferences';
import { listNotifications } from '../pwa/push';
import { useVoiceNotes } from '../state/voiceNotes';

const CHECK_MS = 5000;
const INPUT_EVENTS = ['pointerdown', 'pointermove', 'keydown', 'input', 'wheel'];

/** By the wall clock, because the monotonic one stops while the system sleeps. */
let lastActive = Date.now();

/** Another account can cause ringing, and a call that could not start stays on the screen. */
const isCalling = () =>
  isInCall(useCall.getState()) &&
  !['ringing', 'preparing'].includes(useCall.getState().call?.state ?? '');

const isBusy = () =>
  isCalling() ||
  isAudioPlaying() ||
  hasUnsavedWork() ||
  Object.values(useVoiceNotes.getState()).some((note) => note?.live) ||
  [...document.querySelectorAll<HTMLMediaElement>('audio, video')].some(
    (media) => !media.paused && !media.loop,
  );

function check(active: boolean) {
  const now = Date.now();
  const overdue = Math.abs(now - lastActive) >= usePreferences.getState().lockAfterS * 1000;
  // Input does not help once the time is over: timers do not run in a frozen page.
  if (overdue && useRuntime.getState().hasLock && !isCalling()) void lock();
  else if (active) lastActive = now;
}

/** Those of push messages have no content, and stay. */
async function closeNotifications() {
  for (const notification of await listNotifications()) if (notification.data) notification.close();
}

export function startAutomaticLock(): void {
  for (const type of INPUT_EVENTS)
    addEventListener(type, () => check(true), { capture: true, passive: true });
  for (const type of ['visibilitychange', 'resume', 'pageshow'])
    addEventListener(type, () => check(false), { capture: true });
  setInterval(() => check(useRuntime.getState().hasLock && isBusy()), CHECK_MS);

  const onPhase = () => {
    const { phase, hasLock } = useRuntime.getState();
    // The other tab could not remove the key and the messages from this one's memory.
    if (phase === 'other-tab' && hasLock) void lock();
    if (phase === 'locked') closeNotifications().catch(() => {});
  };
  useRuntime.subscribe((now, before) => {
    if (!before.hasLock) lastActive = Date.now();
    if (now.phase !== before.phase) onPhase();
  });
  onPhase();
}
