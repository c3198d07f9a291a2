// The bar below a conversation's header, which shows its pinned messages one at a time.
import { Pin, PinOff } from 'lucide-react';
import { useState } from 'react';
import type { Id, Message } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { MessagePreview } from '../messages/preview';
import { useMatches } from '../messages/useMatches';
import { useJump } from '../state/navigation';
import { useGroup, useName } from '../state/peers';
import { getMe } from '../state/session';
import { IconButton } from '../ui/controls';
import { isolate } from '../ui/text';
import { showError } from '../ui/toast';

/** See quipu_pin_message(). */
export function useMayPin(conversation: Id) {
  const group = useGroup(conversation);
  return group?.role !== 'member' || group.rules.every((rule) => rule === 'add');
}

function PinnedBy({ message }: { message: Message }) {
  const name = isolate(useName(message.pinnedBy));
  return t(message.pinnedBy === getMe() ? 'marks.pinnedByYou' : 'marks.pinnedBy', { name });
}

function Pins({ conversation, canSend }: { conversation: Id; canSend: boolean }) {
  const { items = [] } = useMatches({ conversation, pinnedOnly: true }, (m) => !!m.pinnedBy);
  const [clicks, setClicks] = useState(0);
  const mayPin = useMayPin(conversation);
  if (!items.length) return null;
  const index = clicks % items.length;
  const message = items[index];
  function showAndAdvance() {
    useJump.setState({ to: { conversation, message: message.id } });
    setClicks(index + 1);
  }
  return (
    <section className="timeline-pins" aria-label={t('marks.pins')}>
      <button type="button" className="timeline-pin" onClick={showAndAdvance}>
        <Pin size={18} aria-hidden />
        <span>
          <span className="timeline-pin-title truncate">
            <PinnedBy message={message} />
          </span>
          <MessagePreview message={message} />
        </span>
        {items.length > 1 && (
          <span className="muted">
            {t('marks.place', { n: formatNumber(index + 1), total: formatNumber(items.length) })}
          </span>
        )}
      </button>
      {canSend && mayPin && (
        <IconButton
          icon={PinOff}
          label={t('marks.unpin')}
          onClick={() => engine.pinMessage({ message: message.id, on: false }).catch(showError)}
        />
      )}
    </section>
  );
}

/** The pins of a group also depend on its rules and its admins, and so on its epoch. */
export function PinnedBar(props: { conversation: Id; canSend: boolean }) {
  const epoch = useGroup(props.conversation)?.epoch;
  return <Pins key={`${props.conversation} ${epoch}`} {...props} />;
}
