import { t } from '../i18n';
import { showError, showToast } from './toast';

/** Reports its success or failure in a toast. */
export const copyText = (text: string): Promise<void> =>
  navigator.clipboard.writeText(text).then(() => showToast(t('common.copied')), showError);
