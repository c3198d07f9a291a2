// The dialog that the "info" action of a message's menu opens.
import { useEffect } from 'react';
import { Avatar } from '../avatar/Avatar';
import type { Message } from '../engine/api';
import { t } from '../i18n';
import { formatDateTime } from '../i18n/format';
import { describeDelay, useMessage } from '../messages/actions';
import { Author } from '../messages/Author';
import { Ticks, useSummary } from '../messages/preview';
import { Row, Section } from '../ui/controls';
import { Dialog } from '../ui/dialog';

function Receipts({ message, read }: { message: Message; read: boolean }) {
  const receipts = message.receipts.filter((receipt) => receipt.read === read);
  if (!receipts.length) return null;
  return (
    <Section title={t(read ? 'timeline.info.read' : 'timeline.info.delivered')}>
      {receipts.map(({ account }) => (
        <Row
          key={account}
          leading={<Avatar id={account} size={36} />}
          title={<Author id={account} />}
        />
      ))}
    </Section>
  );
}

/** The times of a message, and which members of a group have received and read it. */
export function MessageInfo({ initial, onClose }: { initial: Message; onClose: () => void }) {
  const current = useMessage(initial.id);
  const message = current ?? initial;
  useEffect(() => {
    if (current === null) onClose();
  }, [current, onClose]);
  return (
    <Dialog title={t('timeline.action.info')} onClose={onClose}>
      <p className="timeline-info-text" dir="auto">
        {useSummary(message)}
      </p>
      <dl className="timeline-info">
        <dt>{t('timeline.info.sent')}</dt>
        <dd>{formatDateTime(message.timeMs)}</dd>
        {message.delivery !== 'incoming' && (
          <>
            <dt>{t('timeline.info.status')}</dt>
            <dd>
              {t(`timeline.delivery.${message.delivery}`)} <Ticks message={message} />
              {describeDelay(message) && <p>{describeDelay(message)}</p>}
            </dd>
          </>
        )}
        {message.expiresMs > 0 && (
          <>
            <dt>{t('timeline.info.expires')}</dt>
            <dd>{formatDateTime(message.expiresMs)}</dd>
          </>
        )}
      </dl>
      {message.receipts.length > 0 && (
        <div className="timeline-people">
          <Receipts message={message} read />
          <Receipts message={message} read={false} />
        </div>
      )}
    </Dialog>
  );
}
