// The screen that links this browser to an existing account as a new device.
import { MonitorSmartphone, QrCode as QrIcon, ScanLine, ShieldCheck } from 'lucide-react';
import { useEffect, useRef, useState } from 'react';
import type { Link } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { Button, Field, Spinner, useAction } from '../ui/controls';
import { QrCode, scanCode } from '../ui/qr';
import { explainFor } from './errors';
import { installDevice } from './flow';
import { Step } from './Frame';
import { CopyField, Digits, findInvitation, HistoryProgress, useTransfers } from './linking';
import { logOut } from './logout';

interface Props {
  invitation?: string;
  onBack: () => void;
  onDone: () => void;
}

export function LinkThisDevice({ invitation = '', onBack, onDone }: Props) {
  const [text, setText] = useState(invitation);
  const [code, setCode] = useState('');
  const [link, setLink] = useState<Link>();
  const transfer = useTransfers((all) => Object.values(all).at(-1));
  const attempt = useRef<AbortController>(null);
  const { busy, error, run } = useAction();

  const start = (text: string) =>
    run(async () => {
      const invitation = findInvitation(text);
      if (!invitation) throw new Error(t('account.error.request.invalid'));
      useTransfers.setState({}, true);
      const { signal } = (attempt.current = new AbortController());
      try {
        setCode(
          await engine.linkRequest({ invitation, name: t('account.link.deviceName') }, signal),
        );
        const link = await installDevice(() => engine.linkAwait(undefined, signal));
        if (link) setLink(link);
        else onDone();
      } catch (error) {
        if (!signal.aborted) explainFor('request')(error);
      } finally {
        setCode('');
      }
    });

  async function scan() {
    const scanned = await scanCode(t('account.link.scanInvitation'));
    if (!scanned) return;
    setText(scanned);
    await start(scanned);
  }

  useEffect(() => {
    if (invitation) void start(invitation);
    return () => attempt.current?.abort();
  }, []);

  if (link) {
    return (
      <Step
        key="linked"
        icon={ShieldCheck}
        title={t('account.link.linked')}
        text={t('account.link.compare')}
      >
        <Digits digits={link.digits} />
        <HistoryProgress transfer={transfer} />
        <Button variant="primary" onClick={onDone}>
          {t('account.link.match')}
        </Button>
        <Button variant="text" data-danger onClick={() => logOut(t('account.link.mismatchText'))}>
          {t('account.link.mismatch')}
        </Button>
      </Step>
    );
  }
  if (code) {
    return (
      <Step
        key="code"
        icon={QrIcon}
        title={t('account.link.codeTitle')}
        text={t('account.link.codeText')}
        onBack={() => attempt.current?.abort()}
      >
        <QrCode text={code} label={t('account.link.codeImage')} />
        <CopyField label={t('account.link.code')} text={code} />
        <p className="account-waiting" role="status">
          <Spinner size={16} />
          {t('account.link.waiting')}
        </p>
      </Step>
    );
  }
  return (
    <Step
      icon={MonitorSmartphone}
      title={t('account.link.title')}
      onBack={onBack}
      onSubmit={() => start(text)}
    >
      <ol className="account-instructions">
        <li>{t('account.link.step1')}</li>
        <li>{t('account.link.step2')}</li>
      </ol>
      <Button disabled={busy} onClick={scan}>
        <ScanLine size={18} aria-hidden />
        {t('account.link.scanInvitation')}
      </Button>
      <Field
        label={t('account.link.invitation')}
        hint={t('account.link.terminalHint')}
        error={error}
        value={text}
        onChange={(e) => setText(e.target.value)}
        dir="ltr"
        autoComplete="off"
        spellCheck={false}
      />
      <Button type="submit" variant="primary" busy={busy} disabled={!text.trim()}>
        {t('common.next')}
      </Button>
    </Step>
  );
}
