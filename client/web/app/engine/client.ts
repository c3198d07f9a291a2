// The main thread's handle on the engine, which runs in worker.ts.
//
// A Web Lock selects the one tab that runs the worker of a profile. Other tabs queue for that lock,
// or steal it. The worker may be terminated at any time: to the database, that is a crash.
import { create } from 'zustand';
import { EngineError, type Engine, type EngineEvent, type Problem, type Status } from './api';
import { accountMarker } from './marker';
import { canceled, DISK_FULL, PendingCalls, storagePrefix, toProblem } from './protocol';
import type { EndPhase, Report, Request, StartOptions } from './protocol';
import { deleteStorage } from './storage';

const CLOSE_TIMEOUT_MS = 2000;
/** After a reload, the previous page may hold the lock for a moment. */
const OTHER_TAB_DELAY_MS = 400;

const requestedProfile = new URLSearchParams(location.search).get('profile') || 'default';
const isProfileValid = /^[\w-]{1,32}$/.test(requestedProfile);

/** The name of this tab's storage. "?profile=NAME" keeps several accounts in one browser. */
export const profile = isProfileValid ? requestedProfile : '.invalid';

export interface Runtime {
  /**
   * "other-tab": another tab owns the engine; this one starts when that one closes.
   * "locked": the engine waits for unlock(). "locking": the page is about to reload.
   * "unsupported": the browser or the context lacks a required feature.
   * "evicted": the browser deleted the storage of an account that was set up here.
   * "failed": the database cannot be opened, or the engine crashed.
   */
  phase: 'starting' | 'ready' | 'other-tab' | 'locked' | 'locking' | EndPhase;
  problem: Problem | null;
  /** This is known to be a private window, whose data the browser deletes when it closes. */
  ephemeral: boolean;
  /** The worker refuses all writes until the storage has space. */
  full: boolean;
  /** The app lock is on, and this page has been unlocked. */
  hasLock: boolean;
}
export const useRuntime = create<Runtime>(() => ({
  phase: 'starting',
  problem: null,
  ephemeral: false,
  full: false,
  hasLock: false,
}));

const setPhase = (phase: Runtime['phase'], problem: Problem | null = null) =>
  useRuntime.setState({ phase, problem });

const INTERRUPTED: Problem = {
  code: 'busy',
  name: 'interrupted',
  message: 'the engine stopped in this tab before the call completed',
};

const marker = accountMarker(profile);
const pending = new PendingCalls(1);
const listeners = new Map<string, Set<(event: never) => void>>();
/** Calls that wait for the engine. */
const waiting = new Map<number, Request>();
/** `ready` is true while the worker accepts calls. */
let current: { worker: Worker; ready: boolean; onEnd?: () => void } | null = null;
/** Aborting it withdraws the request for the lock, or releases the lock. */
let claim: AbortController | null = null;
/** The rejection of all calls after the engine has ended in this tab. */
let fatal: Problem | null = null;

/** Whether the page is about to reload because it is locked, or its data was deleted. */
export const isLoggedOut = () => fatal?.code === 'canceled';
let signedIn = false;
let storageId = '';
let unlockedKey: StartOptions['unlockedKey'] = null;

// Logging out cancels every call, including those of background tasks that expect no failure.
addEventListener('unhandledrejection', (event) => {
  if (isLoggedOut() && event.reason instanceof EngineError) event.preventDefault();
});

// ---- Calls and events

function post(request: Request) {
  if (current?.ready) current.worker.postMessage(request);
  else if (request.type === 'call') waiting.set(request.id, request);
}

function cancel(id: number) {
  if (waiting.delete(id)) pending.settle({ id, problem: canceled().problem });
  else post({ type: 'cancel', id });
}

function call(method: string, params: unknown, signal?: AbortSignal) {
  if (fatal) return Promise.reject(new EngineError(fatal));
  return pending.add((id) => post({ type: 'call', id, method, params }), cancel, signal);
}

/** Calls that are made before the phase is "ready" wait for it. */
export const engine = new Proxy({} as Engine, {
  get: (_, method) =>
    typeof method === 'string' && method !== 'then' ? call.bind(null, method) : undefined,
});

/** Subscribes to one type of event, and returns a function that unsubscribes. */
export function onEvent<T extends EngineEvent['type']>(
  type: T,
  listener: (event: Extract<EngineEvent, { type: T }>) => void,
): () => void {
  const set = listeners.get(type) ?? new Set();
  listeners.set(type, set.add(listener));
  return () => void set.delete(listener);
}

