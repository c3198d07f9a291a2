// The account's phone number. The server keeps only a hash, so the device that registered the
// number keeps a record.
import { engine } from '../engine/client';

const ownKey = async () => `number/${(await engine.getStatus()).account}`;

export async function rememberNumber(number: string): Promise<void> {
  await engine.setValue({ key: await ownKey(), value: await engine.normalizeNumber({ number }) });
}

/** The engine has the number too, once the primary device has been online with it. */
export async function readNumber(): Promise<string | undefined> {
  const key = await ownKey();
  const { account } = await engine.getStatus();
  const shared = (await engine.getPeer({ id: account! })).number;
  return shared || (await engine.getValues({ prefix: key }))[key];
}
