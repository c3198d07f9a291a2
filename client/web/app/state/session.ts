// The account and the connection state.
import { create } from 'zustand';
import type { Id, Status } from '../engine/api';
import { engine, onEvent, useRuntime } from '../engine/client';

/** The status is null until the engine is ready. */
export const useSession = create<{ status: Status | null }>(() => ({ status: null }));

/** Returns this account's ID. Only for components that are shown after sign-in. */
export const useMe = (): Id => useSession((s) => s.status?.account ?? '');
export const getMe = (): Id => useSession.getState().status?.account ?? '';

/** Calls `load` whenever the engine starts with an account, or gains one. */
export function onSignIn(load: () => void): void {
  if (getMe()) load();
  useSession.subscribe((now, before) => {
    if (now.status?.account && now.status.account !== before.status?.account) load();
  });
}

onEvent('state', ({ status }) => useSession.setState({ status }));
useRuntime.subscribe(async ({ phase }) => {
  // The call fails only if the engine stops, which changes the phase again.
  const status = phase === 'ready' ? await engine.getStatus().catch(() => null) : null;
  if (phase === useRuntime.getState().phase) useSession.setState({ status });
});
