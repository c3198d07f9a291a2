// Lets the user accept the server's key log after a change of its key or its witnesses.
import { engine } from '../engine/client';
import { t } from '../i18n';
import { confirm } from '../ui/dialog';
import { showError } from '../ui/toast';
import { dismissNotice, useNotices } from './notices';

export async function resetKeyLog() {
  const confirmed = await confirm({
    title: t('account.keyLog.title'),
    text: t('account.keyLog.text'),
    action: t('account.keyLog.action'),
    danger: true,
  });
  if (!confirmed) return;
  try {
    await engine.resetKeyLog();
  } catch (error) {
    return showError(error);
  }
  for (const [key, { problem }] of Object.entries(useNotices.getState()))
    if (problem.name === 'alarm') dismissNotice(key);
}
