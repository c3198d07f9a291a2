// The file imports of client/web/wasm/host/files.c, on the profile's backend.
import type { Host, WasmFunctions } from './host';
import { noise, type Backend, type SyncFile } from './storage/backend';

const Result = { ok: 0, again: -1, notFound: -2, full: -3, short: -4, failed: -5 };
const ESTIMATE_AGE_MS = 1000;
const RESERVE = 'reserve';
const RESERVE_BYTES = 8 << 20;
const RESERVE_LINGER_MS = 10_000; // a series of small files shares one reserve

interface OpenFile {
  /** An error, or `again` until the handle is set. */
  result: number;
  write: boolean;
  /** A write to some file has failed since this one was opened. */
  full?: boolean;
  handle?: SyncFile;
}

function toResult(error: unknown): number {
  const { name } = error as Error;
  if (name === 'NotFoundError') return Result.notFound;
  return name === 'QuotaExceededError' ? Result.full : Result.failed;
}

const pathOf = (name: bigint) => `attachments/${name.toString(16).padStart(16, '0')}`;

/** The browser reports its estimate asynchronously, so the runtime gets the previous one. */
function createEstimate() {
  const estimate = { quota: Number.MAX_SAFE_INTEGER, usage: 0 };
  let readAt = -Infinity;
  const refresh = async () => {
    readAt = performance.now();
    const { quota, usage = 0 } =
      (await navigator.storage?.estimate?.().catch(() => estimate)) ?? {};
    // Chromium hides the free space, and reports the usage plus a whole number of GiB instead.
    if (quota && (quota - usage) % 2 ** 30) Object.assign(estimate, { quota, usage });
    else Object.assign(estimate, { quota: Number.MAX_SAFE_INTEGER, usage: 0 });
  };
  const get = () => (performance.now() - readAt > ESTIMATE_AGE_MS && refresh(), estimate);
  return { get, refresh };
}

/** Browsers report a full disk with various errors, or with a wrong count. */
function write(handle: SyncFile, data: Uint8Array, at: number) {
  try {
    if (handle.write(data, { at }) === data.length) return;
  } catch {}
  throw new DOMException('the storage is full', 'QuotaExceededError');
}

/**
 * A file that exists while attachments are being written. Whether they fit or not, deleting it then
 * leaves space for the database, without relying on the estimate.
 */
function createReserve(backend: Backend) {
  let held = false;
  return {
    async hold() {
      if (held) return;
      const block = noise(65536);
      const handle = await backend.open(RESERVE, true);
      try {
        for (let at = 0; at < RESERVE_BYTES; at += block.length) write(handle, block, at);
        await backend.written();
        held = handle.getSize() > 0; // throws if a write has failed meanwhile
      } finally {
        if (!held) handle.truncate(0);
        handle.close();
      }
    },
    async release() {
      held = false;
      await backend.remove(RESERVE).catch(() => {});
    },
  };
}

export function fileImports({ wasm, backend }: Host): WasmFunctions {
  const files = new Map<number, OpenFile>();
  const removals = new Map<bigint, number>();
  const estimate = createEstimate();
  const reserve = createReserve(backend);
  let lastId = 0;
  // A file can have one handle at a time, so opening, closing and deleting keep their order.
  let queue: Promise<unknown> = estimate.refresh().then(reserve.release);
  let linger: ReturnType<typeof setTimeout> | undefined;
  const releaseReserve = () => void (queue = queue.then(reserve.release));

  /** The space of the reserve is for the database, so the other writers stop too. */
  function onError(error: unknown): number {
    const result = toResult(error);
    if (result === Result.full) {
      for (const file of files.values()) file.full = true;
      releaseReserve();
    }
    return result;
  }

  function enqueue(task: () => Promise<void>, report: (result: number) => void) {
    queue = queue
      .then(task)
      .then(() => Result.ok, onError)
      .then((result) => (report(result), wasm.wake()));
  }

  function withHandle(id: number, action: (handle: SyncFile) => number | void): number {
    const { handle, result } = files.get(id)!;
    try {
      return handle ? (action(handle) ?? Result.ok) : result;
    } catch (error) {
      return onError(error);
    }
  }

  return {
    file_open(name: bigint, forWriting: number) {
      const id = ++lastId;
      const file: OpenFile = { result: Result.again, write: !!forWriting };
      files.set(id, file);
      if (file.write) clearTimeout(linger);
      enqueue(
        async () => {
          if (file.write) await reserve.hold();
          file.handle = await backend.open(pathOf(name), file.write);
          if (!files.has(id)) file.handle.close();
        },
        (result) => (file.result = result),
      );
      return id;
    },
    file_size: (id) => withHandle(id, (handle) => handle.getSize()),
    file_read: (id, at, pointer, size) =>
      withHandle(id, (handle) =>
        handle.read(wasm.bytes(pointer, size), { at }) === size ? Result.ok : Result.short,
      ),
    file_write: (id, at, pointer, size) =>
      files.get(id)!.full
        ? Result.full
        : withHandle(id, (handle) => write(handle, wasm.bytes(pointer, size), at)),
    file_clear: (id) => withHandle(id, (handle) => handle.truncate(0)),
    file_sync: (id) =>
      withHandle(id, (handle) => {
        if (!handle.flush()) return Result.ok;
        backend.afterWrites(wasm.wake);
        return Result.again;
      }),
    file_close(id) {
      withHandle(id, (handle) => handle.close());
      const writers = [...files.keys()].filter((other) => files.get(other)!.write);
      files.delete(id);
      if (writers.length === 1 && writers[0] === id)
        linger = setTimeout(releaseReserve, RESERVE_LINGER_MS);
    },
    file_remove(name: bigint) {
      const result = removals.get(name) ?? Result.again;
      if (result !== Result.again) removals.delete(name);
      else if (!removals.has(name)) {
        removals.set(name, Result.again);
        enqueue(
          () => backend.remove(pathOf(name)).then(estimate.refresh),
          (result) => removals.set(name, result),
        );
      }
      return result;
    },
    storage_quota: () => estimate.get().quota,
    storage_usage: () => estimate.get().usage,
  };
}
