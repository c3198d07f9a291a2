// Registration by phone number. The name is needed to submit the code, so it is requested while the
// SMS is on its way.
import { Info, KeyRound, MessageSquareText, ShieldQuestion, Smartphone, Smile } from 'lucide-react';
import { lazy, Suspense, useEffect, useState } from 'react';
import type { EngineError } from '../engine/api';
import { engine } from '../engine/client';
import { t, userLanguage } from '../i18n';
import { formatClock } from '../i18n/format';
import { useServerInfo } from '../state/server';
import { Button, ErrorText, Field, useAction } from '../ui/controls';
import { showError, showToast } from '../ui/toast';
import { errorCode, errorName, explainFor } from './errors';
import {
  isValidName,
  NameField,
  PictureButton,
  PinField,
  toAsciiDigits,
  useNewPin,
} from './fields';
import { installDevice } from './flow';
import { Step } from './Frame';
import { rememberNumber } from './number';
import { rememberPin } from './pin';
import { BackupOffer, RestoreBackup } from './RestoreBackup';

const CODE_DIGITS = 6;
const RESEND_DELAY_MS = 30_000;

const PhoneField = lazy(() => import('./PhoneField'));

function ResendButton({
  sentMs,
  busy,
  onClick,
}: {
  sentMs: number;
  busy: boolean;
  onClick: () => void;
}) {
  const [now, setNow] = useState(Date.now);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  const waitMs = Math.min(RESEND_DELAY_MS, sentMs + RESEND_DELAY_MS - now);
  return (
    <Button variant="text" disabled={busy || waitMs > 0} onClick={onClick}>
      {waitMs > 0
        ? t('account.code.resendIn', { time: formatClock(waitMs + 999) })
        : t('account.code.resend')}
    </Button>
  );
}

/** One real input lies over the boxes, so that pasting, autofill and screen readers work. */
function CodeInput(props: { value: string; invalid: boolean; onChange: (code: string) => void }) {
  return (
    <div className="account-digits" dir="ltr">
      {Array.from({ length: CODE_DIGITS }, (_, i) => (
        <span
          key={i}
          aria-hidden
          data-current={i === Math.min(props.value.length, CODE_DIGITS - 1)}
        >
          {props.value[i]}
        </span>
      ))}
      <input
        aria-label={t('account.code.label')}
        aria-invalid={props.invalid}
        inputMode="numeric"
        autoComplete="one-time-code"
        autoFocus
        value={props.value}
        onChange={(e) =>
          props.onChange(toAsciiDigits(e.target.value).replace(/\D/g, '').slice(0, CODE_DIGITS))
        }
      />
    </div>
  );
}

function PinOffer({ onDone }: { onDone: () => void }) {
  const { fields, submit } = useNewPin(onDone);
  return (
    <Step
      icon={KeyRound}
      title={t('account.pin.title')}
      text={t('account.pin.text')}
      onSubmit={submit}
    >
      {fields}
      <Button variant="text" onClick={onDone}>
        {t('account.later')}
      </Button>
    </Step>
  );
}

type Screen = 'number' | 'challenge' | 'profile' | 'code' | 'lock' | 'restore' | 'offer' | 'backup';

