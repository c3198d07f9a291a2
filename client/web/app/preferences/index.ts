// Display settings. They are not secret, and are needed before the engine starts.
import { create } from 'zustand';
import { persist } from 'zustand/middleware';
import { profile } from '../engine/client';

export interface Preferences {
  theme: 'system' | 'light' | 'dark';
  /** A key of LANGUAGES, or "" for the browser's language. */
  language: string;
  enterSends: boolean;
  /** Sends calls through the TURN server, which hides this device's address from the peer. */
  relayCalls: boolean;
  /** Takes effect only with the browser's permission. */
  notifications: boolean;
  notificationPreview: 'all' | 'name' | 'none';
  sounds: boolean;
  /** The IDs of the chosen devices, or "" for the system's default. */
  microphone: string;
  camera: string;
  speaker: string;
  /** The inactivity after which the app lock closes, if it is on. */
  lockAfterS: number;
}

export const usePreferences = create<Preferences>()(
  persist(
    (): Preferences => ({
      theme: 'system',
      language: '',
      enterSends: true,
      relayCalls: false,
      notifications: true,
      notificationPreview: 'all',
      sounds: true,
      microphone: '',
      camera: '',
      speaker: '',
      lockAfterS: 300,
    }),
    {
      name: `quipu/${profile}/preferences`,
    },
  ),
);

// A tab that takes the engine over must not use, or store again, the settings that it started with.
// A page in the back/forward cache misses the "storage" events.
for (const type of ['storage', 'pageshow'])
  addEventListener(type, () => void usePreferences.persist.rehydrate());

const applyTheme = ({ theme }: Preferences) => (document.documentElement.dataset.theme = theme);
applyTheme(usePreferences.getState());
usePreferences.subscribe(applyTheme);
