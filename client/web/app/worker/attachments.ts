// Implements sendFiles(), download() and openOnce(), which pass Blobs to the library and back.
import type { FileType, OutgoingFile } from '../engine/api';
import type { Host, Methods, WasmFunctions } from './host';
import { fileImports } from './files';
import { streamImports } from './streams';

/** Bytes that are read from a Blob, or collected for one, at a time. */
const PART_SIZE = 2 << 20;
const HEADER_SIZE = 4096;
const INERT_TYPES =
  /^(image\/(jpeg|png|gif|webp|avif)|video\/(mp4|webm|ogg|quicktime)|audio\/mp4)$/;
const [NOT_READY, UNREADABLE] = [-1, -2];

/** Returns a function that fills its argument with the next bytes, as `source_read` does. */
function createSource(blob: Blob, { wasm, backend }: Host) {
  let part = new Uint8Array();
  let offset = 0;
  let state: 'idle' | 'reading' | 'failed' = 'idle';
  return (out: Uint8Array): number => {
    if (!part.length && offset < blob.size) {
      if (state === 'idle')
        backend
          .written()
          .then(() => blob.slice(offset, offset + PART_SIZE).arrayBuffer())
          .then(
            (data) => ((part = new Uint8Array(data)), (offset += PART_SIZE), (state = 'idle')),
            () => (state = 'failed'),
          )
          .then(wasm.wake);
      if (state === 'failed') return UNREADABLE;
      state = 'reading';
      return NOT_READY;
    }
    const next = part.subarray(0, out.length);
    out.set(next);
    part = part.subarray(next.length);
    return next.length;
  };
}

/** Collects plaintext in Blobs, which the browser can move out of memory. */
class Sink {
  private readonly blobs: Blob[] = [];
  private parts: Uint8Array<ArrayBuffer>[] = [];
  private size = 0;
  /** The start of the content, in base64. */
  header = '';

  write(data: Uint8Array) {
    this.header ||= btoa(String.fromCharCode(...data.subarray(0, HEADER_SIZE)));
    this.parts.push(data.slice());
    if ((this.size += data.length) < PART_SIZE) return;
    this.blobs.push(new Blob(this.parts));
    [this.parts, this.size] = [[], 0];
  }

  finish = (type: string) => new Blob([...this.blobs, ...this.parts], { type });
}

export function createAttachments(host: Host): { imports: WasmFunctions; methods: Methods } {
  const { wasm } = host;
  const sources = new Map<number, ReturnType<typeof createSource>>();
  const sinks = new Map<number, Sink>();
  let lastId = 0;

  async function read(method: string, params: object, signal: AbortSignal) {
    const [id, sink] = [++lastId, new Sink()];
    sinks.set(id, sink);
    try {
      await host.call(method, { ...params, sink: id }, signal);
    } finally {
      sinks.delete(id);
    }
    const { header } = sink;
    const { contentType } = await host.call<FileType>('inspectFile', { name: '', header });
    return sink.finish(INERT_TYPES.test(contentType) ? contentType : 'application/octet-stream');
  }

  return {
    imports: {
      ...fileImports(host),
      ...streamImports(host),
      source_read: (id, pointer, size) => sources.get(id)!(wasm.bytes(pointer, size)),
      sink_write: (id, pointer, size) => sinks.get(id)!.write(wasm.bytes(pointer, size)),
    },
    methods: {
      async sendFiles(params: { files: OutgoingFile[] }, signal) {
        const files = params.files.map(({ data, ...description }) => {
          sources.set(++lastId, createSource(data, host));
          return { ...description, size: data.size, source: lastId };
        });
        try {
          await host.call('sendData', { ...params, files }, signal);
        } finally {
          for (const { source } of files) sources.delete(source);
        }
      },
      download: (params, signal) => read('readAttachment', params, signal),
      openOnce: (params, signal) => read('readOnce', params, signal),
    },
  };
}
