// The pages for the settings that apply only to this browser.
import { BellOff, CircleCheck, Download } from 'lucide-react';
import { Logo } from '../account/Frame';
import { t, translationNotice } from '../i18n';
import { LANGUAGES } from '../i18n/languages';
import { usePreferences } from '../preferences';
import { install, useInstall } from '../pwa/install';
import { enableNotifications, useNotificationPermission } from '../pwa/permission';
import { usePushState } from '../pwa/push';
import { Button, ChoiceRow, Row, Section } from '../ui/controls';
import { showError } from '../ui/toast';
import { Hint, Intro, useLoaded } from './parts';

const set = usePreferences.setState;

export const Notifications = () => (
  <>
    <Section>
      <ChoiceRow
        title={t('settings.notifications.sounds')}
        detail={t('settings.notifications.soundsText')}
        checked={usePreferences((p) => p.sounds)}
        onChange={(sounds) => set({ sounds })}
      />
    </Section>
    <SystemNotifications />
  </>
);

function SystemNotifications() {
  const { notifications, notificationPreview } = usePreferences();
  const permission = useNotificationPermission();
  const push = usePushState();
  if (permission === 'denied' || permission === 'unsupported') {
    return (
      <Intro
        icon={BellOff}
        title={t(`settings.notifications.${permission}`)}
        text={t(`settings.notifications.${permission}Text`)}
      />
    );
  }
  const enabled = notifications && permission === 'granted';
  return (
    <>
      <Section>
        <ChoiceRow
          title={t('settings.notifications.show')}
          detail={t('settings.notifications.showText')}
          checked={enabled}
          onChange={(on) => (on ? enableNotifications() : set({ notifications: false }))}
        />
        {enabled && <Hint>{t(`settings.notifications.push.${push}`)}</Hint>}
      </Section>
      <Section title={t('settings.notifications.content')}>
        {(['all', 'name', 'none'] as const).map((choice) => (
          <ChoiceRow
            key={choice}
            type="radio"
            name="preview"
            title={t(`settings.notifications.preview.${choice}`)}
            checked={notificationPreview === choice}
            disabled={!enabled}
            onChange={() => set({ notificationPreview: choice })}
          />
        ))}
      </Section>
    </>
  );
}

export function Appearance() {
  const { theme, language, enterSends } = usePreferences();
  return (
    <>
      <Section title={t('settings.appearance.theme')}>
        <div
          className="settings-themes"
          role="radiogroup"
          aria-label={t('settings.appearance.theme')}
        >
          {(['system', 'light', 'dark'] as const).map((choice) => (
            <label key={choice}>
              <span className="settings-theme" aria-hidden>
                {choice !== 'dark' && <span data-scheme="light" />}
                {choice !== 'light' && <span data-scheme="dark" />}
              </span>
              <input
                type="radio"
                name="theme"
                checked={theme === choice}
                onChange={() => set({ theme: choice })}
              />
              {t(`settings.appearance.${choice}`)}
            </label>
          ))}
        </div>
      </Section>
      <Section title={t('settings.language')}>
        {Object.entries({
          '': { name: t('settings.appearance.browserLanguage') },
          ...LANGUAGES,
        }).map(([code, { name }]) => (
          <ChoiceRow
            key={code}
            type="radio"
            name="language"
            title={<bdi lang={code || undefined}>{name}</bdi>}
            detail={language === code && translationNotice()}
            checked={language === code}
            onChange={() => set({ language: code })}
          />
        ))}
      </Section>
      <Section>
        <ChoiceRow
          title={t('settings.appearance.enter')}
          detail={t('settings.appearance.enterText')}
          checked={enterSends}
          onChange={(enterSends) => set({ enterSends })}
        />
      </Section>
    </>
  );
}

export function Install() {
  const { installed, prompt } = useInstall();
  if (installed)
    return (
      <Intro
        icon={CircleCheck}
        title={t('settings.install.installed')}
        text={t('settings.install.text')}
      />
    );
  return (
    <>
      <Intro
        icon={Download}
        title={t('settings.install.headline')}
        text={t('settings.install.text')}
      >
        {prompt && (
          <Button variant="primary" onClick={() => install().catch(showError)}>
            {t('settings.install.action')}
          </Button>
        )}
      </Intro>
      {!prompt && (
        <Section>
          <Row title={t('settings.install.apple')} detail={t('settings.install.appleText')} />
          <Row title={t('settings.install.other')} detail={t('settings.install.otherText')} />
        </Section>
      )}
    </>
  );
}

export function About() {
  const { value, fallback } = useLoaded(async () => (await import('virtual:about')).default);
  if (!value) return fallback;
  return (
    <>
      <div className="section settings-intro">
        <Logo size={72} />
        <strong>Quipu</strong>
        <p>{t('settings.about.version', { version: value.version })}</p>
        <p>{t('settings.about.server', { host: location.host })}</p>
      </div>
      <details className="settings-licenses">
        <summary>{t('settings.about.licenses')}</summary>
        {value.licenses.map(([name, text], i) => (
          <details key={i} dir="ltr" lang="en">
            <summary>{name}</summary>
            <pre>{text}</pre>
          </details>
        ))}
      </details>
    </>
  );
}