function dispatch(event: EngineEvent) {
  for (const listener of [...(listeners.get(event.type) ?? [])]) {
    try {
      listener(event as never);
    } catch (error) {
      reportError(error);
    }
  }
}

function noteAccount({ account }: Status) {
  if (!account || signedIn) return;
  signedIn = true;
  marker.set();
  // Asks the browser not to evict the storage. It may refuse.
  navigator.storage?.persist?.().catch(() => {});
}

// ---- The worker

function onReport(report: Report) {
  if ('event' in report) {
    dispatch(report.event);
  } else if ('id' in report) {
    pending.settle(report);
  } else if ('full' in report) {
    useRuntime.setState(report);
  } else if ('locked' in report) {
    // A page that another tab has turned the lock on for still has messages in its memory.
    if (storageId) void lock();
    else if (!current?.onEnd) setPhase('locked', report.problem);
  } else if ('unlockedKey' in report) {
    unlockedKey = report.unlockedKey;
    useRuntime.setState({ hasLock: !!unlockedKey });
  } else if ('ready' in report) {
    if (current?.onEnd) return;
    current!.ready = true;
    storageId = report.storageId;
    for (const request of waiting.values()) post(request);
    waiting.clear();
    engine.getStatus().then(noteAccount, () => {});
    useRuntime.setState({ phase: 'ready', problem: null, ephemeral: report.ephemeral });
  } else if (current?.onEnd || report.end === 'closed') {
    terminateWorker();
  } else if (report.end === 'lost') {
    terminateWorker(report.missingBytes ? DISK_FULL : INTERRUPTED);
    startWorker(report.missingBytes, signedIn);
  } else if (report.end === 'replaced') {
    // Another tab has logged out. This page's memory and waiting calls belong to that account.
    fatal = canceled().problem;
    terminateWorker();
    history.replaceState(null, '');
    location.reload();
  } else {
    fail(report.end, report.problem ?? null);
  }
}

function startWorker(missingBytes = 0, hadAccount = false) {
  useRuntime.setState({ phase: 'starting', problem: null, full: missingBytes > 0 });
  const worker = new Worker(new URL('../worker/worker.ts', import.meta.url), { type: 'module' });
  current = { worker, ready: false };
  signedIn = false;
  worker.onmessage = ({ data }: MessageEvent<Report[]>) => {
    for (const report of data) if (current?.worker === worker) onReport(report);
  };
  worker.onerror = ({ message = 'cannot load the engine' }) => {
    if (current?.worker === worker) onReport({ end: 'failed', problem: toProblem(message) });
  };
  const baseUrl = new URL('.', location.href).href;
  const request: Request = {
    type: 'start',
    profile,
    baseUrl,
    hadAccount: hadAccount || marker.isSet(),
    storageId,
    missingBytes,
    unlockedKey,
  };
  worker.postMessage(request);
}

function terminateWorker(problem = INTERRUPTED) {
  const ended = current;
  current = null;
  ended?.worker.terminate();
  pending.failAll(fatal ?? problem, (id) => !fatal && waiting.has(id));
  ended?.onEnd?.();
}

/** Lets the worker complete the local calls that it has received, and then terminates it. */
function closeWorker(): Promise<void> {
  return new Promise((resolve) => {
    const closing = current;
    if (!closing) return resolve();
    const previous = closing.onEnd;
    closing.ready = false;
    closing.onEnd = () => (previous?.(), resolve());
    closing.worker.postMessage({ type: 'close' } satisfies Request);
    setTimeout(() => current === closing && terminateWorker(), CLOSE_TIMEOUT_MS);
  });
}

/** Keeps the lock, so that a wipe() on this screen cannot delete what another tab has set up. */
function fail(phase: EndPhase, problem: Problem | null) {
  fatal = problem ?? { code: 'storage', name: phase, message: `the storage is ${phase}` };
  setPhase(phase, problem);
  terminateWorker();
}

// ---- The lock

