// The bars above the panes, for conditions that concern the whole app.
import {
  CircleArrowUp,
  CloudAlert,
  CloudOff,
  EyeOff,
  HardDrive,
  History,
  RefreshCw,
  ShieldAlert,
  TriangleAlert,
  Unplug,
  X,
  type LucideIcon,
} from 'lucide-react';
import { useEffect, useState, type ReactNode } from 'react';
import type { Problem } from '../engine/api';
import { engine, onEvent, useRuntime } from '../engine/client';
import { hasTranslation, t } from '../i18n';
import { describeProblem } from '../i18n/format';
import { reload, useUpdateReady } from '../pwa/update';
import { navigate } from '../state/navigation';
import { useName } from '../state/peers';
import { useMe, useSession } from '../state/session';
import { Button, IconButton } from '../ui/controls';
import { isolate } from '../ui/text';
import { showError } from '../ui/toast';
import { describeRestore, useBackup } from './backup';
import { openSetup } from './flow';
import { resetKeyLog } from './keyLog';
import { describeTransfer, useTransfers } from './linking';
import { logOut } from './logout';
import { dismissNotice, useNotices, type Notice } from './notices';

const CONNECTION_DELAY_MS = 1500; // shorter interruptions, as at startup, are not shown
const STORAGE_POLL_MS = 2000;
const BACKUP_OVERDUE_MS = 2 * 86_400_000;
const NOTICES_SHOWN = 2;
const RETRYABLE_STOPS = ['device-removed', 'device-unknown', 'token', 'ahead', 'elsewhere'];

interface BannerProps {
  icon: LucideIcon;
  tone?: 'info' | 'warning' | 'danger';
  title: string;
  text?: string;
  onDismiss?: () => void;
  children?: ReactNode;
}
function Banner({ icon: Icon, tone = 'info', title, text, onDismiss, children }: BannerProps) {
  return (
    <div className="account-banner" data-tone={tone} role={tone === 'danger' ? 'alert' : 'status'}>
      <Icon size={18} aria-hidden />
      <p>
        <strong>{title}</strong> {text}
      </p>
      {children && <div>{children}</div>}
      {onDismiss && <IconButton icon={X} label={t('account.banner.dismiss')} onClick={onDismiss} />}
    </div>
  );
}

const Action = ({ name, onClick }: { name: string; onClick: () => void }) => (
  <Button variant="text" onClick={() => onClick()}>
    {t(name)}
  </Button>
);

const connect = () => engine.connect().catch(showError);

function usePendingCount(): number {
  const [count, setCount] = useState(0);
  useEffect(() => {
    const read = () => void engine.pendingCount().then(setCount, () => {});
    read();
    const subscriptions = [onEvent('conversations', read), onEvent('uploads', read)];
    return () => subscriptions.forEach((unsubscribe) => unsubscribe());
  }, []);
  return count;
}

function Stopped({ reason }: { reason: Problem | null }) {
  const count = usePendingCount();
  const key = `account.stopped.${reason?.name}`;
  const cause = hasTranslation(key) || !reason ? t(key) : describeProblem(reason);
  return (
    <Banner
      icon={Unplug}
      tone="danger"
      title={cause}
      text={`${t('account.banner.readOnly')} ${count ? t('account.banner.unsent', { count }) : ''}`}
    >
      {RETRYABLE_STOPS.includes(reason?.name ?? '') && (
        <Action name="common.retry" onClick={connect} />
      )}
      <Action name="account.banner.signIn" onClick={openSetup} />
      <Action name="account.delete.action" onClick={logOut} />
    </Banner>
  );
}

const StorageBanner = ({ low, onDismiss }: { low?: boolean; onDismiss?: () => void }) => (
  <Banner
    icon={HardDrive}
    tone={low ? 'warning' : 'danger'}
    title={t(low ? 'account.banner.storageLow' : 'account.banner.storage')}
    text={t(low ? 'account.banner.storageLowText' : 'account.banner.storageText')}
    onDismiss={onDismiss}
  >
    <Action
      name="account.banner.details"
      onClick={() => navigate({ sidebar: 'settings/storage', conversation: null })}
    />
  </Banner>
);

/** No event reports that space was freed. */
function StorageLow({ onDismiss }: { onDismiss: () => void }) {
  useEffect(() => {
    const check = () =>
      engine.getStorage().then(
        ({ low }) => low || onDismiss(),
        () => {},
      );
    const timer = setInterval(check, STORAGE_POLL_MS);
    return () => clearInterval(timer);
  }, []);
  return <StorageBanner low onDismiss={onDismiss} />;
}

