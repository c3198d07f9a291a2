// The deletion of a profile's data, and what that shares with the worker's access (worker/storage/).
import { engineError, storagePrefix } from './protocol';

const RETRY_MS = 20;
/** For the worker of a page that has just lost the Web Lock to close its files. */
export const RELEASE_TIMEOUT_MS = 15_000;

export const inUseError = () =>
  engineError('busy', 'other-tab', 'cannot open the database: another tab is using it');

/** Starts the names of a profile's directories in the origin private file system. */
export const directoryPrefix = (profile: string) => `quipu-${profile}.`;

export const completion = <T>(request: IDBRequest<T>) =>
  new Promise<T>((resolve, reject) => {
    request.onsuccess = () => resolve(request.result);
    request.onerror = () => reject(request.error);
  });

/** Makes the requests of `change` in one transaction, and resolves once that is on disk. */
export const update = (db: IDBDatabase, name: string, change: (store: IDBObjectStore) => void) =>
  new Promise<void>((resolve, reject) => {
    const transaction = db.transaction(name, 'readwrite', { durability: 'strict' });
    transaction.oncomplete = () => resolve();
    transaction.onabort = () => reject(transaction.error ?? new Error('the write was aborted'));
    try {
      change(transaction.objectStore(name));
    } catch (error) {
      reject(error);
      transaction.abort();
    }
  });

/** Retries while a file is still open in another worker. */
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
  throw inUseError();
}

export function ignoreMissing(error: Error): null {
  if (error.name !== 'NotFoundError') throw error;
  return null;
}

async function deleteDirectories(profile: string) {
  const root = await navigator.storage?.getDirectory?.().catch(() => null);
  if (!root) return;
  const directories: string[] = [];
  for await (const name of root.keys())
    if (name.startsWith(directoryPrefix(profile))) directories.push(name);
  for (const name of directories)
    await whenReleased(() => root.removeEntry(name, { recursive: true })).catch(ignoreMissing);
}

/** Deletes all data of a profile. The caller holds the Web Lock and has stopped the worker. */
export async function deleteStorage(profile: string): Promise<void> {
  const isOurs = (name?: string): name is string => !!name?.startsWith(storagePrefix(profile));
  // The key goes first: if the rest is interrupted, the database is already unreadable.
  for (const { name } of await indexedDB.databases())
    if (isOurs(name)) await completion(indexedDB.deleteDatabase(name));
  await deleteDirectories(profile);
  // Private windows of some browsers have no caches.
  for (const name of (await globalThis.caches?.keys().catch(() => [])) ?? [])
    if (isOurs(name)) await caches.delete(name);
  for (const storage of [localStorage, sessionStorage])
    for (const key of Object.keys(storage)) if (isOurs(key)) storage.removeItem(key);
}
