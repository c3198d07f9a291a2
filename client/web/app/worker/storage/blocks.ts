// A file as blocks of a fixed size, which an object store holds under the keys [path, index]. The
// last block is stored without its padding, so the blocks also determine the file's size.
import { completion } from '../../engine/storage';

/** A Blob is a handle on data that the browser keeps on disk. */
type Block = Uint8Array<ArrayBuffer> | Blob;

declare const FileReaderSync: new () => { readAsArrayBuffer(blob: Blob): ArrayBuffer };

const sizeOf = (block: Block) => (block instanceof Blob ? block.size : block.length);

export const blocksOf = (path: string, first = 0, last = Infinity) =>
  IDBKeyRange.bound([path, first], [path, last]);

export class BlockFile {
  size: number;
  /** The indexes of the blocks that have changed since the last save(). */
  readonly dirty = new Set<number>();
  private shrunk = false;
  private lastRead?: { blob: Blob; bytes: Uint8Array };

  private constructor(
    private readonly path: string,
    private readonly blockSize: number,
    private readonly blocks: Block[],
  ) {
    this.size = blocks.reduce((sum, block) => sum + sizeOf(block), 0);
  }

  /** A file that does not exist is empty. */
  static async load(store: IDBObjectStore, path: string, blockSize: number) {
    return new BlockFile(path, blockSize, await completion(store.getAll(blocksOf(path))));
  }

  get changed(): boolean {
    return this.shrunk || this.dirty.size > 0;
  }

  private bytesOf(index: number): Uint8Array {
    const blob = this.blocks[index] ?? new Uint8Array();
    if (!(blob instanceof Blob)) return blob;
    if (this.lastRead?.blob !== blob)
      this.lastRead = { blob, bytes: new Uint8Array(new FileReaderSync().readAsArrayBuffer(blob)) };
    return this.lastRead.bytes;
  }

  /** Returns a block with its padding, for modification. */
  private edit(index: number): Uint8Array {
    let block = this.blocks[index];
    if (!(block instanceof Uint8Array) || block.length < this.blockSize) {
      block = new Uint8Array(this.blockSize);
      block.set(this.bytesOf(index));
    }
    this.dirty.add(index);
    return (this.blocks[index] = block);
  }

  /** Splits `buffer`, which corresponds to the file's bytes from `at` on, at block boundaries. */
  private *split(buffer: Uint8Array, at: number) {
    for (let done = 0; done < buffer.length;) {
      const offset = (at + done) % this.blockSize;
      const part = buffer.subarray(done, done + this.blockSize - offset);
      yield { index: Math.floor((at + done) / this.blockSize), offset, part };
      done += part.length;
    }
  }

  read(buffer: Uint8Array, at: number): number {
    const wanted = buffer.subarray(0, Math.max(0, this.size - at));
    for (const { index, offset, part } of this.split(wanted, at))
      part.set(this.bytesOf(index).subarray(offset, offset + part.length));
    return wanted.length;
  }

  write(buffer: Uint8Array, at: number): number {
    if (at + buffer.length > this.size) this.resize(at + buffer.length);
    for (const { index, offset, part } of this.split(buffer, at))
      this.edit(index).set(part, offset);
    return buffer.length;
  }

  resize(size: number): void {
    const { blockSize } = this;
    const count = Math.ceil(size / blockSize);
    for (let i = Math.floor(Math.min(size, this.size) / blockSize); i < count; i++) this.edit(i);
    if (size < this.size) {
      if (size % blockSize) this.edit(count - 1).fill(0, size % blockSize);
      for (const index of this.dirty) if (index >= count) this.dirty.delete(index);
      this.blocks.length = count;
      this.shrunk = true;
    }
    this.size = size;
  }

  /** Adds the changes to a transaction. If that fails, the file must not be saved again. */
  save(store: IDBObjectStore, asBlobs = false): void {
    const { path, blockSize } = this;
    if (this.shrunk) store.delete(blocksOf(path, this.blocks.length));
    for (const index of this.dirty) {
      const end = Math.min(blockSize, this.size - index * blockSize);
      const bytes = this.bytesOf(index).slice(0, end);
      store.put(asBlobs ? new Blob([bytes]) : bytes, [path, index]);
    }
    this.dirty.clear();
    this.shrunk = false;
  }

  /** Frees the memory of a block that was saved as a Blob, unless it is likely to change again. */
  async unload(store: IDBObjectStore, index: number): Promise<void> {
    const stored = await completion<Blob | undefined>(store.get([this.path, index]));
    if (stored?.size === this.blockSize && index < this.blocks.length && !this.dirty.has(index))
      this.blocks[index] = stored;
  }
}