/** Requests the lock, and calls `onGranted` when this tab holds it. */
function claimLock(steal: boolean, onGranted: () => void) {
  claim?.abort();
  const { signal } = (claim = new AbortController());
  let granted = false;
  const hold = async () => {
    if (signal.aborted) return;
    granted = true;
    onGranted();
    await new Promise((resolve) => signal.addEventListener('abort', resolve));
  };
  const name = `${storagePrefix(profile)}engine`;
  async function acquire() {
    // Only a lock that is taken proves that another tab exists. A busy browser is also slow to
    // grant a free one.
    const options = steal ? { steal } : { ifAvailable: true };
    await navigator.locks.request(name, options, (lock) => lock && hold());
    if (signal.aborted) return;
    setTimeout(() => granted || signal.aborted || setPhase('other-tab'), OTHER_TAB_DELAY_MS);
    await navigator.locks.request(name, { signal }, hold);
  }
  acquire().catch(async (error) => {
    if (signal.aborted) return;
    if (!granted || error.name !== 'AbortError') return fail('unsupported', null);
    fatal = null;
    setPhase('other-tab');
    await Promise.resolve(); // React unmounts the app meanwhile, which saves the drafts.
    await closeWorker();
    if (!signal.aborted) start(false);
  });
}

function start(steal: boolean) {
  if (fatal) return;
  claimLock(steal, () => startWorker());
}

/** Asks the owning tab to close the engine, and starts it in this tab. */
export function takeOver(): void {
  if (useRuntime.getState().phase === 'other-tab') void closeWorker().then(() => start(true));
}

/** In the phase "locked". A wrong passphrase replaces the problem. */
export function unlock(passphrase: string): void {
  current?.worker.postMessage({ type: 'unlock', passphrase } satisfies Request);
}

/** Closes the engine, and reloads the page, which discards the key and all decrypted data. */
export async function lock(): Promise<void> {
  if (isLoggedOut()) return;
  fatal = canceled().problem;
  setPhase('locking');
  await closeWorker();
  // Closing a menu or a dialog goes back in the history, which can cancel a reload.
  addEventListener('popstate', () => location.reload());
  location.reload();
}

/** Closes the engine, deletes all data of this profile and reloads the page with `fragment`. */
export async function wipe(fragment = ''): Promise<void> {
  fatal = canceled().problem;
  const holdsLock = useRuntime.getState().phase !== 'other-tab';
  setPhase('starting');
  await closeWorker();
  try {
    if (!holdsLock) await new Promise<void>((resolve) => claimLock(true, resolve));
    await deleteStorage(profile);
    marker.clear();
    history.replaceState(null, '', location.pathname + location.search + fragment);
    location.reload();
  } catch (error) {
    fail('failed', toProblem(error));
  }
}

// ---- The life cycle of the page

let suspended = false;

/** A frozen page could not hand the engine over to another tab, so it gives it up in advance. */
function suspend() {
  if (fatal || suspended) return;
  suspended = true;
  setPhase('starting');
  terminateWorker();
  claim?.abort();
}

const checkConnection = () => post({ type: 'check-connection' });

/** The event also reports each new estimate of the bandwidth, which needs no check. */
function watchNetworkType() {
  type Connection = EventTarget & { type?: string; effectiveType?: string };
  const { connection } = navigator as { connection?: Connection };
  const describe = () => `${connection?.type} ${connection?.effectiveType}`;
  let last = describe();
  connection?.addEventListener('change', () => {
    if (describe() !== last) checkConnection();
    last = describe();
  });
}

function resume() {
  if (!suspended) return checkConnection();
  suspended = false;
  start(false);
}

function isSupported() {
  try {
    return !!(navigator.locks && WebAssembly && localStorage && indexedDB);
  } catch {
    return false; // The context is not secure, or the user has blocked site data.
  }
}

onEvent('state', ({ status }) => noteAccount(status));
// A registration in progress exists only in memory, and must survive a visit to the SMS app.
document.addEventListener('freeze', () => (signedIn || !current) && suspend());
document.addEventListener('resume', resume);
addEventListener('pagehide', ({ persisted }) => persisted && suspend());
addEventListener('pageshow', resume);
addEventListener('online', checkConnection);
addEventListener('focus', checkConnection);
addEventListener('offline', () => post({ type: 'offline' }));
document.addEventListener('visibilitychange', () => document.hidden || checkConnection());
watchNetworkType();

if (!isSupported()) fail('unsupported', null);
else if (isProfileValid) start(false);
else
  fail('failed', {
    code: 'invalid',
    name: 'profile-name',
    message: 'a profile name must have 1 to 32 letters, digits, hyphens or underscores',
  });
