// The worker that runs libquipu. The main thread starts it while it holds the profile's Web Lock.
import wasmUrl from '../../../../build/wasm/quipu.wasm?url';
import type { EngineEvent, Problem } from '../engine/api';
import { createAttachments } from './attachments';
import type { Host, Methods, WasmFunctions } from './host';
import { Instance } from './instance';
import { DatabaseKey } from './key';
import { createSocket, fetchImports } from './network';
import { engineError, PendingCalls, toProblem } from '../engine/protocol';
import type { End, Outcome, Report, Request, StartOptions } from '../engine/protocol';
import { DeviceStorage } from './storage/device';
import { wasiImports } from './wasi';

const SLEEP_POLL_MS = 3000;
const SLEEP_MIN_MS = 10_000;
const ERR_VERSION = -7; // of enum quipu_status
/** The main thread's calls have lower IDs. */
const FIRST_OWN_ID = 2 ** 30;

const instance = new Instance((error) => end({ end: 'failed', problem: crashProblem(error) }));
const ownCalls = new PendingCalls(FIRST_OWN_ID);
const workerCalls = new Map<number, AbortController>();
let methods: Methods = {};
let storage: DeviceStorage | undefined;
let databaseKey: DatabaseKey | undefined;
let socket: ReturnType<typeof createSocket> | undefined;
let state: 'starting' | 'ready' | 'ended' = 'starting';
let stderr = '';

// ---- Output

let reports: Report[] = [];

const afterWrites = (action: () => void) =>
  storage ? storage.backend.afterWrites(action) : action();

/** Reports that arise in one task share a message, so that the page renders once for them. */
function report(item: Report) {
  if (reports.push(item) > 1) return;
  queueMicrotask(() => {
    const batch = reports;
    reports = [];
    afterWrites(() => postMessage(batch));
  });
}

function onBridgeOutput(pointer: number, size: number) {
  const output: Outcome | { event: EngineEvent } = JSON.parse(instance.text(pointer, size));
  if ('event' in output || output.id < FIRST_OWN_ID) report(output);
  // This runs within an import, and the caller may call into the instance.
  else queueMicrotask(() => ownCalls.settle(output));
}

function crashProblem(error: unknown): Problem {
  const problem = toProblem(error);
  return { ...problem, message: stderr.trim() || problem.message };
}

function end(reason: End) {
  if (state === 'ended') return;
  state = 'ended';
  instance.halt();
  socket?.imports.socket_close();
  report(reason);
  // In Chromium, closing a file that was deleted blocks. Terminating the worker also closes it.
  if (reason.end === 'closed') afterWrites(() => storage?.close());
}

/** Ends without waiting for writes that will never complete. */
function abandon(reason: End) {
  end(reason);
  postMessage([reason]);
}

// ---- Calls

function callBridge(id: number, method: string, params: unknown) {
  const json = JSON.stringify(params ?? {}, (_, value) =>
    // A lone surrogate has no encoding in UTF-8.
    typeof value === 'string' ? value.replace(/\p{Surrogate}/gu, '\ufffd') : value,
  );
  instance.enter((exports) =>
    instance.lend(method, (name) =>
      instance.lend(json, (pointer, size) => exports.call(id, name, pointer, size)),
    ),
  );
}

const cancelBridge = (id: number) => instance.enter((exports) => exports.cancel(id));

async function callWorker(id: number, method: string, params: unknown) {
  const controller = new AbortController();
  workerCalls.set(id, controller);
  try {
    report({ id, result: await methods[method](params, controller.signal) });
  } catch (error) {
    report({ id, problem: toProblem(error) });
  }
  workerCalls.delete(id);
}

// ---- Starting

function createImports(baseUrl: string, { backend }: DeviceStorage) {
  const host: Host = {
    wasm: instance,
    baseUrl,
    backend,
    call: (method, params, signal) =>
      ownCalls.add((id) => callBridge(id, method, params), cancelBridge, signal),
  };
  socket = createSocket(host);
  const attachments = createAttachments(host);
  methods = {
    ...attachments.methods,
    setAppLock: ({ current, passphrase }) => databaseKey!.setPassphrase(current, passphrase),
  };
  const own: WasmFunctions = {
    output: onBridgeOutput,
    ...socket.imports,
    ...fetchImports(host),
    ...attachments.imports,
  };
  const log = (text: string) => (stderr = (stderr + text).slice(-400));
  return { host: own, wasi_snapshot_preview1: wasiImports(instance, backend.database, log) };
}

function openDevice(key: Uint8Array) {
  const status = instance.enter((exports) => instance.lend(key, exports.open));
  key.fill(0);
  if (!status) return;
  const message = instance.text(instance.enter((exports) => exports.open_error()));
  throw status === ERR_VERSION
    ? engineError('version', 'version', message)
    : engineError('storage', 'store', message);
}

async function compile(): Promise<WebAssembly.Module> {
  try {
    return await WebAssembly.compileStreaming(fetch(wasmUrl));
  } catch (error) {
    throw engineError('network', 'network', `cannot load the engine: ${(error as Error).message}`);
  }
}

async function start(options: StartOptions) {
  const [module, opened] = await Promise.all([
    compile(),
    DeviceStorage.open(options, {
      onDeleted: () => abandon({ end: 'evicted' }),
      onLost: (missingBytes) => abandon({ end: 'lost', missingBytes }),
      onSpace: () => report({ full: false }),
    }),
  ]);
  if (!opened) return end({ end: 'evicted' });
  storage = opened;
  const { id, ephemeral } = storage.layout;
  if (options.storageId && options.storageId !== id) return end({ end: 'replaced' });
  await instance.load(module, createImports(options.baseUrl, storage));
  databaseKey = new DatabaseKey(instance, storage, report);
  const key = await databaseKey.obtain(options.unlockedKey);
  if (state === 'ended') return;
  openDevice(key);
  state = 'ready';
  report({ ready: true, storageId: id, ephemeral });
  instance.start();
  watchForSleep();
}

const checkConnection = () => instance.enter((exports) => exports.check_connection());

/** No event reports that the system has slept, but the wall clock jumps between two timer calls. */
function watchForSleep() {
  let last = Date.now();
  setInterval(() => {
    const slept = Date.now() - last > SLEEP_MIN_MS;
    last = Date.now();
    if (slept && state === 'ready') checkConnection();
  }, SLEEP_POLL_MS);
}

function handle(request: Request) {
  switch (request.type) {
    case 'call':
      if (Object.hasOwn(methods, request.method))
        return void callWorker(request.id, request.method, request.params);
      return callBridge(request.id, request.method, request.params);
    case 'cancel':
      workerCalls.get(request.id)?.abort();
      return cancelBridge(request.id);
    case 'check-connection':
      return checkConnection();
    case 'offline':
      return socket?.drop();
    case 'close':
      instance.enter((exports) => exports.close());
      return end({ end: 'closed' });
  }
}

onmessage = ({ data: request }: MessageEvent<Request>) => {
  if (request.type === 'start')
    start(request).catch((e) => end({ end: 'failed', problem: crashProblem(e) }));
  else if (state === 'ready') handle(request);
  else if (request.type === 'unlock') databaseKey?.onPassphrase?.(request.passphrase);
  else if (request.type === 'close') end({ end: 'closed' });
};
