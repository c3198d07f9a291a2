// The registration lock. The server does not report whether it is set, but only the primary device
// can change it, so that device keeps a record.
import { engine } from '../engine/client';

const KEY = 'registration-lock';

export const hasPin = async () => KEY in (await engine.getValues({ prefix: KEY }));

export const rememberPin = (isSet: boolean) =>
  engine.setValue({ key: KEY, value: isSet ? 'set' : '' }).catch(() => {});

export async function setPin(pin: string | null): Promise<void> {
  await engine.setRegistrationLock({ pin });
  await rememberPin(!!pin);
}
