// The streamed requests of client/web/wasm/host/files.c.
import type { Host, WasmFunctions } from './host';
import { formatHeader, parseHeaders } from './network';

/** A request that makes no progress for this long is abandoned. */
const IDLE_MS = 30_000;
const SMALL_BODY_MAX = 1 << 20;

interface Stream {
  url: string;
  method: string;
  headers: [string, string][];
  body: Blob | null;
  signal: AbortSignal;
  onSent(size: number): void;
  /** These two throw if the runtime does not accept the response. */
  onHeader(header: string): void;
  onBody(part: Uint8Array): void;
  /** Resolves when the storage has caught up with the body. */
  written(): Promise<void>;
}

/** The browser does not pass the token on to a CDN or an object store. */
async function download({ url, headers, signal, onHeader, onBody, written }: Stream) {
  const request = (url: string) => fetch(url, { headers, signal, cache: 'no-store' });
  let response = url.includes('?') ? undefined : await request(url).catch(() => undefined);
  if (!response || (response.redirected && !response.ok))
    response = await request(`${url.split('?')[0]}?direct=1`);
  onHeader(formatHeader(response));
  const reader = response.body?.getReader();
  for (let part; (part = (await reader?.read())?.value); await written()) onBody(part);
}

/** Unlike fetch(), XMLHttpRequest reports the progress of a request's body. */
async function upload({ url, method, headers, body, signal, onSent, onHeader, onBody }: Stream) {
  const xhr = new XMLHttpRequest();
  xhr.open(method, url);
  xhr.responseType = 'arraybuffer';
  for (const [name, value] of headers) xhr.setRequestHeader(name, value);
  xhr.upload.onprogress = ({ loaded }) => onSent(loaded);
  signal.onabort = () => xhr.abort();
  await new Promise((resolve) => ((xhr.onloadend = resolve), xhr.send(body)));
  if (!xhr.status) throw new Error('no response');
  onHeader(`HTTP/1.1 ${xhr.status}\r\n${xhr.getAllResponseHeaders()}\r\n`);
  onBody(new Uint8Array(xhr.response));
}

export function streamImports({ wasm, baseUrl, backend }: Host): WasmFunctions {
  const active = new Map<number, AbortController>();
  // Browsers open six HTTP/1.1 connections to a server, so the parts of all uploads take turns on
  // two. Small files have their own, and so never wait behind the parts of a large one.
  const queues: Promise<unknown>[] = [Promise.resolve(), Promise.resolve()];
  function inTurn(size: number, request: () => Promise<void>) {
    const index = Number(size > SMALL_BODY_MAX);
    const result = queues[index].then(request);
    queues[index] = result.catch(() => {});
    return result;
  }
  return {
    stream_start(handle, method, path, headerLines, body, size) {
      const controller = new AbortController();
      active.set(handle, controller);
      // After an abort, another request may have the same address.
      const report = <T>(action: (exports: WasmFunctions) => T) =>
        active.get(handle) === controller && !wasm.halted && wasm.enter(action);
      let timer = 0;
      const extendTimeout = () => {
        clearTimeout(timer);
        timer = setTimeout(() => controller.abort(new Error('timed out')), IDLE_MS);
      };
      const pass = (name: string, data: string | Uint8Array) => {
        extendTimeout();
        if (!report((exports) => wasm.lend(data, (p, n) => exports[name](handle, p, n))))
          throw new Error('the response was not accepted');
      };
      const stream: Stream = {
        url: baseUrl + wasm.text(path).slice(1),
        method: wasm.text(method),
        headers: parseHeaders(wasm.text(headerLines)),
        body: size ? new Blob([wasm.bytes(body, size)]) : null,
        signal: controller.signal,
        onSent: (size) => (extendTimeout(), report((exports) => exports.stream_sent(handle, size))),
        onHeader: (header) => pass('stream_header', header),
        onBody: (part) => pass('stream_body', part),
        written: backend.written,
      };
      const request = async () => {
        await backend.written();
        controller.signal.throwIfAborted();
        extendTimeout();
        await (stream.method === 'GET' ? download : upload)(stream);
      };
      void (size ? inTurn(size, request) : request())
        .then(
          () => '',
          (error: Error) => `cannot reach ${new URL(baseUrl).host}: ${error.message}`,
        )
        .then((error) => {
          clearTimeout(timer);
          report((exports) => wasm.lend(error, (text) => exports.stream_done(handle, text)));
        });
    },
    stream_abort(handle) {
      active.get(handle)?.abort();
      active.delete(handle);
    },
  };
}
