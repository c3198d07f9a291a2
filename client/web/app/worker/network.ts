// The WebSocket and the REST requests of client/web/wasm/host/.
import type { Host, Wasm, WasmFunctions } from './host';

const STREAM_PATH = 'v1/stream';
const SUBPROTOCOL = 'quipu.v1.cbor';
const SIGNATURE_HEADER = 'Quipu-Signature';
const ABNORMAL_CLOSURE = 1006;
const REQUEST_TIMEOUT_MS = 10_000;
/** A slow link gets more time for a large body. */
const SLOWEST_BYTES_PER_MS = 16;
/** Browsers keep up to this many HTTP/1.1 connections to a host. */
const POOL_SIZE = 6;
const FLUSH_TIMEOUT_MS = 2000;

export function createSocket({ wasm, baseUrl, backend }: Host) {
  let socket: WebSocket | null = null;
  let heldBytes = 0;

  function close() {
    if (!socket) return;
    socket.onopen = socket.onmessage = socket.onclose = null;
    backend.afterWrites(socket.close.bind(socket, 1000));
    socket = null;
  }

  function end(code: number) {
    if (!socket) return;
    close();
    wasm.enter((exports) => exports.socket_closed(code));
  }

  const imports: WasmFunctions = {
    socket_open() {
      socket = new WebSocket(baseUrl.replace(/^http/, 'ws') + STREAM_PATH, SUBPROTOCOL);
      socket.binaryType = 'arraybuffer';
      socket.onopen = () => wasm.enter((exports) => exports.socket_opened());
      socket.onclose = ({ code }) => end(code);
      socket.onmessage = ({ data }) => {
        if (typeof data === 'string') end(ABNORMAL_CLOSURE);
        else wasm.enter((exports) => wasm.lend(new Uint8Array(data), exports.socket_message));
      };
    },
    socket_send(pointer, size) {
      const [target, message] = [socket, wasm.bytes(pointer, size).slice()];
      heldBytes += size;
      backend.afterWrites(() => {
        heldBytes -= size;
        if (target?.readyState === WebSocket.OPEN) target.send(message);
      });
    },
    socket_unsent: () => heldBytes + (socket?.bufferedAmount ?? 0),
    socket_close: close,
  };
  return { imports, drop: () => end(ABNORMAL_CLOSURE) };
}

export function parseHeaders(lines: string): [string, string][] {
  return [...lines.matchAll(/^([^:\r\n]+):(.*)$/gm)].map(([, name, value]) => [name, value]);
}

export function formatHeader({ status, headers }: Response): string {
  const lines = [...headers].map(([name, value]) => `${name}: ${value}\r\n`);
  return `HTTP/1.1 ${status}\r\n${lines.join('')}\r\n`;
}

/** Reads at most `limit` bytes, and reports the size of each part to `onProgress`. */
async function readBody(response: Response, limit: number, onProgress: (size: number) => void) {
  const reader = response.body?.getReader();
  const parts: Uint8Array[] = [];
  let size = 0;
  for (let part; (part = (await reader?.read())?.value); parts.push(part)) {
    size += part.length;
    if (size > limit) throw new Error(`the response exceeds the limit of ${limit} bytes`);
    onProgress(part.length);
  }
  const body = new Uint8Array(size);
  parts.reduce((at, part) => (body.set(part, at), at + part.length), 0);
  return body;
}

/** Returns the call that reports the outcome of a request to the instance. Never rejects. */
async function exchange(
  wasm: Wasm,
  url: string,
  init: RequestInit & { body: Uint8Array | null },
  limit: number,
  controller: AbortController,
): Promise<(exports: WasmFunctions, handle: number) => void> {
  let timer = 0;
  const extendTimeout = (size: number) => {
    clearTimeout(timer);
    timer = setTimeout(
      () => controller.abort(new Error('timed out')),
      REQUEST_TIMEOUT_MS + size / SLOWEST_BYTES_PER_MS,
    );
  };
  try {
    extendTimeout(init.body?.length ?? 0);
    const { signal } = controller;
    const response = await fetch(url, { ...init, signal, cache: 'no-store', redirect: 'error' });
    const body = await readBody(response, limit, extendTimeout);
    return (exports, handle) =>
      wasm.lend(formatHeader(response), (header) =>
        wasm.lend(body, (pointer, size) => exports.fetch_done(handle, header, pointer, size)),
      );
  } catch (error) {
    controller.abort();
    const cause = `cannot reach ${new URL(url).host}: ${(error as Error).message}`;
    return (exports, handle) => wasm.lend(cause, (text) => exports.fetch_failed(handle, text));
  } finally {
    clearTimeout(timer);
  }
}

export function fetchImports({ wasm, baseUrl, backend }: Host): WasmFunctions {
  const active = new Map<number, AbortController>();
  let flushing = false;
  return {
    // A page cannot close pooled connections. It can occupy each with a request, and the browser
    // closes those whose request is aborted. Over HTTP/2, the browser's own pings do this job.
    fetch_flush() {
      if (flushing) return;
      flushing = true;
      const signal = AbortSignal.timeout(FLUSH_TIMEOUT_MS);
      const probe = () => fetch(`${baseUrl}readyz`, { signal, cache: 'no-store' });
      void Promise.allSettled(Array.from({ length: POOL_SIZE }, probe)).then(
        () => (flushing = false),
      );
    },
    fetch(handle, method, path, headerLines, signature, body, size, limit) {
      const controller = new AbortController();
      const headers = parseHeaders(wasm.text(headerLines));
      if (signature) headers.push([SIGNATURE_HEADER, wasm.text(signature)]);
      const init = {
        method: wasm.text(method),
        headers,
        body: body && size ? wasm.bytes(body, size).slice() : null,
      };
      active.set(handle, controller);
      const url = baseUrl + wasm.text(path).slice(1);
      backend.afterWrites(async () => {
        const report = await exchange(wasm, url, init, limit, controller);
        // After an abort, another request may have the same address.
        if (active.get(handle) !== controller || wasm.halted) return;
        active.delete(handle);
        wasm.enter((exports) => report(exports, handle));
      });
    },
    fetch_abort(handle) {
      active.get(handle)?.abort();
      active.delete(handle);
    },
  };
}
