// The dialogs in which the user of the primary device links a new device to the account.
import { ScanLine, ShieldAlert } from 'lucide-react';
import { useState } from 'react';
import type { Link } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { usePeer } from '../state/peers';
import { useMe } from '../state/session';
import { Button, ErrorText, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { QrCode, scanCode } from '../ui/qr';
import { plainName } from '../ui/text';
import { explainFor } from './errors';
import {
  CopyField,
  Digits,
  HistoryProgress,
  invitationCommand,
  invitationLink,
  useTransfers,
} from './linking';

function Linked({ link, close }: { link: Link; close: () => void }) {
  const transfer = useTransfers((all) => all[link.device]);
  const { busy, error, run } = useAction();
  const remove = () => run(() => engine.removeDevice({ device: link.device }).then(close));
  return (
    <Dialog
      title={t('account.link.linked')}
      onClose={close}
      actions={
        <>
          <Button variant="text" data-danger busy={busy} onClick={remove}>
            {t('account.link.mismatch')}
          </Button>
          <Button variant="primary" onClick={close} data-autofocus>
            {t('account.link.match')}
          </Button>
        </>
      }
    >
      <p>{t('account.link.compare')}</p>
      <Digits digits={link.digits} />
      <HistoryProgress transfer={transfer} />
      <ErrorText error={error} />
    </Dialog>
  );
}

function Invitation({ invitation, close }: { invitation: string; close: () => void }) {
  const name = plainName(usePeer(useMe())?.profileName ?? '') || t('common.you');
  const [link, setLink] = useState<Link>();
  const { busy, error, run } = useAction();
  async function approve() {
    const code = await scanCode(t('account.link.scanCode'));
    if (code) await run(() => engine.linkApprove({ code }).then(setLink, explainFor('approve')));
  }
  if (link) return <Linked link={link} close={close} />;
  return (
    <Dialog title={t('settings.devices.link')} className="account-invitation" onClose={close}>
      <QrCode text={invitationLink(invitation)} label={t('account.link.invitationImage')} />
      <ol className="account-instructions">
        <li>
          {t('account.link.inviteStep1')}
          <CopyField label={t('account.link.invitationLink')} text={invitationLink(invitation)} />
          <CopyField label={t('account.link.command')} text={invitationCommand(invitation, name)} />
        </li>
        <li>
          {t('account.link.inviteStep2')}
          <Button variant="primary" busy={busy} onClick={approve} data-autofocus>
            {!busy && <ScanLine size={18} aria-hidden />}
            {t('account.link.scanCode')}
          </Button>
          <ErrorText error={error} />
        </li>
      </ol>
      <p className="account-note">
        <ShieldAlert size={16} aria-hidden />
        {t('account.link.warning')}
      </p>
    </Dialog>
  );
}

/** Resolves when the user closes the dialog. */
export async function linkOtherDevice(): Promise<void> {
  const invitation = await engine.linkInvitation();
  await showDialog((close) => <Invitation invitation={invitation} close={() => close()} />);
}
