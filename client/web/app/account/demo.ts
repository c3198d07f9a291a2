// The demo logins that `make run` prints: "?profile=alice#demo=KEY". The link registers a fictional
// phone number, for which a server in development mode reveals the code (gateway/auth/demo.h).
import { create } from 'zustand';
import { engine, onEvent, profile, wipe } from '../engine/client';
import { t } from '../i18n';
import { clearFragment } from '../state/navigation';
import { onSignIn } from '../state/session';
import { showError, showToast } from '../ui/toast';
import { errorName } from './errors';
import { rememberNumber } from './number';

const ALICE = { name: 'Alice', number: '+12025550101' };
const BOB = { name: 'Bob', number: '+12025550102' };
const [me, friend] = profile === 'alice' ? [ALICE, BOB] : profile === 'bob' ? [BOB, ALICE] : [];

const keyInUrl = () => me && new URLSearchParams(location.hash.slice(1)).get('demo');

/** While a demo link signs in, the registration screens should stay hidden. */
export const useDemo = create(() => ({ signingIn: !!keyInUrl() }));

/** Returns the latest code, "" if there is none, or null if the server rejects the key. */
async function fetchCode(key: string): Promise<string | null> {
  const response = await fetch('v1/demo', {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ key, number: me!.number }),
  });
  return response.ok ? (await response.json()).code : null;
}

const stored = () => engine.getValues({ prefix: 'demo/' });

/** Adds the other demo user as a contact. Returns null if that user has not signed in yet. */
async function addFriend(): Promise<string | null> {
  const [account] = await engine.find({ numbers: [friend!.number] });
  if (!account) return null;
  await engine.refreshKeys({ account });
  await engine.setContact({ account, name: friend!.name });
  await engine.setValue({ key: 'demo/introduced', value: account });
  return account;
}

async function signIn(key: string): Promise<void> {
  // Nothing changes until the server has accepted the key, so a forged link deletes nothing.
  if ((await fetchCode(key)) === null) return showToast(t('demo.invalid'));
  const { account } = await engine.getStatus();
  const previousKey = (await stored())['demo/key'];
  if (account && !previousKey) return showToast(t('demo.profileInUse'));
  if (previousKey && previousKey !== key) {
    // The server's data was deleted. The page reloads with the link still in its URL.
    await wipe(location.hash);
    return new Promise(() => {});
  }
  // Opening the link in another browser moves the account there, and stops this device.
  if (account && (await settledState()) !== 'stopped') return;
  await engine.setValue({ key: 'demo/key', value: key });
  await engine.registerStart({ number: me!.number });
  const params = { code: (await fetchCode(key)) ?? '', name: me!.name };
  await engine.registerFinish(params).catch(async (error) => {
    // The link cannot ask for a recovery key, so it leaves any backup unused.
    if (errorName(error) !== 'backup-exists') throw error;
    await engine.registerRestore({});
    await engine.registerFinish(params);
  });
  await rememberNumber(me!.number);
  await engine.connect();
  if ((await stored())['demo/introduced']) return;
  const conversation = await addFriend().catch(() => null);
  if (conversation) await engine.send({ conversation, text: t('demo.greeting', me) });
  else showToast(t('demo.openOtherLink', friend));
}

/** Waits until the server has accepted or rejected this device. */
function settledState(): Promise<string> {
  return new Promise((resolve) => {
    const check = ({ state }: { state: string }) => {
      if (state !== 'online' && state !== 'stopped') return;
      unsubscribe();
      resolve(state);
    };
    const unsubscribe = onEvent('state', ({ status }) => check(status));
    void engine.getStatus().then(check);
  });
}

async function followLink(): Promise<void> {
  const key = keyInUrl();
  if (!key) return;
  useDemo.setState({ signingIn: true });
  await signIn(key).catch(showError);
  clearFragment();
  useDemo.setState({ signingIn: false });
}

/** The user who signs in second sends a greeting, upon which the first one adds the contact. */
async function awaitGreeting(): Promise<void> {
  const values = await stored();
  if (!values['demo/key'] || values['demo/introduced']) return;
  const unsubscribe = onEvent('messages', async ({ added }) => {
    if (!added.some(({ delivery }) => delivery === 'incoming')) return;
    if (await addFriend().catch(() => null)) unsubscribe();
  });
}

export function startDemo(): void {
  if (!me) return;
  onSignIn(awaitGreeting);
  addEventListener('hashchange', followLink);
  void followLink();
}
