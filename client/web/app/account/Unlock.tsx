// The screen that asks for the passphrase of the app lock.
import { LockKeyhole } from 'lucide-react';
import { useState } from 'react';
import { unlock, useRuntime } from '../engine/client';
import { t } from '../i18n';
import { describeProblem } from '../i18n/format';
import { Button, Field } from '../ui/controls';
import { confirm } from '../ui/dialog';
import { showError } from '../ui/toast';
import { Frame, Step } from './Frame';
import { deleteLocalData } from './logout';

async function explainForgotten() {
  const confirmed = await confirm({
    title: t('account.locked.forgot'),
    text: t('account.locked.forgotText'),
    action: t('account.delete.action'),
    danger: true,
  });
  if (confirmed) await deleteLocalData().catch(showError);
}

export function Unlock() {
  const problem = useRuntime((s) => s.problem);
  const [passphrase, setPassphrase] = useState('');
  // Each failed attempt replaces the problem.
  const [problemAtSubmit, setProblemAtSubmit] = useState<typeof problem>();
  const busy = problemAtSubmit === problem;
  function submit() {
    if (busy || !passphrase) return;
    setProblemAtSubmit(problem);
    setPassphrase('');
    unlock(passphrase);
  }
  return (
    <Frame>
      <Step
        icon={LockKeyhole}
        title={t('account.locked.title')}
        text={t('account.locked.text')}
        onSubmit={submit}
      >
        <Field
          type="password"
          label={t('account.locked.passphrase')}
          error={problem && !busy ? describeProblem(problem) : ''}
          autoComplete="off"
          autoFocus
          value={passphrase}
          onChange={(e) => setPassphrase(e.target.value)}
        />
        <Button type="submit" variant="primary" busy={busy} disabled={!passphrase}>
          {t('account.locked.action')}
        </Button>
        <Button variant="text" onClick={explainForgotten}>
          {t('account.locked.forgot')}
        </Button>
      </Step>
    </Frame>
  );
}
