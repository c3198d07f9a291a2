// The pages for the settings that belong to the account, and so to all of its devices.
import { KeyRound, ShieldCheck } from 'lucide-react';
import { useEffect, useState } from 'react';
import { isPrimary } from '../account/devices';
import { isValidName, NameField, PictureButton, useNewPin } from '../account/fields';
import { CopyField } from '../account/linking';
import { readNumber } from '../account/number';
import { hasPin, setPin } from '../account/pin';
import { Avatar } from '../avatar/Avatar';
import type { Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { usePreferences } from '../preferences';
import { displayName, usePeer } from '../state/peers';
import { useMe } from '../state/session';
import { Button, ChoiceRow, ErrorText, Form, Row, Section, useAction } from '../ui/controls';
import { confirm } from '../ui/dialog';
import { isolate } from '../ui/text';
import { showError, showToast } from '../ui/toast';
import { Hint, Intro, useLoaded, useLoadedWithDevices } from './parts';

const PRIVACY_SWITCHES = ['receipts', 'presence', 'requests', 'discovery'] as const;

export function Profile() {
  const me = useMe();
  const peer = usePeer(me);
  const { value: number } = useLoaded(readNumber);
  const [edited, setEdited] = useState<string>();
  const { busy, error, run } = useAction();
  const name = edited ?? peer?.profileName ?? '';
  const save = (change: { name?: string; picture?: string }) =>
    run(() => engine.setProfile(change).then(() => showToast(t('settings.profile.saved'))));
  return (
    <Form className="settings-form" onSubmit={() => save({ name: name.trim() })}>
      <PictureButton picture={peer?.picture ?? ''} onChange={(picture) => save({ picture })} />
      {peer?.picture && (
        <Button variant="text" disabled={busy} onClick={() => save({ picture: '' })}>
          {t('settings.profile.removePicture')}
        </Button>
      )}
      <NameField value={name} onChange={setEdited} />
      <ErrorText error={error} />
      <Button
        type="submit"
        variant="primary"
        busy={busy}
        disabled={!isValidName(name) || name.trim() === peer?.profileName}
      >
        {t('common.save')}
      </Button>
      {number && <CopyField label={t('account.number.label')} text={number} />}
      <CopyField label={t('settings.profile.id')} text={me} />
    </Form>
  );
}

function Blocked() {
  const { value, reload, fallback } = useLoaded(async () =>
    (await engine.getContacts()).filter((contact) => contact.blocked),
  );
  // Another device may have changed the list. Offline, the stored one is good enough.
  useEffect(() => void engine.refreshContacts().then(reload, () => {}), []);
  const unblock = (account: Id) =>
    engine.block({ account, blocked: false }).then(reload, showError);
  return (
    <Section title={t('settings.privacy.blocked')}>
      {fallback}
      {value?.length === 0 && <Hint>{t('settings.privacy.noneBlocked')}</Hint>}
      {value?.map((contact) => (
        <Row
          key={contact.id}
          leading={<Avatar id={contact.id} size={40} />}
          title={<bdi>{displayName(contact)}</bdi>}
          trailing={
            <Button
              variant="text"
              aria-label={t('settings.privacy.unblockName', {
                name: isolate(displayName(contact)),
              })}
              onClick={() => unblock(contact.id)}
            >
              {t('settings.privacy.unblock')}
            </Button>
          }
        />
      ))}
    </Section>
  );
}

export function Privacy() {
  const { value, setValue, fallback } = useLoaded(() => engine.getPrivacy());
  const [saving, setSaving] = useState(false);
  const relayCalls = usePreferences((p) => p.relayCalls);
  async function change(name: (typeof PRIVACY_SWITCHES)[number], on: boolean) {
    // Two requests for one setting could finish in the wrong order.
    if (saving || !value) return;
    setSaving(true);
    setValue({ ...value, [name]: on });
    await engine.setPrivacy({ setting: name, on }).catch((error) => {
      setValue(value);
      showError(error);
    });
    setSaving(false);
  }
  return (
    <>
      <section className="section" aria-busy={saving}>
        {fallback ||
          PRIVACY_SWITCHES.map((name) => (
            <ChoiceRow
              key={name}
              title={t(`settings.privacy.${name}`)}
              detail={t(`settings.privacy.${name}Text`)}
              checked={value![name]}
              onChange={(on) => change(name, on)}
            />
          ))}
      </section>
      <Section>
        <ChoiceRow
          title={t('settings.privacy.relay')}
          detail={t('settings.privacy.relayText')}
          checked={relayCalls}
          onChange={(relayCalls) => usePreferences.setState({ relayCalls })}
        />
      </Section>
      <Blocked />
    </>
  );
}

export function Pin() {
  const { value, reload, fallback } = useLoadedWithDevices(async () => ({
    primary: isPrimary(await engine.getDevices()),
    locked: await hasPin(),
  }));
  const report = (key: string) => reload().then(() => showToast(t(key)));
  const { fields, submit } = useNewPin(() => report('settings.pin.saved'));
  async function remove() {
    const confirmed = await confirm({
      title: t('settings.pin.removeTitle'),
      text: t('settings.pin.removeText'),
      action: t('settings.pin.remove'),
      danger: true,
    });
    if (!confirmed) return;
    await setPin(null).then(() => report('settings.pin.removed'), showError);
  }
  if (!value) return fallback;
  const known = value.locked ? 'settings.pin.on' : 'settings.pin.off';
  return (
    <>
      <Intro
        icon={value.locked ? ShieldCheck : KeyRound}
        title={value.primary ? t(value.locked === undefined ? 'primary.pinUnknown' : known) : ''}
        text={t('account.pin.text')}
      />
      {value.primary ? (
        <Form className="settings-form" onSubmit={submit}>
          {fields}
          {value.locked !== false && (
            <Button variant="text" data-danger onClick={remove}>
              {t('settings.pin.remove')}
            </Button>
          )}
        </Form>
      ) : (
        <Section>
          <Hint>{t('settings.pin.primaryOnly')}</Hint>
        </Section>
      )}
    </>
  );
}
