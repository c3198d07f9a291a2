// The steps of a registration that has found a backup, and the offer to start one.
import { ArchiveRestore, CloudUpload, TriangleAlert } from 'lucide-react';
import { useState } from 'react';
import type { FoundBackup } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatDateTime, formatNumber } from '../i18n/format';
import { Button, ErrorText, Field, useAction } from '../ui/controls';
import { useNewRecoveryKey, Warning } from './backup';
import { toAsciiDigits } from './fields';
import { Step } from './Frame';

/** `onChosen` continues the registration. Nothing changes on the server before that. */
export function RestoreBackup(props: {
  onBack: () => void;
  onChosen: (restores: boolean) => Promise<void>;
}) {
  const [key, setKey] = useState('');
  const [choice, setChoice] = useState<FoundBackup | 'skip'>();
  const { busy, error, run } = useAction();
  const show = (next?: 'skip') => () => busy || run(async () => setChoice(next));
  // This step stays only if the server has offered the backup again, which needs a new choice.
  const proceed = (restores: boolean) => props.onChosen(restores).then(() => setChoice(undefined));

  if (!choice) {
    return (
      <Step
        key="key"
        icon={ArchiveRestore}
        title={t('backup.restore.title')}
        text={t('backup.restore.text')}
        onBack={props.onBack}
        onSubmit={() => run(() => engine.registerRestore({ key }).then(setChoice))}
      >
        <Field
          label={t('backup.key.label')}
          error={error}
          value={key}
          onChange={(e) => setKey(toAsciiDigits(e.target.value))}
          dir="ltr"
          autoComplete="off"
          autoCapitalize="characters"
          spellCheck={false}
          autoFocus
        />
        <Button type="submit" variant="primary" busy={busy} disabled={!key.trim()}>
          {t('common.next')}
        </Button>
        <Button variant="text" onClick={show('skip')}>
          {t('backup.skip.open')}
        </Button>
      </Step>
    );
  }
  if (choice === 'skip') {
    return (
      <Step
        key="skip"
        icon={TriangleAlert}
        title={t('backup.skip.title')}
        text={t('backup.skip.text')}
        onBack={show()}
        onSubmit={() => run(() => engine.registerRestore({}).then(() => proceed(false)))}
      >
        <ErrorText error={error} />
        <Button type="submit" variant="danger" busy={busy}>
          {t('backup.skip.action')}
        </Button>
      </Step>
    );
  }
  return (
    <Step
      key="found"
      icon={ArchiveRestore}
      title={t('backup.found.title')}
      text={t('backup.found.text', {
        date: formatDateTime(choice.timeMs),
        n: formatNumber(choice.messages),
      })}
      onBack={show()}
      onSubmit={() => run(() => proceed(true))}
    >
      <p className="account-note">{t('backup.found.replaces')}</p>
      {choice.outdated && <Warning>{t('backup.found.outdated')}</Warning>}
      {!choice.keepsIdentity && <Warning>{t('backup.found.newIdentity')}</Warning>}
      <ErrorText error={error} />
      <Button type="submit" variant="primary" busy={busy}>
        {t('backup.found.action')}
      </Button>
    </Step>
  );
}

export function BackupOffer({ replaces, onDone }: { replaces: boolean; onDone: () => void }) {
  const { fields, submit } = useNewRecoveryKey(onDone);
  return (
    <Step
      icon={CloudUpload}
      title={t('backup.offer')}
      text={`${t('backup.text')} ${t('backup.key.text')}`}
      onSubmit={submit}
    >
      {replaces && <Warning>{t('backup.replaces')}</Warning>}
      {fields}
      <Button variant="text" onClick={onDone}>
        {t('account.later')}
      </Button>
    </Step>
  );
}
