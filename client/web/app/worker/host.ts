// The interface for worker code that complements the C code in client/web/wasm/host/.
import type { Backend } from './storage/backend';

/* WebAssembly functions take and return numbers, or BigInt for 64-bit integers. */
export type WasmFunctions = Record<string, (...args: any[]) => any>;

export interface Wasm {
  /**
   * Calls the functions that are marked WASM_EXPORT, and schedules runtime_run() afterwards. Must not
   * be used from within an import. A trap ends the engine.
   */
  enter<T>(action: (exports: WasmFunctions) => T): T;
  /** True once the engine has ended. The outcomes of its requests must then be dropped. */
  readonly halted: boolean;
  /** Schedules runtime_run(). May be used from within an import. */
  readonly wake: () => void;
  /** Returns a view of the instance's memory, which is valid until the next call into it. */
  bytes(pointer: number, size: number): Uint8Array<ArrayBuffer>;
  /** Decodes UTF-8. Without `size`, the string ends at the first NUL. */
  text(pointer: number, size?: number): string;
  /**
   * Copies data into the instance's memory for the duration of `action`, followed by a NUL, and
   * wipes it afterwards. Must not be used from within an import.
   */
  lend<T>(data: string | Uint8Array, action: (pointer: number, size: number) => T): T;
}

export interface Host {
  /** Usable once the instance has been loaded. */
  wasm: Wasm;
  /** The URL of the app and of the gateway, with a trailing slash. */
  baseUrl: string;
  /** The profile's files. wipe() deletes all of them. */
  backend: Backend;
  /** Runs a method of the bridge. Rejects with an EngineError. */
  call<T>(method: string, params?: unknown, signal?: AbortSignal): Promise<T>;
}

/**
 * Methods of `Engine` that the worker implements instead of the bridge. Parameters and results are
 * structured clones, so they may contain a File or a Blob. They fail by throwing an EngineError.
 */
export type Methods = Record<string, (params: any, signal: AbortSignal) => unknown>;
