// The settings, which replace the chat list. "settings/NAME" shows one of PAGES.
import './settings.css';
import {
  Bell,
  ChevronRight,
  CloudUpload,
  Download,
  HardDrive,
  Info,
  KeyRound,
  Lock,
  LockKeyhole,
  LogOut,
  Mic,
  MonitorSmartphone,
  Palette,
  User,
  UserCog,
} from 'lucide-react';
import { logOut } from '../account/logout';
import { Avatar } from '../avatar/Avatar';
import { DeviceChoice } from '../calls/DeviceChoice';
import { t } from '../i18n';
import { navigate } from '../state/navigation';
import { usePeer } from '../state/peers';
import { useMe } from '../state/session';
import { Page, Row, Section } from '../ui/controls';
import { plainName } from '../ui/text';
import { Pin, Privacy, Profile } from './account';
import { Devices } from './LinkedDevices';
import { AppLock } from './AppLock';
import { BackupPage } from './backup';
import { About, Appearance, Install, Notifications } from './device';
import { Ownership } from './ownership';
import { Storage } from './Storage';

const PAGES = {
  profile: { icon: User, Content: Profile },
  privacy: { icon: Lock, Content: Privacy },
  pin: { icon: KeyRound, Content: Pin },
  lock: { icon: LockKeyhole, Content: AppLock },
  devices: { icon: MonitorSmartphone, Content: Devices },
  backup: { icon: CloudUpload, Content: BackupPage },
  account: { icon: UserCog, Content: Ownership },
  notifications: { icon: Bell, Content: Notifications },
  media: { icon: Mic, Content: DeviceChoice },
  appearance: { icon: Palette, Content: Appearance },
  storage: { icon: HardDrive, Content: Storage },
  install: { icon: Download, Content: Install },
  about: { icon: Info, Content: About },
};
type Name = keyof typeof PAGES;

const GROUPS: Name[][] = [
  ['privacy', 'pin', 'lock', 'devices', 'backup', 'account'],
  ['notifications', 'media', 'appearance', 'storage', 'install', 'about'],
];

const open = (name: Name) => navigate({ sidebar: `settings/${name}` });
const chevron = <ChevronRight size={18} className="directional" aria-hidden />;

function Overview() {
  const me = useMe();
  const name = plainName(usePeer(me)?.profileName ?? '') || t('common.you');
  return (
    <Page title={t('settings.title')} onBack={() => navigate({ sidebar: 'chats' })}>
      <Section>
        <Row
          leading={<Avatar id={me} size={64} />}
          title={<bdi className="settings-name">{name}</bdi>}
          detail={t('settings.profile.edit')}
          trailing={chevron}
          onClick={() => open('profile')}
        />
      </Section>
      {GROUPS.map((names) => (
        <Section key={names[0]}>
          {names.map((name) => (
            <Row
              key={name}
              icon={PAGES[name].icon}
              title={t(`settings.${name}.title`)}
              trailing={chevron}
              onClick={() => open(name)}
            />
          ))}
        </Section>
      ))}
      <Section>
        <Row icon={LogOut} title={t('account.logout.action')} danger onClick={() => logOut()} />
      </Section>
    </Page>
  );
}

export function Settings({ page }: { page: string }) {
  const name = page.split('/')[1] as Name;
  if (!Object.hasOwn(PAGES, name)) return <Overview />;
  const { Content } = PAGES[name];
  return (
    <Page
      key={name}
      title={t(`settings.${name}.title`)}
      onBack={() => navigate({ sidebar: 'settings' })}
    >
      <Content />
    </Page>
  );
}
