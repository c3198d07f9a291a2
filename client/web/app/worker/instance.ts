// The WebAssembly instance of libquipu: access to its memory, and the scheduling of runtime_run().
import type { Wasm, WasmFunctions } from './host';
import { engineError } from '../engine/protocol';

const encoder = new TextEncoder();
const decoder = new TextDecoder('utf-8', { ignoreBOM: true });

export class Instance implements Wasm {
  private exports: WasmFunctions | null = null; // null before load() and after halt()
  private memory!: WebAssembly.Memory;
  private running = false;
  private runQueued = false;
  private timer = 0;
  // A message runs after the input that is already queued, so one commit covers all of that input.
  // Unlike a timer, it has no minimum delay.
  private readonly wakeup = new MessageChannel();

  constructor(private readonly onTrap: (error: unknown) => void) {
    this.wakeup.port1.onmessage = () => {
      this.runQueued = false;
      this.run();
    };
  }

  async load(module: WebAssembly.Module, imports: WebAssembly.Imports): Promise<void> {
    const { exports } = await WebAssembly.instantiate(module, imports);
    this.memory = exports.memory as WebAssembly.Memory;
    this.exports = exports as WasmFunctions;
    this.exports._initialize();
  }

  /** Starts calling runtime_run(). The device must be open. */
  start(): void {
    this.running = true;
    this.run();
  }

  /** Prevents any further call into the instance. */
  halt(): void {
    this.running = false;
    this.exports = null;
  }

  get halted(): boolean {
    return !this.exports;
  }

  enter<T>(action: (exports: WasmFunctions) => T): T {
    this.wake();
    return this.guard(action);
  }

  bytes(pointer: number, size: number): Uint8Array<ArrayBuffer> {
    return new Uint8Array(this.memory.buffer, pointer >>> 0, size);
  }

  text(pointer: number, size?: number): string {
    size ??= new Uint8Array(this.memory.buffer, pointer >>> 0).indexOf(0);
    return decoder.decode(this.bytes(pointer, size));
  }

  lend<T>(data: string | Uint8Array, action: (pointer: number, size: number) => T): T {
    const bytes = typeof data === 'string' ? encoder.encode(data) : data;
    const pointer = this.guard((exports) => exports.xcalloc(1, bytes.length + 1));
    this.bytes(pointer, bytes.length).set(bytes);
    try {
      return action(pointer, bytes.length);
    } finally {
      this.bytes(pointer, bytes.length).fill(0);
      this.exports?.free(pointer);
    }
  }

  /** An exception that unwinds C frames leaves the instance inconsistent, so it is fatal. */
  private guard<T>(action: (exports: WasmFunctions) => T): T {
    if (!this.exports) throw engineError('stopped', 'crashed', 'the engine is not running');
    try {
      return action(this.exports);
    } catch (error) {
      this.halt();
      this.onTrap(error);
      throw error;
    }
  }

  readonly wake = (): void => {
    if (!this.running || this.runQueued) return;
    this.runQueued = true;
    this.wakeup.port2.postMessage(null);
  };

  private run(): void {
    if (!this.running) return;
    clearTimeout(this.timer);
    const delayMs = this.guard((exports) => exports.run());
    if (delayMs) this.timer = setTimeout(() => this.run(), delayMs);
    else this.wake();
  }
}
