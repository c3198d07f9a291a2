// Registers the service worker that caches the app (workers/sw.ts), and reports new versions.
import { create } from 'zustand';
import { useSession } from '../state/session';

const CHECK_INTERVAL_MS = 3_600_000;
const COMPLETE_DELAY_MS = 20_000; // keeps the optional files out of the first load
const ACTIVATION_TIMEOUT_MS = 3000;

export const useUpdateReady = create<boolean>(() => false);

let registration: ServiceWorkerRegistration | undefined;

/** Reloads the page, with the new version if one is waiting. */
export function reload(): void {
  if (!registration?.waiting) return location.reload();
  navigator.serviceWorker.addEventListener('controllerchange', () => location.reload());
  registration.waiting.postMessage('activate');
  setTimeout(() => location.reload(), ACTIVATION_TIMEOUT_MS);
}

export async function startServiceWorker(): Promise<void> {
  // The worker keeps the files of this version for as long as a tab holds this lock.
  const entry = document.querySelector<HTMLScriptElement>('script[type=module]')!.src;
  void navigator.locks.request(entry, { mode: 'shared' }, () => new Promise(() => {}));

  const own = (registration = await navigator.serviceWorker.register('sw.js'));
  const watch = (worker: ServiceWorker | null) => {
    if (!worker || !own.active) return;
    const report = () => worker.state === 'installed' && useUpdateReady.setState(true);
    worker.addEventListener('statechange', report);
    report();
  };
  watch(own.waiting);
  watch(own.installing);
  own.addEventListener('updatefound', () => watch(own.installing));

  void navigator.serviceWorker.ready.then(({ active }) =>
    active!.postMessage(performance.getEntriesByType('resource').map(({ name }) => name)),
  );

  // A reconnection often means that the server was upgraded.
  const check = () => {
    own.update().catch(() => {});
    setTimeout(() => own.active?.postMessage('complete'), COMPLETE_DELAY_MS);
  };
  useSession.subscribe((now, before) => {
    if (now.status?.state === 'online' && before.status?.state !== 'online') check();
  });
  setInterval(check, CHECK_INTERVAL_MS);
  check();
}
