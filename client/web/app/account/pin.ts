// The registration lock. The server does not report whether it is set, but only the primary device
// can change it, so that device keeps a record.
import { engine, onEvent } from '../engine/client';
import { isPrimary } from './devices';

const KEY = 'registration-lock';

/** Returns undefined if the lock was last changed while another device was the primary one. */
export async function hasPin(): Promise<boolean | undefined> {
  const record = (await engine.getValues({ prefix: KEY }))[KEY];
  return record === 'unknown' ? undefined : !!record;
}

export const rememberPin = (isSet: boolean) =>
  engine.setValue({ key: KEY, value: isSet ? 'set' : '' }).catch(() => {});

export async function setPin(pin: string | null): Promise<void> {
  await engine.setRegistrationLock({ pin });
  await rememberPin(!!pin);
}

async function forgetOnLinkedDevice() {
  const devices = await engine.getDevices();
  if (devices.length && !isPrimary(devices)) await engine.setValue({ key: KEY, value: 'unknown' });
}

onEvent(
  'state',
  ({ status }) => status.state === 'online' && forgetOnLinkedDevice().catch(() => {}),
);
onEvent(
  'security',
  ({ problem }) => problem.name === 'devices-changed' && forgetOnLinkedDevice().catch(() => {}),
);
