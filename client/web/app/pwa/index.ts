// The features of an installed app: opening offline, updates and notifications.
import { prepareInstallation } from './install';
import { startNotifications } from './notifications';
import { startPush } from './push';
import { startSound } from './sound';
import { startServiceWorker } from './update';

export function startPwa(): void {
  prepareInstallation();
  startSound();
  // The development server builds no service workers.
  if (import.meta.env.DEV || !navigator.serviceWorker || !navigator.locks) return;
  startServiceWorker().catch((error) => console.warn('cannot register the service worker', error));
  startPush();
  startNotifications();
}
