// Whether the screens that register or link this device are shown.
import { create } from 'zustand';
import { engine } from '../engine/client';

/**
 * The account exists before the last of these screens, and a stopped device that starts over has
 * one throughout. They therefore stay open until closeSetup() is called.
 */
export const useSetupOpen = create<boolean>(() => false);
export const openSetup = () => useSetupOpen.setState(true);
export const closeSetup = () => useSetupOpen.setState(false);

/**
 * Runs the operation that gives this device its account. The operation can fail after it has done
 * so, while it publishes the keys. The engine retries that by itself, so it counts as success.
 */
export async function installDevice<T>(operation: () => Promise<T>): Promise<T | undefined> {
  try {
    return await operation();
  } catch (error) {
    const { state } = await engine.getStatus();
    if (state === 'no_account' || state === 'stopped') throw error;
  } finally {
    void engine.connect().catch(() => {});
  }
}
