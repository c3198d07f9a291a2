// A profile's storage: the database files in the origin private file system, and the database key
// in IndexedDB. That key is encrypted with a WebCrypto key that scripts can use but not read.
import { engineError, storagePrefix } from './protocol';

/** FileSystemSyncAccessHandle, which TypeScript declares only for projects without a DOM. */
export interface SyncFile {
  read(buffer: Uint8Array, options: { at: number }): number;
  write(buffer: Uint8Array, options: { at: number }): number;
  truncate(size: number): void;
  getSize(): number;
  flush(): void;
  close(): void;
}

const DATABASE = 'device.db';
const FILES = [DATABASE, `${DATABASE}-wal`, `${DATABASE}-journal`];
const KEY_STORE = 'keys';
const KEY_ID = 'database';
const DELETION_CHECK_MS = 5000;
const RETRY_MS = 20;
const RELEASE_TIMEOUT_MS = 15_000;

interface WrappedKey {
  wrappingKey: CryptoKey;
  iv: Uint8Array<ArrayBuffer>;
  ciphertext: ArrayBuffer;
}

const directoryPrefix = (profile: string) => `quipu-${profile}.`;

const completion = <T>(request: IDBRequest<T>) =>
  new Promise<T>((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });

/** Retries while a file is still open in the worker of a page that has just lost the Web Lock. */
export async function whenReleased<T>(action: () => Promise<T>): Promise<T> {
  for (let waited = 0; waited < RELEASE_TIMEOUT_MS; waited += RETRY_MS) {
    try {
      return await action();
    } catch (error) {
      // Safari reports InvalidStateError.
      if (!/^(NoModificationAllowed|InvalidState)Error$/.test((error as Error).name)) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, RETRY_MS));
  }
  throw engineError('busy', 'other-tab', 'cannot open the database: another tab is using it');
}

async function openFile(directory: FileSystemDirectoryHandle, name: string) {
  const handle = (await directory.getFileHandle(name, { create: true })) as unknown as {
    createSyncAccessHandle(): Promise<SyncFile>;
  };
  return [name, await whenReleased(() => handle.createSyncAccessHandle())] as const;
}

function openKeyStore(profile: string): Promise<IDBDatabase> {
  const request = indexedDB.open(storagePrefix(profile) + KEY_STORE);
  request.onupgradeneeded = () => request.result.createObjectStore(KEY_STORE);
  return completion(request);
}

function ignoreMissing(error: Error): null {
  if (error.name !== 'NotFoundError') throw error;
  return null;
}

/** The open storage of a profile. Only for workers. */
export class DeviceStorage {
  private constructor(
    readonly directory: FileSystemDirectoryHandle,
    readonly files: Map<string, SyncFile>,
    private readonly keys: IDBDatabase,
    private readonly iv: WrappedKey['iv'],
    private readonly stored: WrappedKey | undefined,
  ) {}

  /** Returns null if the storage does not exist and `create` is false. */
  static async open(root: FileSystemDirectoryHandle, profile: string, create: boolean) {
    const keys = await openKeyStore(profile);
    const store = keys.transaction(KEY_STORE).objectStore(KEY_STORE);
    const stored = await completion<WrappedKey | undefined>(store.get(KEY_ID));
    const iv = stored?.iv ?? crypto.getRandomValues(new Uint8Array(12));
    // Each key gets a new directory, because Chromium keeps the name of a file locked if the file
    // was evicted while it was open.
    const directory = await root
      .getDirectoryHandle(directoryPrefix(profile) + iv.join('-'), { create })
      .catch(ignoreMissing);
    if (!directory) return null;
    const files = await Promise.all(FILES.map((name) => openFile(directory, name)));
    return new DeviceStorage(directory, new Map(files), keys, iv, stored);
  }

  /** Differs after the storage was deleted and created again. */
  get id(): string {
    return this.directory.name;
  }

  hasDatabase(): boolean {
    return this.files.get(DATABASE)!.getSize() > 0;
  }

  async loadKey(): Promise<Uint8Array | null> {
    if (!this.stored) return null;
    const { wrappingKey, iv, ciphertext } = this.stored;
    return new Uint8Array(
      await crypto.subtle.decrypt({ name: 'AES-GCM', iv }, wrappingKey, ciphertext),
    );
  }

  /** Returns once the key is on disk. */
  async saveKey(key: Uint8Array<ArrayBuffer>): Promise<void> {
    const wrappingKey = await crypto.subtle.generateKey({ name: 'AES-GCM', length: 256 }, false, [
      'encrypt',
      'decrypt',
    ]);
    const { iv } = this;
    const ciphertext = await crypto.subtle.encrypt({ name: 'AES-GCM', iv }, wrappingKey, key);
    const transaction = this.keys.transaction(KEY_STORE, 'readwrite', { durability: 'strict' });
    transaction.objectStore(KEY_STORE).put({ wrappingKey, iv, ciphertext }, KEY_ID);
    await new Promise((resolve, reject) => {
      transaction.oncomplete = resolve;
      transaction.onabort = () => reject(transaction.error);
    });
  }

  /**
   * Calls `listener` if the site's data is deleted. Writes to an open file still succeed after
   * that, so the engine would otherwise go on acknowledging messages that it cannot keep.
   */
  onDeleted(listener: () => void): void {
    this.keys.onclose = this.keys.onversionchange = listener;
    // No event reports the deletion of only the files.
    const onError = (error: Error) => error.name === 'NotFoundError' && listener();
    setInterval(() => this.directory.getFileHandle(DATABASE).catch(onError), DELETION_CHECK_MS);
  }

  close(): void {
    for (const file of this.files.values()) file.close();
    this.keys.close();
  }
}

/** Deletes all data of a profile. The caller holds the Web Lock and has stopped the worker. */
export async function deleteStorage(profile: string): Promise<void> {
  const isOurs = (name?: string): name is string => !!name?.startsWith(storagePrefix(profile));
  // The key goes first: if the rest is interrupted, the database is already unreadable.
  for (const { name } of await indexedDB.databases())
    if (isOurs(name)) await completion(indexedDB.deleteDatabase(name));
  const root = await navigator.storage.getDirectory();
  const directories: string[] = [];
  for await (const name of root.keys())
    if (name.startsWith(directoryPrefix(profile))) directories.push(name);
  for (const name of directories)
    await whenReleased(() => root.removeEntry(name, { recursive: true })).catch(ignoreMissing);
  for (const name of await caches.keys()) if (isOurs(name)) await caches.delete(name);
  for (const storage of [localStorage, sessionStorage])
    for (const key of Object.keys(storage)) if (isOurs(key)) storage.removeItem(key);
}
