// The number that two users compare to verify each other's identity key.
import './details.css';
import { Shield, ShieldAlert, ShieldCheck } from 'lucide-react';
import { useEffect, useState } from 'react';
import { dismissNotice } from '../account/notices';
import { whenOnline } from '../chats/model';
import type { Id, SafetyNumber } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { describeError } from '../i18n/format';
import { useName } from '../state/peers';
import { Button, ErrorText, Row, Spinner, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { QrCode, scanCode } from '../ui/qr';
import { isolate } from '../ui/text';

/** Is read again when the engine reports a change of the account, and when `input` changes. */
export function useSafetyNumber(account: Id, input?: unknown): SafetyNumber | undefined {
  const [number, setNumber] = useState<SafetyNumber>();
  useEffect(() => {
    const read = () =>
      engine.getSafetyNumber({ account }).then(setNumber, () => setNumber(undefined));
    const onChange = ({ id }: { id: Id }) => id === account && read();
    const subscriptions = [onEvent('security', onChange), onEvent('peer', onChange)];
    void read();
    return () => subscriptions.forEach((unsubscribe) => unsubscribe());
  }, [account, input]);
  return number;
}

const ICONS = { unverified: Shield, verified: ShieldCheck, changed: ShieldAlert };

const safetyState = (number?: SafetyNumber) =>
  number?.changed ? 'changed' : number?.verified ? 'verified' : 'unverified';

function Status({ number, name }: { number: SafetyNumber; name: string }) {
  const state = safetyState(number);
  const Icon = ICONS[state];
  return (
    <div className="details-status" data-state={state} role="status">
      <Icon size={20} aria-hidden />
      <p>
        <strong>{t(`details.safety.${state}`)}</strong>
        {t(`details.safety.${state}Text`, { name })}{' '}
        {number.changed && number.verified && t('details.safety.sendingBlocked')}
      </p>
    </div>
  );
}

function SafetyDialog({ account, close }: { account: Id; close: () => void }) {
  const name = isolate(useName(account));
  const [fetched, setFetched] = useState(false);
  const number = useSafetyNumber(account, fetched);
  const [fetchError, setFetchError] = useState('');
  const { error, run } = useAction();
  useEffect(() => {
    const stop = new AbortController();
    whenOnline(() => engine.refreshKeys({ account }, stop.signal)).then(
      () => setFetched(true),
      (cause) => setFetchError(describeError(cause)),
    );
    return () => stop.abort();
  }, [account]);

  const verify = (code?: string) =>
    run(async () => {
      await engine.verify({ account, code });
      dismissNotice(`identity-changed/${account}`);
    });
  const scan = async () => {
    const code = await scanCode(t('details.safety.scan'));
    if (code) await verify(code.trim());
  };
  const verified = safetyState(number) === 'verified';
  return (
    <Dialog
      title={t('details.safety.title')}
      className="details-dialog"
      onClose={close}
      actions={
        number && (
          <>
            <Button onClick={scan}>{t('details.safety.scan')}</Button>
            <Button variant="primary" onClick={verified ? close : () => verify()}>
              {t(verified ? 'common.done' : 'details.safety.markVerified')}
            </Button>
          </>
        )
      }
    >
      {number ? (
        <>
          <ErrorText error={error} />
          <Status number={number} name={name} />
          <QrCode text={number.code} label={t('details.safety.qr')} />
          <p className="details-digits" dir="ltr">
            {number.digits.match(/\d{5}/g)?.map((block, i) => (
              <span key={i}>{block} </span>
            ))}
          </p>
        </>
      ) : fetchError ? (
        <ErrorText error={fetchError} />
      ) : (
        <Spinner />
      )}
    </Dialog>
  );
}

export function showSafetyNumber(account: Id): void {
  void showDialog((close) => <SafetyDialog account={account} close={() => close()} />);
}

export function SafetyRow({ account }: { account: Id }) {
  const state = safetyState(useSafetyNumber(account));
  return (
    <Row
      icon={ICONS[state]}
      title={t('details.safety.title')}
      detail={t(`details.safety.${state}`)}
      danger={state === 'changed'}
      onClick={() => showSafetyNumber(account)}
    />
  );
}
