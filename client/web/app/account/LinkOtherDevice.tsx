// The dialogs in which the user of the primary device links a new device to the account.
import { ScanLine, ShieldAlert } from 'lucide-react';
import { useEffect, useRef, useState } from 'react';
import type { Link } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { Button, ErrorText, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { scanCode } from '../ui/qr';
import { explainFor } from './errors';
import { CopyField, Digits, HistoryProgress, refuseLink, useTransfers, Waiting } from './linking';

interface Scan {
  code: string;
  link: Link;
}

/** Returns the command for a new terminal client, as `quipu devices add` prints it. */
function linkCommand(): string {
  const gateway = new URL('.', location.href).href.replace(/^http(.*)\/$/, 'ws$1');
  return `quipu link --gateway '${gateway.replaceAll("'", "'\\''")}'`;
}

function Linked({ device, close }: { device: number; close: () => void }) {
  const transfer = useTransfers((all) => all[device]);
  return (
    <Dialog
      title={t('account.link.linked')}
      onClose={close}
      actions={
        <Button variant="primary" onClick={close} data-autofocus>
          {t('account.link.done')}
        </Button>
      }
    >
      <HistoryProgress transfer={transfer} />
    </Dialog>
  );
}

function Approval({ code, link, close }: Scan & { close: () => void }) {
  const [device, setDevice] = useState(0);
  const attempt = useRef<AbortController>(null);
  const { busy, error, run } = useAction();
  useEffect(() => () => attempt.current?.abort(), []);
  const approve = () =>
    run(async () => {
      const { signal } = (attempt.current = new AbortController());
      setDevice((await engine.linkApprove({ code }, signal).catch(explainFor('approve'))).device);
    });
  const refuse = () => {
    refuseLink(code);
    close();
  };
  if (device) return <Linked device={device} close={close} />;
  return (
    <Dialog
      title={t('account.link.approveTitle', { name: link.deviceName })}
      onClose={refuse}
      actions={
        <>
          <Button variant="text" onClick={refuse} data-autofocus>
            {t('common.cancel')}
          </Button>
          <Button variant="primary" busy={busy} onClick={approve}>
            {t('account.link.approve')}
          </Button>
        </>
      }
    >
      {busy ? (
        <>
          <Digits digits={link.digits} />
          <Waiting text={t('account.link.confirmThere')} />
        </>
      ) : (
        <p className="account-note" data-warning>
          <ShieldAlert size={16} aria-hidden />
          {t('account.link.warning')}
        </p>
      )}
      <ErrorText error={error} />
    </Dialog>
  );
}

function Instructions({ close }: { close: () => void }) {
  const [scanned, setScanned] = useState<Scan>();
  const [terminal, setTerminal] = useState(false);
  const { busy, error, run } = useAction();
  async function scan() {
    const code = await scanCode(t('account.link.scanCode'));
    if (!code) return;
    await run(() =>
      engine
        .linkInspect({ code })
        .then((link) => setScanned({ code, link }), explainFor('approve')),
    );
  }
  if (scanned) return <Approval {...scanned} close={close} />;
  return (
    <Dialog title={t('settings.devices.link')} onClose={close}>
      <ol className="account-instructions">
        <li>{t('account.link.addStep1')}</li>
        <li>
          {t('account.link.addStep2')}
          <Button variant="primary" busy={busy} onClick={scan} data-autofocus>
            {!busy && <ScanLine size={18} aria-hidden />}
            {t('account.link.scanCode')}
          </Button>
          <ErrorText error={error} />
        </li>
      </ol>
      {terminal ? (
        <CopyField label={t('account.link.command')} text={linkCommand()} />
      ) : (
        <Button variant="text" onClick={() => setTerminal(true)}>
          {t('account.link.terminal')}
        </Button>
      )}
    </Dialog>
  );
}

/** Resolves when the user closes the dialog. */
export const linkOtherDevice = () => showDialog((close) => <Instructions close={() => close()} />);
