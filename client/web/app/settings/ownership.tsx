// The settings page for changing the account's number, and for deleting the account.
import { Smartphone, Trash2, UserCog } from 'lucide-react';
import { lazy, Suspense, useState } from 'react';
import { Warning } from '../account/backup';
import { isPrimary } from '../account/devices';
import { errorCode, explainFor } from '../account/errors';
import { toAsciiDigits } from '../account/fields';
import { deleteLocalData } from '../account/logout';
import { readNumber, rememberNumber } from '../account/number';
import { PhoneNumber } from '../chats/PhoneNumber';
import type { EngineError } from '../engine/api';
import { engine } from '../engine/client';
import { t, userLanguage } from '../i18n';
import { Button, ChoiceRow, ErrorText, Field, Form, Row, Section, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { showToast } from '../ui/toast';
import { Intro, useLoadedWithDevices } from './parts';

const PhoneField = lazy(() => import('../account/PhoneField'));

function ChangeNumber({ close }: { close: () => void }) {
  const [number, setNumber] = useState('');
  const [step, setStep] = useState<'number' | 'challenge' | 'code'>('number');
  const [challenge, setChallenge] = useState('');
  const [entered, setEntered] = useState('');
  const { busy, error, run } = useAction();

  async function requestCode() {
    const answer = step === 'challenge' ? entered.trim() : undefined;
    setEntered('');
    try {
      await engine.changeNumberStart({ number, language: userLanguage(), answer });
      setStep('code');
    } catch (error) {
      if (errorCode(error) !== 'challenge') explainFor('number')(error);
      setChallenge((error as EngineError).message.replace(/^challenge-required: /, ''));
      setStep('challenge');
      if (answer) throw new Error(t('account.challenge.wrong'));
    }
  }
  async function submitCode() {
    await engine.changeNumberFinish({ code: entered.trim() }).catch(explainFor('code'));
    await rememberNumber(number);
    showToast(t('settings.account.numberChanged'));
    close();
  }
  return (
    <Dialog title={t('settings.account.changeNumber')} onClose={close}>
      <Form
        className="settings-dialog-form"
        onSubmit={() => run(step === 'code' ? submitCode : requestCode)}
      >
        <p dir="auto">
          {step === 'number' && t('settings.account.changeNumberText')}
          {step === 'challenge' && (challenge || t('account.challenge.text'))}
          {step === 'code' && t('account.code.text', { number: `\u2066${number}\u2069` })}
        </p>
        {step === 'number' ? (
          <Suspense fallback={<div className="account-phone-placeholder" />}>
            <PhoneField value={number} error={error} onChange={setNumber} />
          </Suspense>
        ) : (
          <Field
            key={step}
            label={t(`account.${step}.label`)}
            value={entered}
            onChange={(e) => setEntered(toAsciiDigits(e.target.value))}
            inputMode={step === 'code' ? 'numeric' : 'text'}
            autoComplete={step === 'code' ? 'one-time-code' : 'off'}
            autoFocus
          />
        )}
        <ErrorText error={error} />
        <Button
          type="submit"
          variant="primary"
          busy={busy}
          disabled={!(step === 'number' ? number : entered)}
        >
          {t(step === 'number' ? 'account.number.action' : 'common.next')}
        </Button>
      </Form>
    </Dialog>
  );
}

function DeleteAccount({ close }: { close: () => void }) {
  const [sure, setSure] = useState(false);
  const { busy, error, run } = useAction();
  return (
    <Dialog
      title={t('settings.account.deleteTitle')}
      onClose={close}
      actions={
        <>
          <Button onClick={close} disabled={busy} data-autofocus>
            {t('common.cancel')}
          </Button>
          <Button
            variant="danger"
            busy={busy}
            disabled={!sure}
            onClick={() => run(() => engine.deleteAccount().then(deleteLocalData))}
          >
            {t('settings.account.delete')}
          </Button>
        </>
      }
    >
      <p>{t('settings.account.deleteText')}</p>
      <Warning>{t('settings.account.deleteGroups')}</Warning>
      <ChoiceRow
        type="checkbox"
        title={t('settings.account.deleteSure')}
        checked={sure}
        onChange={setSure}
      />
      <ErrorText error={error} />
    </Dialog>
  );
}

export function Ownership() {
  const { value, reload, fallback } = useLoadedWithDevices(async () => ({
    primary: isPrimary(await engine.getDevices()),
    number: await readNumber(),
  }));
  if (!value) return fallback;
  if (!value.primary) return <Intro icon={UserCog} text={t('settings.account.primaryOnly')} />;
  return (
    <Section>
      <Row
        icon={Smartphone}
        title={t('settings.account.changeNumber')}
        detail={value.number && <PhoneNumber number={value.number} />}
        onClick={() => showDialog((close) => <ChangeNumber close={() => close()} />).then(reload)}
      />
      <Row
        icon={Trash2}
        title={t('settings.account.delete')}
        danger
        onClick={() => showDialog((close) => <DeleteAccount close={() => close()} />)}
      />
    </Section>
  );
}
