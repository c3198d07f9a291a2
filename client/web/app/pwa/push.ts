// Keeps the Web Push subscription of this profile registered with the server.
//
// A service worker registration has at most one subscription, and a push message does not name its
// account. Each profile therefore registers workers/notifications.ts under a scope of its own.
import i18next from 'i18next';
import { create } from 'zustand';
import { EngineError } from '../engine/api';
import { onEvent, profile } from '../engine/client';
import { t } from '../i18n';
import { usePreferences } from '../preferences';
import { getMe, useSession } from '../state/session';
import { notificationsEnabled, useNotificationPermission } from './permission';
import { request } from './rest';

const SCOPE = new URL(`notifications/${profile}/`, location.href).href;
const LOCK_WAIT_MS = 1000;

/** "no-server": the server has no VAPID key. "failed": retried after the next reconnection. */
export const usePushState = create<'off' | 'on' | 'no-server' | 'failed'>(() => 'off');

/** Returns the registration that shows this profile's notifications, if they are enabled. */
async function findNotificationWorker(): Promise<ServiceWorkerRegistration | undefined> {
  const registration = await navigator.serviceWorker?.getRegistration(SCOPE);
  return registration?.scope === SCOPE ? registration : undefined;
}

/**
 * Chromium forgets a notification if the notifications are listed while it is being shown, and it
 * can then be neither closed nor clicked. So all tabs and the worker share a lock. A suspended tab
 * may never release it.
 */
function withLock<T>(action: () => Promise<T>): Promise<T> {
  const signal = AbortSignal.timeout(LOCK_WAIT_MS);
  return navigator.locks
    .request(SCOPE, { signal }, action)
    .catch((error) => (signal.aborted ? action() : Promise.reject(error)));
}

export const showNotification = (title: string, options: NotificationOptions) =>
  withLock(async () => (await findNotificationWorker())?.showNotification(title, options));
export const listNotifications = () =>
  withLock(async () => (await (await findNotificationWorker())?.getNotifications()) ?? []);

/**
 * The worker runs without the app, so its URL carries the translated texts. They must not contain a
 * slash, which the gateway rejects in escaped form.
 */
async function registerWorker() {
  const query = new URLSearchParams({
    profile,
    title: profile === 'default' ? 'Quipu' : `Quipu (${profile})`,
    lang: document.documentElement.lang,
    message: t('notifications.push'),
    call: t('notifications.call'),
    expired: t('notifications.expired'),
  });
  const registration = await navigator.serviceWorker.register(`./notifications.js?${query}`, {
    scope: SCOPE,
  });
  const worker = registration.installing ?? registration.waiting;
  while (worker && !registration.active && worker.state !== 'redundant')
    await new Promise((resolve) => worker.addEventListener('statechange', resolve, { once: true }));
  return registration;
}

export async function removeNotificationWorker(): Promise<void> {
  const registration = await findNotificationWorker();
  if (!registration) return;
  for (const notification of await listNotifications()) notification.close();
  // This also ends the subscription (Push API, section 3.4.3).
  await registration.unregister();
  await navigator.clearAppBadge?.();
}

async function subscribe(pushManager: PushManager) {
  const { key } = await request<{ key: string }>('GET', 'v1/push/key');
  const options = { userVisibleOnly: true, applicationServerKey: key };
  // This returns the existing subscription, or fails if that was made with another key.
  const subscription = await pushManager.subscribe(options).catch(async (error) => {
    if (error.name !== 'InvalidStateError') throw error;
    await (await pushManager.getSubscription())?.unsubscribe();
    return pushManager.subscribe(options);
  });
  const { endpoint, keys } = subscription.toJSON();
  await request('PUT', 'v1/push', { kind: 'web', endpoint, keys });
}

function reportFailure(error: unknown) {
  const unconfigured = error instanceof EngineError && error.problem.name === 'no-push-provider';
  usePushState.setState(unconfigured ? 'no-server' : 'failed');
  if (!unconfigured) console.warn('cannot subscribe to Web Push', error);
}

async function synchronize() {
  const state = useSession.getState().status?.state;
  if (!getMe()) return;
  if (!notificationsEnabled()) {
    const registered = await findNotificationWorker();
    usePushState.setState('off');
    await removeNotificationWorker();
    // If this fails, the server drops the endpoint when the push service reports it as gone.
    if (registered) await request('DELETE', 'v1/push').catch(() => {});
    return;
  }
  const { pushManager } = await registerWorker();
  if (!pushManager) return usePushState.setState('failed');
  if (state !== 'online' || usePushState.getState() === 'on') return;
  // A browser that cannot reach its push service can take minutes to fail.
  subscribe(pushManager).then(
    () => usePushState.setState(notificationsEnabled() ? 'on' : 'off'),
    reportFailure,
  );
}

export function startPush(): void {
  let queue = Promise.resolve();
  const schedule = () => {
    queue = queue.then(synchronize).catch(reportFailure);
  };
  const registerAgain = () => {
    usePushState.setState('off');
    schedule();
  };
  useSession.subscribe(({ status }, { status: before }) => {
    if (status?.device !== before?.device) registerAgain();
    else if (status?.state === 'online' && before?.state !== 'online') schedule();
  });
  usePreferences.subscribe(
    (now, before) => now.notifications !== before.notifications && registerAgain(),
  );
  useNotificationPermission.subscribe(registerAgain);
  onEvent('security', ({ problem }) => problem.name === 'server-restored' && registerAgain());
  i18next.on('languageChanged', schedule);
  navigator.serviceWorker.addEventListener('message', ({ data }) => {
    if (data?.type === 'subscription-changed') registerAgain();
  });
  schedule();
}
