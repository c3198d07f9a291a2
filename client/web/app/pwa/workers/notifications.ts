// The service worker that receives the push messages of one profile, and the clicks on its
// notifications. It has no keys, and a push message has no content (docs/reference/push-api.md).
declare const self: ServiceWorkerGlobalScope;

// See registerWorker() in ../push.ts.
const settings = Object.fromEntries(new URL(self.location.href).searchParams);
const APP = new URL('.', self.location.href).href;
const APP_URL = settings.profile === 'default' ? APP : `${APP}?profile=${settings.profile}`;
const LOCK_WAIT_MS = 1000;

async function findWindows() {
  const profileOf = (url: string) => new URL(url).searchParams.get('profile') || 'default';
  const windows = await self.clients.matchAll({ type: 'window', includeUncontrolled: true });
  return windows.filter(
    ({ url }) => new URL('.', url).href === APP && profileOf(url) === settings.profile,
  );
}

function show(kind: 'message' | 'call' | 'expired', renotify = true) {
  const options = {
    body: settings[kind],
    lang: settings.lang,
    icon: 'icon-192.png',
    tag: kind,
    renotify,
  };
  const display = () => self.registration.showNotification(settings.title, options);
  // See withLock() in ../push.ts.
  const signal = AbortSignal.timeout(LOCK_WAIT_MS);
  return navigator.locks.request(self.registration.scope, { signal }, display).catch(display);
}

let lastId: unknown;

async function onPush(data: PushMessageData | null) {
  let payload: { quipu?: string; badge?: number; call?: boolean } = {};
  try {
    payload = data?.json() ?? {};
  } catch {
    // Browsers require a notification for every push message, even a malformed one.
  }
  const repeated = payload.quipu === lastId;
  lastId = payload.quipu;
  await show(payload.call ? 'call' : 'message', !repeated);
  if (payload.badge) await navigator.setAppBadge?.(payload.badge).catch(() => {});
}

async function open(conversation?: string) {
  const windows = await findWindows();
  if (!windows.length) return void (await self.clients.openWindow(APP_URL));
  for (const window of windows) window.postMessage({ type: 'open', conversation });
  await windows[0].focus();
}

/** Only the app can authenticate, so only the app can register a new subscription. */
async function onSubscriptionChange() {
  const windows = await findWindows();
  for (const window of windows) window.postMessage({ type: 'subscription-changed' });
  if (!windows.length) await show('expired');
}

self.addEventListener('install', () => void self.skipWaiting());
self.addEventListener('push', (event) => event.waitUntil(onPush(event.data)));
self.addEventListener('pushsubscriptionchange', (event) => event.waitUntil(onSubscriptionChange()));
self.addEventListener('notificationclick', (event) => {
  event.notification.close();
  event.waitUntil(open(event.notification.data?.conversation));
});
