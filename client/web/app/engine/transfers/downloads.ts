// Fetches encrypted attachments into the cache with range requests, then decrypts and verifies them.
import { EngineError } from '../api';
import { engineError } from '../protocol';
import type { FileType } from '../transfers-api';
import type { SyncFile } from '../wasi';
import type { Cache } from './cache';
import { append, IDLE_MS, openSync, semaphore, type Context } from './context';

/** Browsers open six HTTP/1.1 connections to a server, and uploads and the core need some. */
const withConnection = semaphore(3);
/** The share of the reported progress that precedes decryption. */
const FETCH_SHARE = 0.8;
const HEADER_SIZE = 4096;
const INERT_TYPES =
  /^(image\/(jpeg|png|gif|webp|avif)|video\/(mp4|webm|ogg|quicktime)|audio\/mp4)$/;

/** The part of an object that has arrived: a file of the cache, then whatever did not fit there. */
class Received {
  size = 0;
  private overflow: Blob[] = [];
  private writer?: SyncFile;

  constructor(private readonly file?: FileSystemFileHandle) {}

  async open() {
    this.writer = this.file && (await openSync(this.file).catch(() => undefined));
    this.size = this.writer?.getSize() ?? 0;
  }

  add(data: Uint8Array<ArrayBuffer>) {
    let stored = false;
    if (this.writer && !this.overflow.length)
      try {
        append(this.writer, data);
        stored = true;
      } catch {
        this.writer.truncate(this.size);
      }
    if (!stored) this.overflow.push(new Blob([data]));
    this.size += data.length;
  }

  close = () => this.writer?.close();

  /** Only after close(). */
  read = async () =>
    new Blob(this.writer ? [await this.file!.getFile(), ...this.overflow] : this.overflow);
}

interface Download {
  attachment: number;
  path: string;
  /** Of the encrypted object. */
  size: number;
  signal: AbortSignal;
  /** Disables the redirect to a CDN or an object store. */
  direct: boolean;
}

/** Requests the rest of the object once. Returns the server's Retry-After in seconds, or 0. */
async function fetchRest(context: Context, download: Download, received: Received) {
  const report = context.progress(`download/${download.attachment}`, download.size);
  const idle = new AbortController();
  let timer = setTimeout(() => idle.abort(), IDLE_MS);
  try {
    const response = await context.authorized(async (authorization) => {
      const request = (query: string) =>
        fetch(context.url(download.path) + query, {
          headers: { authorization, range: `bytes=${received.size}-` },
          cache: 'no-store',
          signal: AbortSignal.any([download.signal, idle.signal]),
        });
      if (!download.direct) {
        // The CDN gets one attempt. The browser does not pass the token on to it.
        download.direct = true;
        const first = await request('').catch(() => undefined);
        if (first && (first.ok || !first.redirected)) return first;
      }
      return request('?here=1');
    });
    const { status, headers } = response;
    if (status === 404 || status === 410)
      throw engineError('not_found', 'gone', 'the file is no longer on the server');
    if (status >= 500 || [401, 408, 429].includes(status))
      return Number(/^\d{1,4}$/.exec(headers.get('retry-after') ?? '')?.[0] ?? 0);
    if (status === 416) throw engineError('verify', 'digest', 'the file is shorter than announced');
    if (!response.ok) throw engineError('server', 'http', `HTTP status ${status}`);
    // A proxy may ignore the range. Any other wrong data fails verification.
    let skip = status === 206 ? 0 : received.size;
    const reader = response.body!.getReader();
    for (let part; (part = (await reader.read()).value);) {
      clearTimeout(timer);
      timer = setTimeout(() => idle.abort(), IDLE_MS);
      const fresh = part.subarray(skip);
      skip -= part.length - fresh.length;
      if (received.size + fresh.length > download.size)
        throw engineError('verify', 'digest', 'the file is longer than announced');
      received.add(fresh);
      report(received.size * FETCH_SHARE);
    }
  } catch (error) {
    if (error instanceof EngineError) throw error;
  } finally {
    clearTimeout(timer);
    idle.abort();
  }
  return 0;
}

async function fetchObject(context: Context, cache: Cache | undefined, download: Download) {
  const file = await cache?.file(download.attachment, download.size).catch(() => undefined);
  const received = new Received(file);
  await received.open();
  try {
    for (let retry = 0; received.size < download.size; retry++) {
      const before = received.size;
      const retryAfterS = await withConnection(() => fetchRest(context, download, received));
      if (received.size === download.size) break;
      if (received.size > before) retry = 0;
      const delay = await context.host.call<number>('transferDelay', { retry, retryAfterS });
      await context.backOff(delay, download.signal);
    }
  } finally {
    received.close();
  }
  return received.read();
}

async function decrypt(context: Context, { attachment, signal }: Download, object: Blob) {
  const { host } = context;
  const parts: Blob[] = [];
  let header = '';
  const report = context.progress(`download/${attachment}`, object.size);
  let done = object.size * FETCH_SHARE;
  await context.withCipher(async () => {
    await host.call('decryptBegin', { attachment });
    try {
      await context.transform('decryptUpdate', object, signal, (plaintext) => {
        header ||= btoa(String.fromCharCode(...plaintext.subarray(0, HEADER_SIZE)));
        parts.push(new Blob([plaintext]));
        report((done += plaintext.length * (1 - FETCH_SHARE)));
      });
    } catch (error) {
      await host.call('decryptEnd').catch(() => {});
      throw error;
    }
    await host.call('decryptEnd');
  });
  const { contentType } = await host.call<FileType>('inspectFile', { name: '', header });
  const type = INERT_TYPES.test(contentType) ? contentType : 'application/octet-stream';
  return new Blob(parts, { type });
}

export function download(
  context: Context,
  cache: Cache | undefined,
  attachment: number,
  signal: AbortSignal,
): Promise<Blob> {
  const { host } = context;
  async function attempt(direct: boolean) {
    const object = await host.call<Pick<Download, 'path' | 'size'>>('downloadLocate', {
      attachment,
    });
    const job = { ...object, attachment, signal, direct };
    try {
      return await decrypt(context, job, await fetchObject(context, cache, job));
    } catch (error) {
      if (!signal.aborted) await cache?.remove(attachment);
      throw error;
    }
  }
  const lock = `quipu/${host.directory.name}/attachment/${attachment}`;
  return navigator.locks.request(lock, { signal }, async () => {
    cache?.pinned.add(attachment);
    try {
      // The copy in the cache or the CDN may be damaged, so the gateway gets a second attempt.
      return await attempt(false).catch((error) =>
        error.problem?.code === 'verify' ? attempt(true) : Promise.reject(error),
      );
    } finally {
      cache?.pinned.delete(attachment);
    }
  }) as unknown as Promise<Blob>;
}
