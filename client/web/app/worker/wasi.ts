// The WASI calls that libquipu makes (https://wasi.dev, preview 1), on a fixed set of files.
// Opening a file is asynchronous in a browser, so all of them are opened in advance, and an empty
// file stands for one that does not exist.
import type { Wasm, WasmFunctions } from './host';
import type { SyncFile } from './storage/backend';

const MOUNT_POINT = '/data';
const MOUNT_FD = 3;
const FIRST_FILE_FD = 4;
const [EBADF, EIO, ENOENT, ENOSPC, ENOSYS] = [8, 29, 44, 51, 52];
const [DIRECTORY, REGULAR_FILE] = [3, 4];
const CLOCK_REALTIME = 0;

/** Returns the imports of the module "wasi_snapshot_preview1". `log` receives standard error. */
export function wasiImports(
  wasm: Wasm,
  files: Map<string, SyncFile>,
  log: (text: string) => void,
): WasmFunctions {
  const names = [...files.keys()];
  const handles = [...files.values()];
  const view = (pointer: number, size: number) => {
    const bytes = wasm.bytes(pointer, size);
    return new DataView(bytes.buffer, bytes.byteOffset, size);
  };
  const setU32 = (pointer: number, value: number) => view(pointer, 4).setUint32(0, value, true);
  const fdOf = (path: number, size: number) => {
    const index = names.indexOf(wasm.text(path, size));
    return index < 0 ? -1 : FIRST_FILE_FD + index;
  };
  const vector = (iovs: number, index: number) => {
    const entry = view(iovs + 8 * index, 8);
    return wasm.bytes(entry.getUint32(0, true), entry.getUint32(4, true));
  };

  function withFile(fd: number, action: (file: SyncFile) => number | void): number {
    const file = handles[fd - FIRST_FILE_FD];
    try {
      return file ? (action(file) ?? 0) : ENOENT;
    } catch (error) {
      return (error as Error).name === 'QuotaExceededError' ? ENOSPC : EIO;
    }
  }

  const stat = (fd: number, out: number) =>
    withFile(fd, (file) => {
      wasm.bytes(out, 64).fill(0)[16] = REGULAR_FILE;
      view(out, 64).setBigUint64(32, BigInt(file.getSize()), true);
    });

  const calls: WasmFunctions = {
    clock_time_get(clock, _precision, out) {
      const ms = clock === CLOCK_REALTIME ? Date.now() : performance.timeOrigin + performance.now();
      view(out, 8).setBigUint64(0, BigInt(Math.floor(ms * 1000)) * 1000n, true);
      return 0;
    },
    random_get(out, size) {
      crypto.getRandomValues(wasm.bytes(out, size));
      return 0;
    },
    environ_sizes_get(count, size) {
      setU32(count, 0);
      setU32(size, 0);
      return 0;
    },
    proc_exit(status) {
      throw new Error(`the engine exited with status ${status}`);
    },
    fd_write(_fd, iovs, count, out) {
      const parts = Array.from({ length: count }, (_, i) => vector(iovs, i));
      log(parts.map((part) => wasm.text(part.byteOffset, part.length)).join(''));
      setU32(
        out,
        parts.reduce((sum, part) => sum + part.length, 0),
      );
      return 0;
    },
    fd_prestat_get(fd, out) {
      if (fd !== MOUNT_FD) return EBADF;
      setU32(out, 0);
      setU32(out + 4, MOUNT_POINT.length);
      return 0;
    },
    fd_prestat_dir_name(_fd, out, size) {
      new TextEncoder().encodeInto(MOUNT_POINT, wasm.bytes(out, size));
      return 0;
    },
    fd_fdstat_get(fd, out) {
      const allRights = wasm.bytes(out, 24).fill(0xff).fill(0, 0, 8);
      allRights[0] = fd === MOUNT_FD ? DIRECTORY : REGULAR_FILE;
      return 0;
    },
    path_open(_directory, _lookup, path, size, _flags, _rights, _inherited, _fdFlags, out) {
      const fd = fdOf(path, size);
      return withFile(fd, () => setU32(out, fd));
    },
    path_filestat_get: (_directory, _lookup, path, size, out) => stat(fdOf(path, size), out),
    path_unlink_file: (_directory, path, size) =>
      withFile(fdOf(path, size), (file) => {
        file.truncate(0);
        file.flush();
      }),
    fd_filestat_get: stat,
    fd_filestat_set_size: (fd, size) => withFile(fd, (file) => file.truncate(Number(size))),
    // pread() and pwrite() pass one buffer.
    fd_pread: (fd, iovs, _count, at, out) =>
      withFile(fd, (file) => setU32(out, file.read(vector(iovs, 0), { at: Number(at) }))),
    fd_pwrite: (fd, iovs, _count, at, out) =>
      withFile(fd, (file) => {
        const data = vector(iovs, 0);
        if (file.write(data, { at: Number(at) }) !== data.length) return ENOSPC;
        setU32(out, data.length);
      }),
    fd_sync: (fd) => withFile(fd, (file) => void file.flush()),
    fd_close: () => 0,
  };
  // The C library links further calls that libquipu never makes.
  return new Proxy(calls, { get: (_, name: string) => calls[name] ?? (() => ENOSYS) });
}
