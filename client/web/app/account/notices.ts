// The engine's security events and warnings that the user has not dismissed yet.
import { create } from 'zustand';
import type { Id, Problem } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { onSignIn } from '../state/session';
import { showToast } from '../ui/toast';

const PREFIX = 'notice/';
const NOTICES_MAX = 100;

// The engine reports these only once, so they are stored. The other security events appear in the
// timeline or in a toast, or need no attention.
const STORED = [
  'alarm',
  'group-conflict',
  'number-changed',
  'server-restored',
  'keys-withdrawn',
  'identity-changed',
  'approval',
  'not-linked',
  'record-lost',
  'inbox-gap',
];

export interface Notice {
  problem: Problem;
  /** The account or group that a security event concerns. A warning has none. */
  id?: Id;
}

export const useNotices = create<Record<string, Notice>>(() => ({}));

const store = (key: string, value: string) =>
  engine.setValue({ key: PREFIX + key, value }).catch(() => {});

export function dismissNotice(key: string): void {
  const { [key]: dismissed, ...rest } = useNotices.getState();
  useNotices.setState(rest, true);
  if (dismissed?.id) void store(key, '');
}

async function isVerified(account: Id) {
  return engine.getSafetyNumber({ account }).then(
    (number) => number.verified,
    () => false,
  );
}

onEvent('security', async ({ id, problem }) => {
  if (problem.name === 'number-moved') showToast(t('settings.account.numberChanged'));
  if (problem.name === 'number-kept') showToast(t('settings.account.numberKept'));
  if (!STORED.includes(problem.name)) return;
  if (problem.name === 'identity-changed' && !(await isVerified(id))) return;
  // The limit is per kind, so that a flood of harmless notices cannot hide an alarm.
  const alike = Object.values(useNotices.getState()).filter((n) => n.problem.name === problem.name);
  if (alike.length >= NOTICES_MAX) return;
  const key = `${problem.name}/${id}`;
  useNotices.setState({ [key]: { id, problem } });
  void store(key, JSON.stringify({ id, problem }));
});

onEvent('warning', ({ problem }) => {
  // The connection banner covers failures of the network and the database for as long as they last.
  if (problem.code !== 'network' && !['disk-full', 'store'].includes(problem.name))
    useNotices.setState({ [problem.code]: { problem } });
});

onSignIn(async () => {
  const values = await engine.getValues({ prefix: PREFIX }).catch(() => ({}));
  for (const value of Object.values(values)) {
    const notice: Notice = JSON.parse(value);
    useNotices.setState({ [`${notice.problem.name}/${notice.id}`]: notice });
  }
});
