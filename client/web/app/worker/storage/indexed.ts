// Keeps a profile's files in IndexedDB, for browsers without synchronous file handles
// (docs/decisions/0102-indexeddb-fallback.md).
//
// IndexedDB is asynchronous, so the engine works on a copy of the database in memory. One
// transaction saves all changes that the engine has made so far, between two calls into it. The
// stored files are therefore always as a crash of the process could have left them. Transactions
// and the worker's outputs share one queue, so that no output overtakes a write.
import { storagePrefix } from '../../engine/protocol';
import { completion, inUseError, RELEASE_TIMEOUT_MS, update } from '../../engine/storage';
import { Backend, DATABASE_FILES, noise, type SyncFile } from './backend';
import { BlockFile, blocksOf } from './blocks';

export const BLOCK_STORES = ['database', 'files'] as const;
const [DATABASE_STORE, FILE_STORE] = BLOCK_STORES;
const DATABASE_BLOCK_SIZE = 16 << 10;
const FILE_BLOCK_SIZE = 1 << 20;
/** In WebKit, a stored Blob is in memory if it was read before its original was collected. */
const RELOAD_LAG_BLOCKS = 32;
/** The key of the number of transactions that have changed the database. */
const VERSION = 'version';
const PROBE = 'probe';
const PROBE_INTERVAL_MS = 2000;
const PROBE_MARGIN_BYTES = 1 << 20;

const fullError = () => new DOMException('the storage is full', 'QuotaExceededError');

/** Succeeds if the value could be stored, but does not keep it. */
const probe = (db: IDBDatabase, value: unknown) =>
  update(db, FILE_STORE, (store) => (store.put(value, PROBE), store.delete(PROBE)));

/** WebKit keeps the IndexedDB of a private window in memory, and rejects Blobs there. */
export const canStoreBlobs = (db: IDBDatabase) =>
  probe(db, new Blob([PROBE])).then(
    () => true,
    (error: Error) => (error.name === 'QuotaExceededError' ? Promise.reject(error) : false),
  );

/** Waits until the previous worker has ended. This one holds the lock until it is terminated. */
function lockFiles(profile: string) {
  const signal = AbortSignal.timeout(RELEASE_TIMEOUT_MS);
  return new Promise<void>((resolve, reject) => {
    const hold = () => (resolve(), new Promise(() => {}));
    navigator.locks
      .request(`${storagePrefix(profile)}files`, { signal }, hold)
      .catch(() => reject(inUseError()));
  });
}

export interface Options {
  profile: string;
  /** The result of canStoreBlobs(). Without Blobs, a file is in memory while it is open. */
  blobs: boolean;
  /** Unless it is 0, writes to the database fail until the storage has room for this much. */
  missingBytes: number;
  /** The copy in memory cannot be saved, so the engine must restart with these `missingBytes`. */
  onLost(missingBytes: number): void;
  /** The `missingBytes` have become available. */
  onSpace(): void;
}

export class IndexedBackend extends Backend {
  private queue: Promise<unknown> = Promise.resolve();
  private queued = 0;
  private readonly databaseBlocks: BlockFile[] = [];
  private version = 0;
  private saveQueued = false;
  private full = false;

  private constructor(
    private readonly db: IDBDatabase,
    private readonly options: Options,
  ) {
    super();
  }

  static async open(db: IDBDatabase, options: Options) {
    await lockFiles(options.profile);
    const backend = new IndexedBackend(db, options);
    await backend.loadDatabase();
    if (options.missingBytes) void backend.awaitSpace(options.missingBytes);
    return backend;
  }

  private enqueue<T>(task: () => T | Promise<T>): Promise<T> {
    this.queued++;
    const result = this.queue.then(task);
    const done = () => this.queued--;
    this.queue = result.then(done, done);
    return result;
  }

  afterWrites(action: () => void) {
    if (this.queued) this.enqueue(() => void action()).catch(reportError);
    else action();
  }

  // ---- The database

