// The main thread's handle on the engine, which runs in worker.ts. PLACEHOLDER
import { create } from 'zustand';
import type { Engine, EngineEvent, Problem } from './api';

/** The name of this tab's storage. "?profile=NAME" keeps several accounts in one browser. */
export const profile = 'default';

export interface Runtime {
  /**
   * "other-tab": another tab owns the engine; this one starts when that one closes.
   * "unsupported": the browser or the context lacks a required feature.
   * "evicted": the browser deleted the storage of an account that was set up here.
   * "failed": the database cannot be opened, or the engine crashed.
   */
  phase: 'starting' | 'ready' | 'other-tab' | 'unsupported' | 'evicted' | 'failed';
  problem: Problem | null;
}
export const useRuntime = create<Runtime>(() => ({ phase: 'starting', problem: null }));

/** Calls that are made before the phase is "ready" wait for it. */
export const engine = {} as Engine;

/** Subscribes to one type of event, and returns a function that unsubscribes. */
export function onEvent<T extends EngineEvent['type']>(
  _type: T,
  _listener: (event: Extract<EngineEvent, { type: T }>) => void,
): () => void {
  return () => {};
}

/** Asks the owning tab to close the engine, and starts it in this tab. */
export function takeOver(): void {}

/** Closes the engine, deletes all data of this profile and reloads the page. */
export async function wipe(): Promise<void> {}
