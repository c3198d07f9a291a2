// The service worker that lets the app open offline. It serves only the files of the build, from
// one cache per version, and leaves all other requests, such as those to the API, to the browser.
// It also receives what other apps share with this one.
//
// A new version is downloaded completely and then waits until the user accepts it, or until all
// tabs are closed. A page therefore never combines the files of two versions.
declare const self: ServiceWorkerGlobalScope;
/** Supplied by plugins/service-workers.ts. The paths are relative to the scope. */
declare const BUILD: { version: string; entry: string; essential: string[]; files: string[] };

const SCOPE = self.registration.scope;
const PREFIX = `quipu-app ${SCOPE} `;
const CACHE = PREFIX + BUILD.version;
const FILES = BUILD.files;
const SHARE_LIFETIME_MS = 30_000;
const SHARED_TEXT_MAX = 32_768;

/** The name of a file under assets/ has the hash of its content, so any version's copy will do. */
const isHashed = (path: string) => path.startsWith('assets/');
const findCached = (path: string) =>
  caches.match(SCOPE + path, { ignoreVary: true, ...(!isHashed(path) && { cacheName: CACHE }) });

async function store(path: string) {
  const cache = await caches.open(CACHE);
  if (await cache.match(SCOPE + path, { ignoreVary: true })) return;
  const response =
    (await findCached(path)) ??
    (await fetch(SCOPE + path, { cache: isHashed(path) ? 'default' : 'no-cache' }));
  if (!response.ok) throw new Error(`cannot cache ${path}: HTTP status ${response.status}`);
  // During a rolling upgrade, the page can come from a server with another version.
  if (path === '' && !(await response.clone().text()).includes(BUILD.entry))
    throw new Error('cannot cache the page: it belongs to another version');
  await cache.put(SCOPE + path, response);
}

const storeAll = (paths: string[]) => Promise.all(paths.map(store));

/** Deletes the versions that no tab uses. Each tab holds a lock named after its entry script. */
async function deleteUnusedVersions() {
  const { held = [] } = await navigator.locks.query();
  const entries = held.map((lock) => lock.name!).filter((name) => name.startsWith(SCOPE));
  for (const cacheName of await caches.keys()) {
    if (self.registration.installing || self.registration.waiting) return;
    if (!cacheName.startsWith(PREFIX) || cacheName === CACHE) continue;
    const found = entries.map((entry) => caches.match(entry, { cacheName, ignoreVary: true }));
    if (!(await Promise.all(found)).some(Boolean)) await caches.delete(cacheName);
  }
}

async function respond(event: FetchEvent, path: string): Promise<Response> {
  const cached = await findCached(path).catch(() => undefined);
  if (cached) return cached;
  const response = await fetch(event.request);
  if (response.status === 200 && isHashed(path)) {
    const copy = response.clone();
    event.waitUntil(caches.open(CACHE).then((cache) => cache.put(SCOPE + path, copy)));
  }
  return response;
}

/** Makes the app that is installed from a profile's page open that profile. */
async function manifestFor(profile: string, response: Promise<Response>): Promise<Response> {
  const manifest = await (await response).json();
  const name = `${manifest.name} (${profile})`;
  const query = `?${new URLSearchParams({ profile })}`;
  manifest.start_url += query;
  manifest.share_target.action += query;
  return new Response(JSON.stringify({ ...manifest, name, short_name: name }), {
    headers: { 'content-type': 'application/manifest+json' },
  });
}

/** The latest share. It is not encrypted, so it stays in memory until the page takes it. */
let share: { text: string; files: File[] } | null = null;

async function receiveShare(event: FetchEvent, query: string): Promise<Response> {
  const form = await event.request.formData().catch(() => new FormData());
  const [title, text, url] = ['title', 'text', 'url'].map((name) => `${form.get(name) ?? ''}`);
  const files = form.getAll('files').filter((file): file is File => !!(file as File).name);
  // Apps often repeat the title and the link in the text. For files, the title is a file name.
  const isNew = (part: string) => !text.includes(part);
  const parts = [!files.length && isNew(title) && title, text, isNew(url) && url];
  const received = (share = {
    text: parts.filter(Boolean).join('\n').slice(0, SHARED_TEXT_MAX),
    files,
  });
  // The browser may stop a worker that has nothing to wait for.
  const expiry = new Promise((resolve) => setTimeout(resolve, SHARE_LIFETIME_MS));
  event.waitUntil(expiry.then(() => share === received && (share = null)));
  return Response.redirect(`${SCOPE}${query}#share`, 303);
}

self.addEventListener('install', (event) => {
  event.waitUntil(storeAll(self.registration.active ? FILES : BUILD.essential));
});

self.addEventListener('activate', (event) => event.waitUntil(self.clients.claim()));

// "activate" accepts this version. A list has the URLs that a page loaded before this worker could
// see its requests. "complete" downloads the remaining files. "take-share" is from
// composer/sharing.ts.
self.addEventListener('message', (event) => {
  if (event.data === 'activate') event.waitUntil(self.skipWaiting());
  if (event.data === 'take-share') {
    event.ports[0].postMessage(share);
    share = null;
  }
  if (Array.isArray(event.data))
    event.waitUntil(storeAll(FILES.filter((path) => event.data.includes(SCOPE + path))));
  if (event.data === 'complete')
    event.waitUntil(deleteUnusedVersions().then(() => storeAll(FILES)));
});

self.addEventListener('fetch', (event) => {
  const { origin, pathname, search, searchParams } = new URL(event.request.url);
  if (event.request.method === 'POST' && origin + pathname === `${SCOPE}share`)
    return event.respondWith(receiveShare(event, search));
  if (event.request.method !== 'GET' || !(origin + pathname).startsWith(SCOPE)) return;
  const path = (origin + pathname).slice(SCOPE.length).replace(/^index\.html$/, '');
  if (!isHashed(path) && !FILES.includes(path)) return;
  const profile = path === 'manifest.webmanifest' && searchParams.get('profile');
  event.respondWith(profile ? manifestFor(profile, respond(event, path)) : respond(event, path));
});
