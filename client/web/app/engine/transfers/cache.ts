// Encrypted attachments in the origin private file system, complete or partial, named by their ID.
// Their keys exist only in the database. The least recently used files are evicted.
import type { Host } from '../extension';

const BYTES_MAX = 512 << 20;
const FILES_MAX = 2000;
/** The cache must leave space for the database. */
const SHARE_OF_FREE_SPACE = 0.25;

export class Cache {
  /** The final size of each file, from the least to the most recently used. */
  private readonly sizes = new Map<number, number>();
  /** Files that are being read or written. */
  readonly pinned = new Set<number>();

  private constructor(
    private readonly host: Host,
    private readonly directory: FileSystemDirectoryHandle,
  ) {}

  static async open(host: Host): Promise<Cache> {
    const directory = await host.directory.getDirectoryHandle('attachments', { create: true });
    const cache = new Cache(host, directory);
    const reads = [];
    for await (const entry of directory.values())
      reads.push((entry as FileSystemFileHandle).getFile());
    const files = await Promise.all(reads);
    for (const file of files.sort((a, b) => a.lastModified - b.lastModified))
      cache.sizes.set(Number(file.name), file.size);
    return cache;
  }

  /** Makes space for a file of `size` bytes. Returns false if it must not be cached. */
  private async reserve(id: number, size: number): Promise<boolean> {
    const known = this.sizes.get(id) === size;
    this.sizes.delete(id);
    if (!known) {
      const { quota = Infinity, usage = 0 } = await navigator.storage.estimate();
      let used = [...this.sizes.values()].reduce((sum, n) => sum + n, 0);
      const limit = Math.min(BYTES_MAX, (quota - usage + used) * SHARE_OF_FREE_SPACE);
      if (size > limit) return false;
      for (const [other, otherSize] of [...this.sizes]) {
        if (used + size <= limit && this.sizes.size < FILES_MAX) break;
        if (this.pinned.has(other)) continue;
        used -= otherSize;
        await this.remove(other);
      }
    }
    this.sizes.set(id, size);
    return true;
  }

  /** Returns the file of an attachment, which may be new, or nothing if there is no space. */
  async file(id: number, size: number): Promise<FileSystemFileHandle | undefined> {
    if (await this.reserve(id, size))
      return this.directory.getFileHandle(String(id), { create: true });
    await this.remove(id);
  }

  /** Takes over a staging file if there is space, so that the sender need not download it. */
  async adopt(id: number, file: FileSystemFileHandle) {
    type Movable = { move(directory: FileSystemDirectoryHandle, name: string): Promise<void> };
    if (await this.reserve(id, (await file.getFile()).size))
      await (file as unknown as Movable).move(this.directory, String(id));
  }

  async remove(id: number) {
    this.sizes.delete(id);
    await this.directory.removeEntry(String(id)).catch(() => {});
  }

  /** Removes the files of deleted and expired messages. */
  async sweep() {
    const attachments = [...this.sizes.keys()].filter((id) => !this.pinned.has(id));
    if (!attachments.length) return;
    for (const id of await this.host.call<number[]>('missingAttachments', { attachments }))
      await this.remove(id);
  }
}