/** Is mounted for as long as the device is not online. */
function Disconnected() {
  const { state, reason } = useSession((s) => s.status!);
  const count = usePendingCount();
  const [overdue, setOverdue] = useState(false);
  // The engine alternates between "offline" and "connecting", which would make the text flicker.
  const [failure, setFailure] = useState(reason);
  if (reason && reason !== failure) setFailure(reason);
  useEffect(() => {
    const timer = setTimeout(() => setOverdue(true), CONNECTION_DELAY_MS);
    return () => clearTimeout(timer);
  }, []);

  if (failure?.code === 'storage') return <StorageBanner />;
  if (!overdue) return null;
  if (state === 'syncing') return <Banner icon={RefreshCw} title={t('account.banner.syncing')} />;
  return (
    <Banner
      icon={CloudOff}
      tone="warning"
      title={t(failure ? 'account.banner.offline' : 'account.banner.connecting')}
      text={count ? t('account.banner.queued', { count }) : t('account.banner.offlineText')}
    >
      {failure && <Action name="account.banner.reconnect" onClick={connect} />}
    </Banner>
  );
}

function NoticeBanner({
  notice: { id, problem },
  onDismiss,
}: {
  notice: Notice;
  onDismiss: () => void;
}) {
  const name = isolate(useName(id));
  const own = id === useMe();
  if (problem.name === 'storage-low') return <StorageLow onDismiss={onDismiss} />;
  const gap = problem.name === 'inbox-gap';
  if (!id || gap) {
    return (
      <Banner
        icon={TriangleAlert}
        tone="warning"
        title={t(gap ? 'account.banner.gap' : 'account.banner.warning')}
        text={describeProblem(problem)}
        onDismiss={onDismiss}
      />
    );
  }
  const kind = own && problem.name === 'alarm' ? 'own-alarm' : problem.name;
  return (
    <Banner
      icon={ShieldAlert}
      tone={['approval', 'server-restored'].includes(problem.name) ? 'warning' : 'danger'}
      title={t('account.banner.security')}
      text={t(`account.security.${kind}`, { name })}
      onDismiss={onDismiss}
    >
      {!/^0+$/.test(id) && (
        <Action
          name="account.banner.details"
          onClick={() =>
            navigate(
              own
                ? { sidebar: 'settings/devices', conversation: null }
                : { conversation: id, details: 'info' },
            )
          }
        />
      )}
      {problem.name === 'alarm' && <Action name="account.keyLog.open" onClick={resetKeyLog} />}
    </Banner>
  );
}

function PrivateWindow() {
  const [dismissed, setDismissed] = useState(false);
  if (!useRuntime((s) => s.ephemeral) || dismissed) return null;
  return (
    <Banner
      icon={EyeOff}
      tone="warning"
      title={t('account.private.title')}
      text={t('account.private.text')}
      onDismiss={() => setDismissed(true)}
    />
  );
}

/** A failing backup is reported once it is overdue, unless only the user can end the failure. */
function BackupBanner() {
  const backup = useBackup();
  const [dismissed, setDismissed] = useState('');
  if (!backup || backup.state === dismissed) return null;
  const { state, problem, timeMs } = backup;
  const onDismiss = () => setDismissed(state);
  if (state === 'restoring' && !problem) {
    return (
      <Banner
        icon={History}
        title={describeRestore(backup)}
        text={t('account.history.keepOpen')}
        onDismiss={onDismiss}
      />
    );
  }
  const urgent = state !== 'on' || problem?.name === 'backup-quota';
  if (!problem || !backup.key || (!urgent && Date.now() - timeMs < BACKUP_OVERDUE_MS)) return null;
  return (
    <Banner
      icon={CloudAlert}
      tone="warning"
      title={t(state === 'on' ? 'backup.failed' : 'backup.incomplete')}
      text={describeProblem(problem)}
      onDismiss={onDismiss}
    >
      <Action
        name="account.banner.details"
        onClick={() => navigate({ sidebar: 'settings/backup', conversation: null })}
      />
    </Banner>
  );
}

export function Banners() {
  const status = useSession((s) => s.status);
  const notices = Object.entries(useNotices());
  const transfer = useTransfers((all) => Object.values(all).find(({ complete }) => !complete));
  const updateReady = useUpdateReady();
  const full = useRuntime((s) => s.full);
  if (!status) return null;
  const isAlarm = ([, notice]: [string, Notice]) => Number(notice.problem.name === 'alarm');
  return (
    <section className="account-banners" aria-label={t('account.banner.label')}>
      {status.state === 'stopped' ? (
        <Stopped reason={status.reason} />
      ) : full ? (
        <StorageBanner />
      ) : (
        status.state !== 'online' && <Disconnected />
      )}
      {notices
        .sort((a, b) => isAlarm(b) - isAlarm(a))
        .slice(0, NOTICES_SHOWN)
        .map(([key, notice]) => (
          <NoticeBanner key={key} notice={notice} onDismiss={() => dismissNotice(key)} />
        ))}
      <PrivateWindow />
      {transfer && (
        <Banner
          icon={History}
          title={describeTransfer(transfer)}
          text={t('account.history.keepOpen')}
          onDismiss={() => useTransfers.setState({}, true)}
        />
      )}
      {status.state !== 'stopped' && <BackupBanner />}
      {updateReady && (
        <Banner
          icon={CircleArrowUp}
          title={t('account.banner.update')}
          text={t('account.banner.updateText')}
          onDismiss={() => useUpdateReady.setState(false)}
        >
          <Action name="account.banner.updateAction" onClick={reload} />
        </Banner>
      )}
    </section>
  );
}
