// The screen that links this browser to an existing account as a new device.
import { MonitorSmartphone, ShieldCheck, ShieldQuestion } from 'lucide-react';
import { useEffect, useRef, useState } from 'react';
import type { Link } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { Button, ErrorText, useAction } from '../ui/controls';
import { QrCode } from '../ui/qr';
import { describeBrowser } from './devices';
import { explainFor } from './errors';
import { installDevice } from './flow';
import { Step } from './Frame';
import { CopyField, Digits, HistoryProgress, refuseLink, useTransfers, Waiting } from './linking';

export function LinkThisDevice({ onBack, onDone }: { onBack: () => void; onDone: () => void }) {
  const [{ code, link }, setProgress] = useState<{ code?: string; link?: Link }>({});
  const transfer = useTransfers((all) => Object.values(all).at(-1));
  const attempt = useRef<AbortController>(null);
  const { busy, error, run } = useAction();

  /** After a failure, linking must start again with a new code. */
  const step = (action: (signal: AbortSignal) => Promise<void>) =>
    run(async () => {
      const { signal } = (attempt.current = new AbortController());
      try {
        await action(signal);
      } catch (error) {
        if (signal.aborted) return;
        setProgress({});
        explainFor('request')(error);
      }
    });
  const request = () =>
    step(async (signal) => {
      useTransfers.setState({}, true);
      const code = await engine.linkRequest({ deviceName: describeBrowser() }, signal);
      setProgress({ code });
      setProgress({ code, link: await engine.linkAwait(undefined, signal) });
    });
  const accept = () =>
    step(async (signal) => {
      const link = await installDevice(() => engine.linkAccept(undefined, signal));
      if (link) setProgress({ link });
      else onDone();
    });
  const refuse = () =>
    step(() => {
      refuseLink(code!);
      return Promise.reject(new Error(t('account.link.mismatchText')));
    });
  const goBack = () => {
    if (code) refuseLink(code);
    onBack();
  };

  useEffect(() => {
    void request();
    return () => attempt.current?.abort();
  }, []);

  if (link?.device) {
    return (
      <Step key="linked" icon={ShieldCheck} title={t('account.link.linked')}>
        <HistoryProgress transfer={transfer} />
        <Button variant="primary" onClick={onDone}>
          {t('account.link.done')}
        </Button>
      </Step>
    );
  }
  if (link) {
    return (
      <Step
        key="confirm"
        icon={ShieldQuestion}
        title={t('account.link.acceptTitle', { name: link.accountName })}
        text={t('account.link.compare')}
        onBack={goBack}
      >
        <Digits digits={link.digits} />
        <Button variant="primary" busy={busy} onClick={accept}>
          {t('account.link.match')}
        </Button>
        <Button variant="text" data-danger disabled={busy} onClick={refuse}>
          {t('account.link.mismatch')}
        </Button>
      </Step>
    );
  }
  return (
    <Step icon={MonitorSmartphone} title={t('account.link.title')} onBack={goBack}>
      <ol className="account-instructions">
        <li>{t('account.link.step1')}</li>
        <li>{t('account.link.codeText')}</li>
      </ol>
      {code ? (
        <>
          <QrCode text={code} label={t('account.link.codeImage')} />
          <CopyField label={t('account.link.code')} text={code} />
          <Waiting text={t('account.link.waiting')} />
        </>
      ) : (
        <>
          <ErrorText error={error} />
          <Button variant="primary" busy={busy} onClick={request}>
            {t('account.link.newCode')}
          </Button>
        </>
      )}
    </Step>
  );
}