  private async loadDatabase() {
    const store = this.db.transaction(DATABASE_STORE).objectStore(DATABASE_STORE);
    const load = async (name: string) => {
      const file = await BlockFile.load(store, name, DATABASE_BLOCK_SIZE);
      this.databaseBlocks.push(file);
      this.database.set(name, {
        read: (buffer, { at }) => file.read(buffer, at),
        write: (buffer, { at }) => (this.beginChange(), file.write(buffer, at)),
        truncate: (size) => size !== file.size && (this.beginChange(), file.resize(size)),
        getSize: () => file.size,
        flush() {},
        close() {},
      });
    };
    const [version] = await Promise.all([
      completion(store.get(VERSION)),
      ...DATABASE_FILES.map(load),
    ]);
    this.version = version ?? 0;
  }

  private beginChange() {
    if (this.full) throw fullError();
    if (this.saveQueued) return;
    this.saveQueued = true;
    void this.enqueue(() => this.saveDatabase());
  }

  private async saveDatabase() {
    const blocks = this.databaseBlocks.reduce((sum, file) => sum + file.dirty.size, 0);
    let stale = false;
    this.saveQueued = false;
    try {
      await update(this.db, DATABASE_STORE, (store) => {
        // A browser may release a terminated worker's lock before its last transaction has ended.
        const stored = store.get(VERSION);
        stored.onsuccess = () => {
          stale = (stored.result ?? 0) !== this.version++;
          if (stale) store.transaction.abort();
        };
        store.put(this.version + 1, VERSION);
        for (const file of this.databaseBlocks) file.save(store);
      });
    } catch {
      // Browsers report a full disk with various errors.
      this.options.onLost(stale ? 0 : blocks * DATABASE_BLOCK_SIZE + PROBE_MARGIN_BYTES);
      await new Promise(() => {}); // Everything later in the queue depends on these writes.
    }
  }

  private async awaitSpace(size: number) {
    const filler = noise(size);
    for (this.full = true; this.full;) {
      await new Promise((resolve) => setTimeout(resolve, PROBE_INTERVAL_MS));
      await probe(this.db, filler).then(
        () => (this.full = false),
        () => {},
      );
    }
    this.options.onSpace();
  }

  // ---- Other files

  private readFiles() {
    return this.db.transaction(FILE_STORE).objectStore(FILE_STORE);
  }

  private async saveFile(file: BlockFile) {
    const { blobs } = this.options;
    const indexes = [...file.dirty].flatMap((index) => [index, index - RELOAD_LAG_BLOCKS]);
    await update(this.db, FILE_STORE, (store) => file.save(store, blobs));
    if (!blobs) return;
    const store = this.readFiles();
    await Promise.all(indexes.map((index) => file.unload(store, index)));
  }

  async open(path: string, create: boolean): Promise<SyncFile> {
    const file = await this.enqueue(() => BlockFile.load(this.readFiles(), path, FILE_BLOCK_SIZE));
    if (!file.size && !create) throw new DOMException(`${path} does not exist`, 'NotFoundError');
    let failed = false;
    let saves = 0;
    let unsavedBytes = 0;
    const check = () => {
      if (failed) throw fullError();
    };
    const save = () => {
      if (!file.changed) return;
      unsavedBytes = 0;
      saves++;
      void this.enqueue(async () => {
        // Saving after a failure would leave a gap, unless the file has been emptied.
        if (file.changed && !(failed && file.size))
          await this.saveFile(file).catch(() => (failed = true));
        saves--;
      });
    };
    return {
      read: (buffer, { at }) => file.read(buffer, at),
      write(buffer, { at }) {
        check();
        file.write(buffer, at);
        if ((unsavedBytes += buffer.length) >= FILE_BLOCK_SIZE) save();
        return buffer.length;
      },
      truncate: (size) => (file.resize(size), save()),
      getSize: () => (check(), file.size),
      flush: () => (check(), saves || save(), saves > 0),
      close: save,
    };
  }

  remove(path: string) {
    return this.enqueue(() => update(this.db, FILE_STORE, (store) => store.delete(blocksOf(path))));
  }
}
