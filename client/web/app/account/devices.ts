// Identifies the account's primary device, for the screens that depend on it.
import type { Device } from '../engine/api';

/** Returns true if this device is the primary one among the account's `devices`. */
export const isPrimary = (devices: Device[]) => devices.some((d) => d.current && d.primary);
