// The I/O of client/web/bridge/uploads.c: encrypts files into the directory "sending", and uploads
// them from there. The messages of one conversation are uploaded in order.
import type { Attachment, Draft, Id } from '../api';
import { engineError } from '../protocol';
import type { OutgoingFile, Upload } from '../transfers-api';
import { append, IDLE_MS, openSync, toEngineError, type Context } from './context';

/** UPLOAD_SLOTS in uploads.c */
const SLOTS = 2;
/** The server syncs after each request, and proxies limit the size of a body. */
const REQUEST_SIZE = 4 << 20;

interface Row extends Upload {
  files: (Attachment & { encryptedSize: number })[];
}

interface TusRequest {
  method: string;
  path: string;
  headers: string;
  idempotencyKey: string | null;
  /** The index of the file, and the number of its bytes that the server has. */
  file: number;
  offset: number;
  waitMs: number;
}

const sum = (sizes: number[]) => sizes.reduce((total, size) => total + size, 0);

/** Unlike fetch(), XMLHttpRequest reports the progress of a body. Status 0 means no response. */
function send(
  url: string,
  request: TusRequest,
  authorization: string,
  body: Blob | null,
  signal: AbortSignal,
  onProgress: (sent: number) => void,
) {
  return new Promise<XMLHttpRequest>((resolve) => {
    signal.throwIfAborted();
    const xhr = new XMLHttpRequest();
    const abort = () => xhr.abort();
    let timer = setTimeout(abort, IDLE_MS);
    xhr.open(request.method, url);
    xhr.setRequestHeader('Authorization', authorization);
    if (request.idempotencyKey) xhr.setRequestHeader('Idempotency-Key', request.idempotencyKey);
    for (const [, name, value] of request.headers.matchAll(/(.+?): (.*)/g))
      xhr.setRequestHeader(name, value);
    xhr.upload.onprogress = ({ loaded }) => {
      clearTimeout(timer);
      timer = setTimeout(abort, IDLE_MS);
      onProgress(loaded);
    };
    xhr.onloadend = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', abort);
      resolve(xhr);
    };
    signal.addEventListener('abort', abort);
    xhr.send(body);
  });
}

export class Uploads {
  private rows: Row[] = [];
  private readonly slots: ({ row: Row; stop: AbortController } | undefined)[] = [];
  /** Settles when the files of the latest completed upload are in the cache. */
  handover: Promise<unknown> = Promise.resolve();

  private constructor(
    private readonly context: Context,
    private readonly directory: FileSystemDirectoryHandle,
    private readonly keep: (attachment: number, file: FileSystemFileHandle) => Promise<void>,
  ) {}

  /** Resumes the pending uploads. `keep` may move the staging file of a completed one. */
  static async open(context: Context, keep: Uploads['keep']): Promise<Uploads> {
    const directory = await context.host.directory.getDirectoryHandle('sending', { create: true });
    const uploads = new Uploads(context, directory, keep);
    await uploads.readRows();
    // A crash can leave staging files without a row.
    const names = [];
    for await (const name of directory.keys()) names.push(name);
    for (const name of names)
      if (!uploads.rows.some((row) => name.startsWith(row.id))) await directory.removeEntry(name);
    uploads.changed();
    return uploads;
  }

  list = (): Upload[] => this.rows;

  private async readRows() {
    const next = () =>
      this.context.host.call<Row | null>('uploadNext', { after: this.rows.at(-1)?.id });
    for (let row; (row = await next());) this.rows.push({ ...row, problem: null });
  }

  /** Reports the list, and starts the uploads that are due. */
  private changed() {
    this.context.host.emit({ type: 'uploads', uploads: this.rows });
    for (let slot = 0; slot < SLOTS; slot++) {
      const busy = (row: Row) => this.slots.some((s) => s?.row.conversation === row.conversation);
      const row = this.rows.find((row) => !row.problem && !busy(row));
      if (row && !this.slots[slot]) void this.run(slot, row);
    }
  }

  private async removeFiles(id: string, count: number) {
    for (let i = 0; i < count; i++) await this.directory.removeEntry(`${id}-${i}`).catch(() => {});
  }

