// The settings of the app lock.
import { KeyRound, LockKeyhole, LockKeyholeOpen } from 'lucide-react';
import { useState } from 'react';
import { engine, lock, useRuntime } from '../engine/client';
import { t } from '../i18n';
import { formatPeriod } from '../i18n/format';
import { usePreferences } from '../preferences';
import { Button, ChoiceRow, ErrorText, Field, Form, Row, Section, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { Hint, Intro } from './parts';

const PASSPHRASE_MIN = 8;
const DELAYS_S = [60, 300, 900, 3600];

type Change = 'enable' | 'change' | 'disable';

function PassphraseDialog({ change, close }: { change: Change; close: () => void }) {
  const [values, setValues] = useState({ current: '', passphrase: '', repeated: '' });
  const { busy, error, run } = useAction();
  const { current, passphrase, repeated } = values;
  const submit = () =>
    run(async () => {
      if (change !== 'disable' && [...passphrase].length < PASSPHRASE_MIN)
        throw new Error(t('settings.lock.short', { limit: PASSPHRASE_MIN }));
      if (passphrase !== repeated) throw new Error(t('settings.lock.mismatch'));
      await engine.setAppLock({ current, passphrase });
      // Browsers keep notifications in their own files, unencrypted.
      if (change === 'enable') usePreferences.setState({ notificationPreview: 'none' });
      close();
    });
  const field = (name: keyof typeof values) => (
    <Field
      type="password"
      label={t(`settings.lock.field.${name}`)}
      autoComplete="off"
      value={values[name]}
      onChange={(e) => setValues({ ...values, [name]: e.target.value })}
    />
  );
  return (
    <Dialog title={t(`settings.lock.${change}`)} onClose={close}>
      <Form className="settings-dialog-form" onSubmit={submit}>
        {change !== 'enable' && field('current')}
        {change !== 'disable' && (
          <>
            {field('passphrase')}
            {field('repeated')}
            <p className="account-note" data-warning>
              {t('settings.lock.warning')}
            </p>
          </>
        )}
        <ErrorText error={error} />
        <Button type="submit" variant="primary" busy={busy}>
          {t(`settings.lock.${change}`)}
        </Button>
      </Form>
    </Dialog>
  );
}

const ask = (change: Change) => () =>
  void showDialog((close) => <PassphraseDialog change={change} close={() => close()} />);

export function AppLock() {
  const enabled = useRuntime((s) => s.hasLock);
  const delay = usePreferences((s) => s.lockAfterS);
  return (
    <>
      <Intro
        icon={LockKeyhole}
        title={t(enabled ? 'settings.lock.on' : 'settings.lock.off')}
        text={t('settings.lock.text')}
      >
        <Button variant="primary" onClick={enabled ? lock : ask('enable')}>
          {t(enabled ? 'settings.lock.now' : 'settings.lock.enable')}
        </Button>
      </Intro>
      {enabled && (
        <>
          <Section title={t('settings.lock.after')}>
            {DELAYS_S.map((lockAfterS) => (
              <ChoiceRow
                key={lockAfterS}
                type="radio"
                name="delay"
                title={formatPeriod(lockAfterS)}
                checked={delay === lockAfterS}
                onChange={() => usePreferences.setState({ lockAfterS })}
              />
            ))}
          </Section>
          <Section>
            <Row icon={KeyRound} title={t('settings.lock.change')} onClick={ask('change')} />
            <Row
              icon={LockKeyholeOpen}
              title={t('settings.lock.disable')}
              danger
              onClick={ask('disable')}
            />
          </Section>
        </>
      )}
      <Section>
        <Hint>{t('settings.lock.whileLocked')}</Hint>
      </Section>
    </>
  );
}
