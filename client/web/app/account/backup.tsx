// The state of the automatic backup, and the parts that registration and the settings share.
import { Copy, Download, TriangleAlert } from 'lucide-react';
import { useEffect, useState } from 'react';
import { create } from 'zustand';
import type { Backup } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { onSignIn } from '../state/session';
import { copyText } from '../ui/clipboard';
import { Button, ChoiceRow, ErrorText, useAction } from '../ui/controls';
import { saveFile } from '../ui/save';
import { showError } from '../ui/toast';

/** Null until this device has an account. */
export const useBackup = create<Backup | null>(() => null);

const load = () => void engine.getBackup().then(useBackup.setState, () => {});
onSignIn(load);
onEvent('backup', load);

export const describeRestore = ({ restored, messages }: Backup) =>
  t('backup.restoring', { done: formatNumber(restored), total: formatNumber(messages) });

export const Warning = ({ children }: { children: string }) => (
  <p className="account-note" role="alert" data-warning>
    <TriangleAlert size={16} aria-hidden />
    {children}
  </p>
);

export const RecoveryKey = ({ value }: { value: string }) => (
  <>
    <p className="account-key" dir="ltr" role="group" aria-label={t('backup.key.label')}>
      {value.split('-').map((group, i) => (
        <span key={i}>{group} </span>
      ))}
    </p>
    <div className="account-key-actions">
      <Button variant="text" onClick={() => copyText(value)}>
        <Copy size={16} aria-hidden />
        {t('common.copy')}
      </Button>
      <Button variant="text" onClick={() => saveFile(`${value}\n`, 'quipu-recovery-key.txt')}>
        <Download size={16} aria-hidden />
        {t('backup.key.save')}
      </Button>
    </div>
  </>
);

/** Returns the contents and the submit handler of a form that starts a backup under a new key. */
export function useNewRecoveryKey(onStarted: () => void) {
  const [key, setKey] = useState('');
  const [saved, setSaved] = useState(false);
  const { busy, error, run } = useAction();
  useEffect(() => void engine.newRecoveryKey().then(setKey, showError), []);
  const submit = () => run(() => engine.setBackup({ key }).then(onStarted));
  const fields = key && (
    <>
      <RecoveryKey value={key} />
      <ChoiceRow
        type="checkbox"
        title={t('backup.key.saved')}
        checked={saved}
        onChange={setSaved}
      />
      <ErrorText error={error} />
      <Button type="submit" variant="primary" busy={busy} disabled={!saved}>
        {t('backup.turnOn')}
      </Button>
    </>
  );
  return { fields, submit };
}