  private async encryptFile(
    name: string,
    data: Blob,
    signal: AbortSignal,
    tick: (size: number) => void,
  ) {
    const handle = await this.directory.getFileHandle(name, { create: true });
    const file = await openSync(handle);
    try {
      await this.context.transform('stagingEncrypt', data, signal, (ciphertext) => {
        append(file, ciphertext);
        tick(ciphertext.length);
      });
      const end = () => this.context.transformPart('stagingEncrypt', new Uint8Array());
      for (let ciphertext; (ciphertext = await end()).length;) append(file, ciphertext);
      file.flush();
    } finally {
      file.close();
    }
  }

  stage(params: { conversation: Id; files: OutgoingFile[] } & Draft, signal: AbortSignal) {
    const { host } = this.context;
    const report = this.context.progress('staging', sum(params.files.map((f) => f.data.size)));
    let done = 0;
    return this.context.withCipher(async () => {
      const files = params.files.map((file) => ({ ...file, data: undefined }));
      const id = await host.call<string>('stagingBegin', { ...params, files });
      try {
        for (const [i, { data }] of params.files.entries())
          await this.encryptFile(`${id}-${i}`, data, signal, (size) => report((done += size)));
        signal.throwIfAborted();
        await host.call('stagingStore');
      } catch (error) {
        await this.removeFiles(id, files.length);
        throw error;
      } finally {
        await host.call('stagingEnd');
      }
      // IDs are odd, so the next row after the previous number is this one.
      const after = (BigInt(`0x${id}`) - 1n).toString(16).padStart(16, '0');
      this.rows.push({ ...(await host.call<Row>('uploadNext', { after })), problem: null });
      this.changed();
    });
  }

  private async readStaged(row: Row, index: number): Promise<Blob> {
    const handle = await this.directory.getFileHandle(`${row.id}-${index}`).catch(() => undefined);
    const file = await handle?.getFile();
    if (file?.size === row.files[index].encryptedSize) return file;
    throw engineError('storage', 'damaged', 'the encrypted copy of the file cannot be read');
  }

  /** Returns the ID of the queued message. */
  private async upload(slot: number, row: Row, signal: AbortSignal): Promise<number> {
    const { context } = this;
    const sizes = row.files.map((file) => file.encryptedSize);
    const report = context.progress(`upload/${row.id}`, sum(sizes));
    let response = {};
    for (;;) {
      const params = { upload: row.id, slot, ...response };
      const next = await context.host.call<TusRequest | { message: number }>('uploadStep', params);
      if ('message' in next) return next.message;
      await context.backOff(next.waitMs, signal);
      const { file, offset } = next;
      const onProgress = (sent: number) => report(sum(sizes.slice(0, file)) + offset + sent);
      let body: Blob | null = null;
      if (next.method === 'PATCH') {
        body = (await this.readStaged(row, file)).slice(offset, offset + REQUEST_SIZE);
        onProgress(0);
      }
      const xhr = await context.authorized((authorization) =>
        send(context.url(next.path), next, authorization, body, signal, onProgress),
      );
      signal.throwIfAborted();
      response = {
        head: xhr.status ? `HTTP/1.1 ${xhr.status}\r\n${xhr.getAllResponseHeaders()}\r\n` : '',
        body: xhr.responseText.slice(0, 1000).replace(/[^ -~]/g, ''),
      };
    }
  }

  private async handOver(row: Row, message: number) {
    const { host } = this.context;
    const sent = await host.call<{ attachments: Attachment[] }>('getMessage', { message });
    for (const [i, { id }] of sent.attachments.entries())
      await this.keep(id, await this.directory.getFileHandle(`${row.id}-${i}`));
  }

  private async run(slot: number, row: Row) {
    const stop = new AbortController();
    this.slots[slot] = { row, stop };
    try {
      const message = await this.upload(slot, row, stop.signal);
      this.rows = this.rows.filter((other) => other !== row);
      this.changed();
      const handover = this.handOver(row, message).catch(() => {});
      this.handover = Promise.all([this.handover, handover]).then(() => {});
      await handover;
      await this.removeFiles(row.id, row.files.length);
    } catch (error) {
      row.problem = toEngineError(error).problem;
    }
    this.slots[slot] = undefined;
    this.changed();
  }

  retry(id: string) {
    for (const row of this.rows) if (row.id === id) row.problem = null;
    this.changed();
  }

  async cancel(id: string) {
    const row = this.rows.find((row) => row.id === id);
    if (!row) return;
    this.slots.find((slot) => slot?.row === row)?.stop.abort();
    await this.context.host.call('uploadDelete', { upload: id });
    this.rows = this.rows.filter((other) => other !== row);
    this.changed();
    await this.removeFiles(id, row.files.length);
  }
}
