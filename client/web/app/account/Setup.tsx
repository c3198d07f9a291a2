// The welcome screen, from which this device is registered or linked.
import { BellRing, LockKeyhole } from 'lucide-react';
import { useEffect, useState } from 'react';
import { t } from '../i18n';
import { enableNotifications, useNotificationPermission } from '../pwa/permission';
import { loadServerInfo, useServerInfo } from '../state/server';
import { useMe } from '../state/session';
import { Button } from '../ui/controls';
import { closeSetup, openSetup } from './flow';
import { Frame, Step } from './Frame';
import { LinkThisDevice } from './LinkThisDevice';
import { Register } from './Register';

function NotificationOffer() {
  return (
    <Step icon={BellRing} title={t('account.notify.title')} text={t('account.notify.text')}>
      <Button
        variant="primary"
        onClick={() => {
          // The browser's prompt can stay unanswered.
          void enableNotifications();
          closeSetup();
        }}
      >
        {t('account.notify.action')}
      </Button>
      <Button variant="text" onClick={closeSetup}>
        {t('account.later')}
      </Button>
    </Step>
  );
}

export function Setup() {
  const signedIn = !!useMe();
  const canRegister = useServerInfo((info) => info?.registration !== false);
  const permission = useNotificationPermission();
  const [screen, setScreen] = useState<'welcome' | 'register' | 'link' | 'notify'>('welcome');

  function start(next: 'register' | 'link') {
    openSetup();
    setScreen(next);
  }

  useEffect(() => {
    void loadServerInfo();
    return closeSetup;
  }, []);

  const exits = {
    onBack: () => setScreen('welcome'),
    onDone: () => (permission === 'default' ? setScreen('notify') : closeSetup()),
  };
  return (
    <Frame>
      {screen === 'register' && <Register {...exits} />}
      {screen === 'link' && <LinkThisDevice {...exits} />}
      {screen === 'notify' && <NotificationOffer />}
      {screen === 'welcome' && (
        <Step
          title={t(signedIn ? 'account.again.title' : 'common.welcome')}
          text={t(signedIn ? 'account.again.text' : 'account.welcome.text')}
          onBack={signedIn ? closeSetup : undefined}
        >
          {canRegister ? (
            <Button variant="primary" onClick={() => start('register')}>
              {t('account.welcome.register')}
            </Button>
          ) : (
            <p className="account-note">{t('account.error.number.not_found')}</p>
          )}
          <Button variant={canRegister ? 'secondary' : 'primary'} onClick={() => start('link')}>
            {t('account.welcome.link')}
          </Button>
          <p className="account-assurance muted">
            <LockKeyhole size={14} aria-hidden />
            {t('account.welcome.encrypted')}
          </p>
        </Step>
      )}
    </Frame>
  );
}
