// The messages between the main thread (client.ts) and the worker (worker.ts).
import { EngineError, type EngineEvent, type ErrorCode, type Problem } from './api';

export interface StartOptions {
  profile: string;
  baseUrl: string;
  /** This profile had an account, so missing storage means that the browser deleted it. */
  hadAccount: boolean;
  /** Of the storage that this page has used before, or "". */
  storageId: string;
  /** From the report with which the previous worker ended, or 0. */
  missingBytes: number;
  /** From the previous worker's report, so that a restart does not ask for the passphrase. */
  unlockedKey: Uint8Array<ArrayBuffer> | null;
}

export type Request =
  | ({ type: 'start' } & StartOptions)
  | { type: 'call'; id: number; method: string; params: unknown }
  | { type: 'cancel'; id: number }
  | { type: 'unlock'; passphrase: string }
  /** See quipu_check_connection(). */
  | { type: 'check-connection' }
  /** The network is gone, so the connection is probably dead. */
  | { type: 'offline' }
  | { type: 'close' };

export interface Outcome {
  id: number;
  result?: unknown;
  problem?: Problem;
}

export type EndPhase = 'unsupported' | 'evicted' | 'failed';

export type End =
  | { end: EndPhase | 'closed' | 'replaced'; problem?: Problem }
  /** The engine's state is ahead of the storage, which lacks this much space. */
  | { end: 'lost'; missingBytes: number };

/** The worker posts arrays of these. After `end`, the main thread terminates it. */
export type Report =
  | Outcome
  | { event: EngineEvent }
  | { ready: true; storageId: string; ephemeral: boolean }
  | { full: false }
  /** The worker waits for an `unlock` request. The problem is that of the previous one. */
  | { locked: true; problem: Problem | null }
  /** The database key if the app lock is on, and otherwise null. */
  | Pick<StartOptions, 'unlockedKey'>
  | End;

/** Starts the names of all of a profile's locks, databases, caches and localStorage keys. */
export const storagePrefix = (profile: string) => `quipu/${profile}/`;

export const engineError = (code: ErrorCode, name: string, message: string) =>
  new EngineError({ code, name, message });

export const canceled = () => engineError('canceled', 'canceled', 'the operation was canceled');

export const DISK_FULL: Problem = {
  code: 'storage',
  name: 'disk-full',
  message: "the browser's storage is full",
};

export function toProblem(error: unknown): Problem {
  if (error instanceof EngineError) return error.problem;
  if (error instanceof DOMException && error.name === 'AbortError') return canceled().problem;
  if (error instanceof DOMException && error.name === 'QuotaExceededError') return DISK_FULL;
  return { code: 'stopped', name: 'crashed', message: String(error) };
}

/** The calls that await their outcome. IDs start at `nextId`. */
export class PendingCalls {
  private readonly calls = new Map<number, (outcome: Outcome) => void>();

  constructor(private nextId: number) {}

  /** Passes a new ID to `start`, and to `cancel` if the signal aborts before the outcome. */
  add<T>(start: (id: number) => void, cancel: (id: number) => void, signal?: AbortSignal) {
    return new Promise<T>((resolve, reject) => {
      if (signal?.aborted) throw canceled();
      const id = this.nextId++;
      const onAbort = () => cancel(id);
      start(id);
      signal?.addEventListener('abort', onAbort);
      this.calls.set(id, ({ result, problem }) => {
        signal?.removeEventListener('abort', onAbort);
        if (problem) reject(new EngineError(problem));
        else resolve(result as T);
      });
    });
  }

  /** Returns false if the ID is unknown. */
  settle(outcome: Outcome): boolean {
    this.calls.get(outcome.id)?.(outcome);
    return this.calls.delete(outcome.id);
  }

  failAll(problem: Problem, except: (id: number) => boolean): void {
    for (const id of [...this.calls.keys()]) if (!except(id)) this.settle({ id, problem });
  }
}
