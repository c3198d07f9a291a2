// The dialog that creates, shows and revokes a group's invite link.
import { Copy, Link2Off, RefreshCw } from 'lucide-react';
import { useEffect, useState } from 'react';
import { inviteLink } from '../chats/invite';
import { whenOnline } from '../chats/model';
import { EngineError, type Group } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { copyText } from '../ui/clipboard';
import { Button, ErrorText, Field, Spinner, useAction } from '../ui/controls';
import { confirm, Dialog, showDialog } from '../ui/dialog';
import { QrCode } from '../ui/qr';
import { Tile } from './parts';

const ask = (key: 'reset' | 'revoke') =>
  confirm({
    title: t(`details.invite.${key}`),
    text: t(`details.invite.${key}Text`),
    action: t(`details.invite.${key}`),
    danger: true,
  });

function InviteDialog({ group, close }: { group: Group; close: () => void }) {
  const [active, setActive] = useState(group.hasInvitation);
  // Stays empty for an active link that was created on another device.
  const [link, setLink] = useState('');
  const { busy, error, run } = useAction();

  const load = (replace: boolean) =>
    run(async () => {
      try {
        const code = await whenOnline(() => engine.groupInvite({ group: group.id, replace }));
        setLink(inviteLink(code));
      } catch (cause) {
        if (!(cause instanceof EngineError && cause.problem.code === 'exists')) throw cause;
      }
      setActive(true);
    });
  const reset = async () => (await ask('reset')) && load(true);
  const revoke = async () =>
    (await ask('revoke')) &&
    run(async () => {
      await whenOnline(() => engine.groupRevokeInvite({ group: group.id }));
      setLink('');
      setActive(false);
    });
  useEffect(() => void (active && load(false)), []);

  return (
    <Dialog title={t('details.invite.title')} className="details-dialog" onClose={close}>
      <p className="dialog-note">
        {t(group.rules.includes('join') ? 'joining.linkText' : 'details.invite.text')}
      </p>
      {link && (
        <>
          <QrCode text={link} label={t('details.invite.qr')} />
          <Field
            label={t('chats.join.label')}
            dir="ltr"
            readOnly
            value={link}
            onFocus={(e) => e.target.select()}
          />
        </>
      )}
      {active && !link && !error && (busy ? <Spinner /> : <p>{t('details.invite.foreign')}</p>)}
      <ErrorText error={error} />
      {active ? (
        <div className="details-tiles">
          {link && (
            <Tile icon={Copy} label={t('details.invite.copy')} onClick={() => copyText(link)} />
          )}
          <Tile icon={RefreshCw} label={t('details.invite.reset')} onClick={reset} />
          <Tile icon={Link2Off} label={t('details.invite.revoke')} onClick={revoke} />
        </div>
      ) : (
        <Button variant="primary" busy={busy} onClick={() => load(false)} data-autofocus>
          {t('details.invite.create')}
        </Button>
      )}
    </Dialog>
  );
}

export const showInviteLink = (group: Group) =>
  showDialog((close) => <InviteDialog group={group} close={() => close()} />);
