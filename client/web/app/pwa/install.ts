// Installation of the app on the home screen or the desktop.
import { create } from 'zustand';
import { profile } from '../engine/client';
import { usePreferences } from '../preferences';

type InstallPrompt = Event & { prompt(): Promise<unknown> };

/** `prompt` is set while the browser lets the page start the installation. */
export const useInstall = create<{ installed: boolean; prompt?: InstallPrompt }>(() => ({
  installed: matchMedia('(display-mode: standalone)').matches,
}));

export async function install(): Promise<void> {
  const { prompt } = useInstall.getState();
  useInstall.setState({ prompt: undefined });
  await prompt?.prompt();
}

/** The service worker adapts the manifest to a profile, so that each installs as its own app. */
function linkManifest() {
  const link = document.createElement('link');
  link.rel = 'manifest';
  link.href = `manifest.webmanifest${profile === 'default' ? '' : `?profile=${profile}`}`;
  const add = () => document.head.append(link);
  if (profile === 'default' || navigator.serviceWorker?.controller) add();
  else navigator.serviceWorker?.addEventListener('controllerchange', add, { once: true });
}

/** Makes the browser's own bars follow the theme. */
function updateThemeColor() {
  const meta = document.querySelector<HTMLMetaElement>('meta[name=theme-color]')!;
  meta.content = getComputedStyle(document.body).backgroundColor;
}

export function prepareInstallation(): void {
  addEventListener('beforeinstallprompt', (e) =>
    useInstall.setState({ prompt: e as InstallPrompt }),
  );
  addEventListener('appinstalled', () => useInstall.setState({ installed: true }));
  // A tab can be moved into the installed app's window, and back.
  matchMedia('(display-mode: standalone)').addEventListener('change', ({ matches }) =>
    useInstall.setState({ installed: matches }),
  );
  linkManifest();
  updateThemeColor();
  usePreferences.subscribe(updateThemeColor);
  matchMedia('(prefers-color-scheme: dark)').addEventListener('change', updateThemeColor);
}
