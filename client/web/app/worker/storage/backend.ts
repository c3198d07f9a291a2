// The interface of the two places in which a browser can keep the files of a profile.

/** The methods of FileSystemSyncAccessHandle, which TypeScript declares only without a DOM. */
export interface SyncFile {
  read(buffer: Uint8Array, options: { at: number }): number;
  write(buffer: Uint8Array, options: { at: number }): number;
  truncate(size: number): void;
  getSize(): number;
  /** Returns true if the writes are not durable yet. Call it again after `Backend.written()`. */
  flush(): boolean | void;
  close(): void;
}

export const DATABASE = 'device.db';
export const DATABASE_FILES = [DATABASE, `${DATABASE}-wal`, `${DATABASE}-journal`];

export abstract class Backend {
  /** The open DATABASE_FILES. A write to one of them may fail later: see `afterWrites`. */
  readonly database = new Map<string, SyncFile>();

  /** Opens another file, which must not be open. Rejects with NotFoundError if it is missing. */
  abstract open(path: string, create: boolean): Promise<SyncFile>;
  abstract remove(path: string): Promise<void>;

  /**
   * Runs `action` when all earlier writes to the database are as durable as the engine believes,
   * or never if one of them fails. Actions keep their order. Everything that leaves the worker
   * must pass through here.
   */
  abstract afterWrites(action: () => void): void;

  /** Also waits for the writes to other files, so a producer can use it to limit its memory. */
  readonly written = () => new Promise<void>((resolve) => this.afterWrites(resolve));
}

/** Returns filler that a browser cannot store in less space. */
export function noise(size: number): Uint8Array {
  const bytes = new Uint8Array(size);
  for (let at = 0; at < size; at += 65536) crypto.getRandomValues(bytes.subarray(at, at + 65536));
  return bytes;
}