export function Register({ onBack, onDone }: { onBack: () => void; onDone: () => void }) {
  const [screen, setScreen] = useState<Screen>('number');
  const [form, setForm] = useState({
    number: '',
    answer: '',
    name: '',
    picture: '',
    code: '',
    pin: '',
  });
  const development = useServerInfo((info) => info?.development);
  const canBackUp = useServerInfo((info) => info?.backup !== false);
  const [restored, setRestored] = useState<boolean>();
  const [challenge, setChallenge] = useState('');
  const [sentMs, setSentMs] = useState(0);
  const { busy, error, run } = useAction();
  const edit = (change: Partial<typeof form>) => setForm((form) => ({ ...form, ...change }));
  const backTo = (screen: Screen) => () => busy || run(async () => setScreen(screen));

  const requestCode = (answer?: string) =>
    run(async () => {
      try {
        await engine.registerStart({ number: form.number, language: userLanguage(), answer });
      } catch (error) {
        if (errorCode(error) !== 'challenge') explainFor('number')(error);
        setChallenge((error as EngineError).message.replace(/^challenge-required: /, ''));
        setScreen('challenge');
        if (answer) throw new Error(t('account.challenge.wrong'));
        return;
      }
      if (screen === 'code') showToast(t('account.code.resent'));
      setSentMs(Date.now());
      edit({ code: '', answer: '', pin: '' });
      setScreen(isValidName(form.name) ? 'code' : 'profile');
    });

  /** `restores` is the user's choice about the number's backup, if it has one. */
  async function register(code: string, pin?: string, restores?: boolean) {
    try {
      await installDevice(() => engine.registerFinish({ code, pin, name: form.name.trim() }));
    } catch (error) {
      if (errorCode(error) === 'pin' && !pin) return setScreen('lock');
      if (errorName(error) === 'backup-exists') return setScreen('restore');
      if (restores === undefined) edit(pin ? { pin: '' } : { code: '' });
      explainFor('code')(error);
    }
    await rememberPin(!!pin);
    await rememberNumber(form.number).catch(showError);
    if (form.picture && !restores)
      await engine.setProfile({ picture: form.picture }).catch(showError);
    setRestored(restores);
    if (pin) offerBackup(restores);
    else setScreen('offer');
  }
  const finish = (code: string, pin?: string) => run(() => register(code, pin));
  const offerBackup = (restores?: boolean) =>
    restores || !canBackUp ? onDone() : setScreen('backup');

  const next = (enabled: unknown, label = t('common.next')) => (
    <Button type="submit" variant="primary" busy={busy} disabled={!enabled}>
      {label}
    </Button>
  );
  const texts = (name: string) => ({
    title: t(`account.${name}.title`),
    text: t(`account.${name}.text`, {
      number: `\u2066${form.number.replaceAll(' ', '\u00a0')}\u2069`,
    }),
  });

  switch (screen) {
    case 'number':
      return (
        <Step
          key={screen}
          icon={Smartphone}
          {...texts('number')}
          onBack={onBack}
          onSubmit={() => requestCode()}
        >
          <Suspense fallback={<div className="account-phone-placeholder" />}>
            <PhoneField value={form.number} error={error} onChange={(number) => edit({ number })} />
          </Suspense>
          <ErrorText error={error} />
          <p className="account-note">
            <Info size={16} aria-hidden />
            {t('account.number.replaces')}
          </p>
          {development && <p className="account-note">{t('account.number.development')}</p>}
          {next(form.number, t('account.number.action'))}
        </Step>
      );
    case 'challenge':
      return (
        <Step
          key={screen}
          icon={ShieldQuestion}
          {...texts('challenge')}
          onBack={backTo('number')}
          onSubmit={() => requestCode(form.answer.trim())}
        >
          {challenge && (
            <p className="account-note" dir="auto">
              {challenge}
            </p>
          )}
          <Field
            label={t('account.challenge.label')}
            error={error}
            value={form.answer}
            onChange={(e) => edit({ answer: e.target.value })}
            autoComplete="off"
            autoFocus
          />
          {next(form.answer.trim())}
        </Step>
      );
    case 'profile':
      return (
        <Step
          key={screen}
          icon={Smile}
          {...texts('profile')}
          onBack={backTo('number')}
          onSubmit={backTo('code')}
        >
          <PictureButton picture={form.picture} onChange={(picture) => edit({ picture })} />
          <NameField value={form.name} onChange={(name) => edit({ name })} autoFocus />
          {next(isValidName(form.name))}
        </Step>
      );
    case 'code':
      return (
        <Step
          key={screen}
          icon={MessageSquareText}
          {...texts('code')}
          onBack={backTo('profile')}
          onSubmit={() => finish(form.code)}
        >
          <CodeInput
            value={form.code}
            invalid={!!error && !form.code}
            onChange={(code) => {
              if (busy) return;
              edit({ code });
              if (code.length === CODE_DIGITS) void finish(code);
            }}
          />
          <ErrorText error={error} />
          {development && <p className="account-note">{t('account.code.development')}</p>}
          {next(form.code.length === CODE_DIGITS)}
          <ResendButton sentMs={sentMs} busy={busy} onClick={() => requestCode()} />
        </Step>
      );
    case 'lock':
      return (
        <Step
          key={screen}
          icon={KeyRound}
          {...texts('lock')}
          onBack={backTo('number')}
          onSubmit={() => finish(form.code, form.pin)}
        >
          <PinField
            label={t('account.lock.label')}
            hint={t('account.lock.forgotten')}
            error={error}
            value={form.pin}
            onChange={(pin) => edit({ pin })}
            autoComplete="current-password"
            autoFocus
          />
          {next(form.pin)}
        </Step>
      );
    case 'restore':
      return (
        <RestoreBackup
          onBack={backTo('number')}
          onChosen={(restores) => register(form.code, form.pin || undefined, restores)}
        />
      );
    case 'offer':
      return <PinOffer onDone={() => offerBackup(restored)} />;
    case 'backup':
      return <BackupOffer replaces={restored === false} onDone={onDone} />;
  }
}
