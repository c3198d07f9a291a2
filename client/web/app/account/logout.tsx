// Logging out, which deletes everything that this profile has stored in the browser.
import { useState } from 'react';
import { engine, wipe } from '../engine/client';
import { t } from '../i18n';
import { formatDateTime } from '../i18n/format';
import { removeNotificationWorker } from '../pwa/push';
import { useSession } from '../state/session';
import { Button, ErrorText, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { useBackup, Warning } from './backup';
import { isPrimary } from './devices';

const LOGOUT_TIMEOUT_MS = 10_000;

export async function deleteLocalData(): Promise<void> {
  await removeNotificationWorker().catch(() => {});
  await wipe();
}

const isStopped = () => useSession.getState().status?.state === 'stopped';

function Logout({ warnings, close }: { warnings: string[]; close: () => void }) {
  const [unreachable, setUnreachable] = useState(false);
  const { busy, error, run } = useAction();
  const confirm = () =>
    run(async () => {
      try {
        if (!unreachable) await engine.logout(undefined, AbortSignal.timeout(LOGOUT_TIMEOUT_MS));
      } catch {
        if (!isStopped()) return setUnreachable(true);
      }
      await deleteLocalData();
    });
  return (
    <Dialog
      title={t('account.logout.title')}
      onClose={close}
      actions={
        <>
          <Button onClick={close} disabled={busy} data-autofocus>
            {t('common.cancel')}
          </Button>
          <Button variant="danger" busy={busy} onClick={confirm}>
            {t(unreachable ? 'account.logout.anyway' : 'account.logout.action')}
          </Button>
        </>
      }
    >
      <p>{t('account.logout.text')}</p>
      {[...warnings, ...(unreachable ? [t('account.logout.unreachable')] : [])].map((warning) => (
        <Warning key={warning}>{warning}</Warning>
      ))}
      <ErrorText error={error} />
    </Dialog>
  );
}

/** Asks for confirmation, then ends this device's access to the account and deletes its data. */
export async function logOut(): Promise<void> {
  // A damaged database must not prevent its own deletion.
  const count = await engine.pendingCount().catch(() => 0);
  const devices = await engine.getDevices().catch(() => []);
  const warnings: string[] = [];
  if (count) warnings.push(t('account.logout.unsent', { count }));
  const backupMs = useBackup.getState()?.timeMs;
  if (!isStopped() && isPrimary(devices)) {
    warnings.push(
      backupMs
        ? t('backup.logout', { date: formatDateTime(backupMs) })
        : t('account.logout.primary'),
    );
  }
  await showDialog((close) => <Logout warnings={warnings} close={() => close()} />);
}
