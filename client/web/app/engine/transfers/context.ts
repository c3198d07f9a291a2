// What uploads and downloads share: the cipher's buffers, access tokens, progress and waiting.
import { EngineError } from '../api';
import type { Host } from '../extension';
import { canceled, engineError } from '../protocol';
import type { SyncFile } from '../wasi';

/** A request that makes no progress for this long is abandoned and repeated. */
export const IDLE_MS = 30_000;
const PROGRESS_INTERVAL_MS = 100;

/** Converts an exception of the file system or of an AbortSignal. */
export function toEngineError(error: unknown): EngineError {
  if (error instanceof EngineError) return error;
  return (error as Error).name === 'AbortError'
    ? canceled()
    : engineError('storage', 'file', String(error));
}

/** Returns a function that runs at most `limit` tasks at once, in order. */
export function semaphore(limit: number) {
  const waiting: (() => void)[] = [];
  return async <T>(task: () => Promise<T>): Promise<T> => {
    if (limit) limit--;
    else await new Promise<void>((resolve) => waiting.push(resolve));
    try {
      return await task();
    } finally {
      if (waiting.length) waiting.shift()!();
      else limit++;
    }
  };
}

export class Context {
  /** Guards the buffers and the cipher state (client/web/bridge/transfers.h). */
  readonly withCipher = semaphore(1);
  private buffers?: { input: number; output: number; capacity: number };
  private readonly sleepers = new Set<() => void>();

  constructor(readonly host: Host) {}

  /**
   * Passes `data` through a cipher method of the bridge. An empty Blob results in no call, so see
   * also transformPart(). Other work runs while each part is being read.
   */
  async transform(
    method: string,
    data: Blob,
    signal: AbortSignal,
    write: (output: Uint8Array<ArrayBuffer>) => void,
  ) {
    const { capacity } = await this.locateBuffers();
    for (let offset = 0; offset < data.size; offset += capacity) {
      const part = await data.slice(offset, offset + capacity).arrayBuffer();
      signal.throwIfAborted();
      write(await this.transformPart(method, new Uint8Array(part)));
    }
  }

  async transformPart(method: string, part: Uint8Array) {
    const { input, output } = await this.locateBuffers();
    this.host.wasm.bytes(input, part.length).set(part);
    const size = await this.host.call<number>(method, { size: part.length });
    return this.host.wasm.bytes(output, size).slice();
  }

  private async locateBuffers() {
    return (this.buffers ??=
      await this.host.call<NonNullable<typeof this.buffers>>('transferBuffers'));
  }

  /** Runs a request with the access token, and has the token renewed if the server rejects it. */
  async authorized<T extends { status: number }>(
    request: (authorization: string) => Promise<T>,
  ): Promise<T> {
    const token = await this.host.call<string>('transferToken', {});
    const response = await request(`Bearer ${token}`);
    if (response.status === 401) await this.host.call('transferToken', { rejected: token });
    return response;
  }

  url = (path: string) => this.host.baseUrl + path.slice(1);

  /** Returns a function that emits progress events at a limited rate. */
  progress(key: string, total: number) {
    let last = -Infinity;
    return (done: number) => {
      if (done < total && performance.now() - last < PROGRESS_INTERVAL_MS) return;
      last = performance.now();
      this.host.emit({ type: 'progress', key, fraction: total ? Math.min(done / total, 1) : 1 });
    };
  }

  /** Waits before a retry. The wait ends early when the connection returns. */
  async backOff(ms: number, signal: AbortSignal) {
    if (ms && !signal.aborted)
      await new Promise<void>((resolve) => {
        const wake = () => {
          clearTimeout(timer);
          signal.removeEventListener('abort', wake);
          this.sleepers.delete(wake);
          resolve();
        };
        const timer = setTimeout(wake, ms);
        signal.addEventListener('abort', wake);
        this.sleepers.add(wake);
      });
    signal.throwIfAborted();
  }

  onOnline() {
    this.sleepers.forEach((wake) => wake());
  }
}

export const openSync = (file: FileSystemFileHandle) =>
  (file as unknown as { createSyncAccessHandle(): Promise<SyncFile> }).createSyncAccessHandle();

/** Appends to a file. A short write means that the storage is full. */
export function append(file: SyncFile, data: Uint8Array<ArrayBuffer>) {
  if (file.write(data, { at: file.getSize() }) !== data.length)
    throw new DOMException('the storage is full', 'QuotaExceededError');
}
