// The parts that both sides of linking share. client/quipu_devices.h describes the exchange.
import { Check, Copy } from 'lucide-react';
import { create } from 'zustand';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { copyText } from '../ui/clipboard';
import { IconButton, Spinner } from '../ui/controls';

export function CopyField({ label, text }: { label: string; text: string }) {
  return (
    <div className="account-copy">
      <label>
        <span className="muted">{label}</span>
        <input
          readOnly
          autoComplete="off"
          dir="ltr"
          value={text}
          onFocus={(e) => e.target.select()}
        />
      </label>
      <IconButton icon={Copy} label={t('common.copy')} onClick={() => copyText(text)} />
    </div>
  );
}

export const Digits = ({ digits }: { digits: string }) => (
  <div
    className="account-digits"
    dir="ltr"
    role="img"
    aria-label={t('account.link.digits', { digits: [...digits].join(' ') })}
  >
    {[...digits].map((digit, i) => (
      <span key={i}>{digit}</span>
    ))}
  </div>
);

export const Waiting = ({ text }: { text: string }) => (
  <p className="account-waiting" role="status">
    <Spinner size={16} />
    {text}
  </p>
);

export interface Transfer {
  done: number;
  complete: boolean;
}

/** The history transfers of this session, by device number. */
export const useTransfers = create<Record<number, Transfer>>(() => ({}));
onEvent('history', ({ device, done, complete }) =>
  useTransfers.setState({ [device]: { done, complete } }),
);

export const describeTransfer = ({ done, complete }: Transfer) =>
  complete
    ? t('account.history.complete')
    : t('account.history.running', { n: formatNumber(done) });

export function HistoryProgress({
  transfer = { done: 0, complete: false },
}: {
  transfer?: Transfer;
}) {
  return (
    <p className="account-waiting" role="status">
      {transfer.complete ? <Check size={18} aria-hidden /> : <Spinner size={16} />}
      {describeTransfer(transfer)}
    </p>
  );
}

/** Ends the other device's wait. After a failure, that wait lasts until the code expires. */
export const refuseLink = (code: string) => void engine.linkRefuse({ code }).catch(() => {});
