// Describes this device to the account's other ones, and identifies the primary device.
import type { Device } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';

/** Returns true if this device is the primary one among the account's `devices`. */
export const isPrimary = (devices: Device[]) => devices.some((d) => d.current && d.primary);

// A user agent string also names the products that it imitates, so the first match counts.
const BROWSERS = {
  Edge: /Edg/,
  Firefox: /Firefox|FxiOS/,
  Chrome: /Chrome|CriOS/,
  Safari: /Safari/,
};
const SYSTEMS = ['Android', 'iPhone', 'iPad', 'CrOS', 'Windows', 'Mac', 'Linux'];

export function describeBrowser(): string {
  const agent = navigator.userAgent;
  const [browser] = Object.entries(BROWSERS).find(([, pattern]) => pattern.test(agent)) ?? [];
  const system = SYSTEMS.find((name) => agent.includes(name));
  return browser && system
    ? `${browser} (${system.replace('CrOS', 'ChromeOS')})`
    : t('account.link.deviceName');
}

function kindOfDevice(): Device['kind'] {
  const agent = navigator.userAgent;
  if (/iPhone|Android.*Mobile/.test(agent)) return 'phone';
  // Safari on an iPad claims to run on a Mac, and no Mac has a touch screen.
  const tablet = /iPad|Android/.test(agent) || (/Mac/.test(agent) && navigator.maxTouchPoints > 1);
  return tablet ? 'tablet' : 'computer';
}

// A new device is online only after it has merged the account state, which may have its name.
onEvent('state', ({ status }) => {
  if (status.state === 'online')
    engine.describeDevice({ name: describeBrowser(), kind: kindOfDevice() }).catch(() => {});
});
