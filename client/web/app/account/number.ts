// The account's phone number. The server keeps only a hash, so the device that registered the
// number keeps a record.
import { engine } from '../engine/client';

const ownKey = async () => `number/${(await engine.getStatus()).account}`;

export async function rememberNumber(number: string): Promise<void> {
  await engine.setValue({ key: await ownKey(), value: await engine.normalizeNumber({ number }) });
}

/** Returns undefined on a linked device. */
export async function readNumber(): Promise<string | undefined> {
  const key = await ownKey();
  return (await engine.getValues({ prefix: key }))[key];
}
