// Keeps a profile's files in a directory of the origin private file system. Its handles are
// synchronous and exclusive, so they behave like the files of the terminal client.
import { ignoreMissing, whenReleased } from '../../engine/storage';
import { Backend, DATABASE, DATABASE_FILES, type SyncFile } from './backend';

const DELETION_CHECK_MS = 5000;

export class OpfsBackend extends Backend {
  private constructor(private readonly directory: FileSystemDirectoryHandle) {
    super();
  }

  /** Returns null if the directory does not exist and `create` is false. */
  static async open(name: string, create: boolean, onDeleted: () => void) {
    const root = await navigator.storage.getDirectory();
    const directory = await root.getDirectoryHandle(name, { create }).catch(ignoreMissing);
    if (!directory) return null;
    const backend = new OpfsBackend(directory);
    const open = async (file: string) => backend.database.set(file, await backend.open(file, true));
    await Promise.all(DATABASE_FILES.map(open));
    // No event reports the deletion of only the files, and writes to an open file still succeed.
    const onError = (error: Error) => error.name === 'NotFoundError' && onDeleted();
    setInterval(() => directory.getFileHandle(DATABASE).catch(onError), DELETION_CHECK_MS);
    return backend;
  }

  private async resolve(path: string) {
    const [name, parent] = path.split('/').reverse();
    const directory = parent && (await this.directory.getDirectoryHandle(parent, { create: true }));
    return { name, directory: directory || this.directory };
  }

  async open(path: string, create: boolean) {
    const { directory, name } = await this.resolve(path);
    const entry = (await directory.getFileHandle(name, { create })) as unknown as {
      createSyncAccessHandle(): Promise<SyncFile>;
    };
    return whenReleased(() => entry.createSyncAccessHandle());
  }

  async remove(path: string) {
    const { directory, name } = await this.resolve(path);
    await directory.removeEntry(name);
  }

  afterWrites(action: () => void) {
    action();
  }
}
