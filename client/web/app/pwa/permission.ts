// The browser's permission to show notifications. All profiles share it.
import { create } from 'zustand';
import { usePreferences } from '../preferences';

// Safari on iOS supports notifications only in an installed app.
const read = () =>
  'Notification' in window && 'serviceWorker' in navigator
    ? Notification.permission
    : 'unsupported';

export const useNotificationPermission = create<NotificationPermission | 'unsupported'>(read);
const refresh = () => useNotificationPermission.setState(read());

export const notificationsEnabled = (): boolean =>
  usePreferences.getState().notifications && useNotificationPermission.getState() === 'granted';

export async function enableNotifications(): Promise<void> {
  usePreferences.setState({ notifications: true });
  await Notification.requestPermission();
  refresh();
}

// Not every browser reports a change that was made in its settings.
addEventListener('focus', refresh);
navigator.permissions?.query({ name: 'notifications' }).then(
  (status) => status.addEventListener('change', refresh),
  () => {},
);
