// A profile's storage: its files, and a record in IndexedDB that has the database key and names the
// backend of those files. The key is encrypted with a WebCrypto key that scripts can use but not
// read.
import { engineError, storagePrefix, type StartOptions } from '../../engine/protocol';
import { completion, directoryPrefix, update } from '../../engine/storage';
import { DATABASE, type Backend } from './backend';
import { BLOCK_STORES, canStoreBlobs, IndexedBackend, type Options } from './indexed';
import { OpfsBackend } from './opfs';

const KEY_STORE = 'keys';
const KEY_ID = 'database';

/** Is chosen when the profile is created, and never changes. */
interface Layout {
  /** Differs after the storage was deleted and created again. */
  id: string;
  backend: 'opfs' | 'indexeddb';
  /** See canStoreBlobs(). */
  blobs: boolean;
  /** The browser has revealed that this is a private window. */
  ephemeral: boolean;
}

interface WrappedKey {
  wrappingKey: CryptoKey;
  iv: Uint8Array<ArrayBuffer>;
  ciphertext: ArrayBuffer;
  /** The key file is itself encrypted, with the passphrase of the app lock. */
  hasPassphrase: boolean;
}

type Listeners = Pick<Options, 'onLost' | 'onSpace'> & { onDeleted(): void };

function openStores(profile: string): Promise<IDBDatabase> {
  const request = indexedDB.open(`${storagePrefix(profile)}device`);
  request.onupgradeneeded = () => {
    for (const name of [KEY_STORE, ...BLOCK_STORES]) request.result.createObjectStore(name);
  };
  return completion(request);
}

/** Browsers lack the API, deny access to it, or have it without an implementation. */
function isUnavailable(error: unknown): error is Error {
  return /^(Type|Security|NotAllowed|NotSupported|Unknown)Error$/.test((error as Error).name);
}

/** The open storage of a profile. */
export class DeviceStorage {
  private constructor(
    private readonly db: IDBDatabase,
    readonly layout: Layout,
    readonly backend: Backend,
    private key: WrappedKey | undefined,
  ) {}

  /** Returns null if the browser has deleted the storage of an account. */
  static async open(options: StartOptions, listeners: Listeners) {
    const { profile, hadAccount, missingBytes } = options;
    const db = await openStores(profile);
    // The site's data is being deleted, or the browser's storage process has crashed.
    db.onclose = db.onversionchange = () => (db.close(), listeners.onLost(0));
    const store = db.transaction(KEY_STORE).objectStore(KEY_STORE);
    const stored = await completion<{ layout: Layout; key: WrappedKey } | undefined>(
      store.get(KEY_ID),
    );
    if (hadAccount && !stored) return null;
    // Each key gets a new directory, because Chromium keeps the name of a file locked if the file
    // was evicted while it was open.
    const id = crypto.randomUUID();
    let layout = stored?.layout ?? { id, backend: 'opfs', blobs: true, ephemeral: false };
    let backend: Backend | null = null;
    try {
      const directory = directoryPrefix(profile) + layout.id;
      if (layout.backend === 'opfs')
        backend = await OpfsBackend.open(directory, !hadAccount, listeners.onDeleted);
    } catch (error) {
      if (!isUnavailable(error)) throw error;
      if (stored) throw engineError('storage', 'files-unavailable', error.message);
      const blobs = await canStoreBlobs(db);
      // Firefox denies the file system to private windows.
      const ephemeral = !blobs || error.name === 'SecurityError';
      layout = { id, backend: 'indexeddb', blobs, ephemeral };
    }
    if (layout.backend === 'indexeddb')
      backend = await IndexedBackend.open(db, { ...layout, ...listeners, profile, missingBytes });
    if (!backend || (hadAccount && !backend.database.get(DATABASE)!.getSize())) return null;
    return new DeviceStorage(db, layout, backend, stored?.key);
  }

  get hasPassphrase(): boolean {
    return !!this.key?.hasPassphrase;
  }

  async loadKey(): Promise<Uint8Array<ArrayBuffer> | null> {
    if (!this.key) return null;
    const { wrappingKey, iv, ciphertext } = this.key;
    return new Uint8Array(
      await crypto.subtle.decrypt({ name: 'AES-GCM', iv }, wrappingKey, ciphertext),
    );
  }

  /** Returns once the key is on disk. */
  async saveKey(file: Uint8Array<ArrayBuffer>, hasPassphrase: boolean): Promise<void> {
    const wrappingKey = await crypto.subtle.generateKey({ name: 'AES-GCM', length: 256 }, false, [
      'encrypt',
      'decrypt',
    ]);
    const iv = crypto.getRandomValues(new Uint8Array(12));
    const ciphertext = await crypto.subtle.encrypt({ name: 'AES-GCM', iv }, wrappingKey, file);
    const record = { layout: this.layout, key: { wrappingKey, iv, ciphertext, hasPassphrase } };
    // add() fails if another tab has created the profile meanwhile.
    await update(this.db, KEY_STORE, (store) => store[this.key ? 'put' : 'add'](record, KEY_ID));
    this.key = record.key;
  }

  close(): void {
    for (const file of this.backend.database.values()) file.close();
    this.db.close();
  }
}
