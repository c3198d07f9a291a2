// Replaces the header of a conversation while messages are selected.
import { Copy, Forward, Trash2, X } from 'lucide-react';
import { useEffect } from 'react';
import type { Message } from '../engine/api';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { canForward } from '../messages/actions';
import { IconButton } from '../ui/controls';
import { useLayer } from '../ui/layers';
import { showError } from '../ui/toast';
import { canCopy, copy, forward, remove, useMayRetract } from './MessageMenu';
import { setSelection } from './selection';

export function SelectionBar({ messages, canSend }: { messages: Message[]; canSend: boolean }) {
  const { conversation } = messages[0];
  const mayRetract = useMayRetract(conversation, canSend);
  const clear = () => setSelection(conversation, []);
  const finish = (action: Promise<boolean>) => action.then((done) => done && clear(), showError);
  useLayer(true, clear);
  useEffect(() => {
    function onKeyDown(event: KeyboardEvent) {
      if (event.key !== 'Escape' || document.querySelector(':modal, .menu')) return;
      event.stopPropagation();
      clear();
    }
    addEventListener('keydown', onKeyDown, { capture: true });
    return () => removeEventListener('keydown', onKeyDown, { capture: true });
  }, [conversation]);
  return (
    <header className="pane-header timeline-header">
      <IconButton icon={X} label={t('timeline.selection.end')} onClick={clear} />
      <h2 aria-live="polite">
        {t('timeline.selection.count', { number: formatNumber(messages.length) })}
      </h2>
      <IconButton
        icon={Copy}
        label={t('common.copy')}
        disabled={!messages.some(canCopy)}
        onClick={() => finish(copy(...messages.filter(canCopy)))}
      />
      <IconButton
        icon={Forward}
        label={t('timeline.action.forward')}
        className="directional"
        disabled={!messages.every(canForward)}
        onClick={() => finish(forward(...messages))}
      />
      <IconButton
        icon={Trash2}
        label={t('timeline.action.delete')}
        onClick={() => finish(remove(messages, messages.every(mayRetract)))}
      />
    </header>
  );
}
