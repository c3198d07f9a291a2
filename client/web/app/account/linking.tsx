// The parts that both sides of linking share. client/quipu_devices.h describes the exchange.
import { Check, Copy } from 'lucide-react';
import { create } from 'zustand';
import { onEvent } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { clearFragment } from '../state/navigation';
import { copyText } from '../ui/clipboard';
import { IconButton, Spinner } from '../ui/controls';

const LINK_FRAGMENT = '#link=';

/** A phone's camera app can open this link, which then starts linking. */
export const invitationLink = (invitation: string) =>
  new URL(`./${LINK_FRAGMENT}${invitation}`, location.href).href;

/** Returns the command for a new terminal client, as `quipu link` prints it. */
export function invitationCommand(invitation: string, name: string): string {
  const gateway = new URL('.', location.href).href.replace(/^http(.*)\/$/, 'ws$1');
  const quote = (word: string) => `'${word.replaceAll("'", "'\\''")}'`;
  return `quipu link --name ${quote(name)} --gateway ${quote(gateway)} -- ${invitation}`;
}

/** Finds the invitation, 40 bytes in base64url, in a link or a command, or by itself. */
export const findInvitation = (text: string): string | undefined =>
  text.split(/[^\w-]+/).findLast((word) => word.length === 54);

export const hasInvitationLink = () => location.hash.startsWith(LINK_FRAGMENT);

/** Returns the invitation with which the page was opened, and removes it from the address. */
export function takeInvitationLink(): string | undefined {
  const { hash } = location;
  if (!hasInvitationLink()) return undefined;
  clearFragment();
  return findInvitation(hash);
}

export function CopyField({ label, text }: { label: string; text: string }) {
  return (
    <div className="account-copy">
      <label>
        <span className="muted">{label}</span>
        <input readOnly dir="ltr" value={text} onFocus={(e) => e.target.select()} />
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
