// The parts that the details of contacts and of groups share.
import {
  Bell,
  BellOff,
  ChevronRight,
  Eraser,
  Images,
  Search,
  Timer,
  Trash2,
  type LucideIcon,
} from 'lucide-react';
import type { ReactNode } from 'react';
import { clearChat, deleteChat, toggleMute } from '../chats/actions';
import { chooseOption } from '../ui/forms';
import { isMuted, useClock, whenOnline } from '../chats/model';
import { PhoneNumber } from '../chats/PhoneNumber';
import { FOREVER, type Conversation } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatDateTime, formatPeriod } from '../i18n/format';
import { navigate } from '../state/navigation';
import { chatName } from '../state/peers';
import { Row, Section } from '../ui/controls';

const TIMER_SECONDS = [0, 30, 300, 3600, 86400, 7 * 86400, 28 * 86400];

interface TileProps {
  icon: LucideIcon;
  label: string;
  onClick: () => void;
}

export function Tile({ icon: Icon, label, onClick }: TileProps) {
  return (
    <button type="button" className="details-tile" onClick={onClick}>
      <Icon size={20} aria-hidden />
      {label}
    </button>
  );
}

interface SummaryProps {
  chat: Conversation;
  picture: ReactNode;
  subtitle: string;
  /** Further tiles. */
  children?: ReactNode;
}

export function Summary({ chat, picture, subtitle, children }: SummaryProps) {
  useClock();
  const muted = isMuted(chat);
  return (
    <div className="section details-summary">
      {picture}
      <h3 dir="auto">{chatName(chat)}</h3>
      {chat.number && chat.number !== chatName(chat) && <PhoneNumber number={chat.number} />}
      {subtitle && <p>{subtitle}</p>}
      <div className="details-tiles">
        {children}
        <Tile
          icon={muted ? Bell : BellOff}
          label={t(muted ? 'chats.unmute' : 'chats.mute')}
          onClick={() => toggleMute(chat)}
        />
        <Tile
          icon={Search}
          label={t('details.search')}
          onClick={() => navigate({ details: 'search' })}
        />
      </div>
      {muted && (
        <p className="muted">
          {chat.mutedUntilMs === FOREVER
            ? t('details.mutedAlways')
            : t('details.mutedUntil', { time: formatDateTime(chat.mutedUntilMs) })}
        </p>
      )}
    </div>
  );
}

export const MediaSection = () => (
  <Section>
    <Row
      icon={Images}
      title={t('details.media')}
      trailing={<ChevronRight size={18} className="directional" aria-hidden />}
      onClick={() => navigate({ details: 'info/media' })}
    />
  </Section>
);

const describeTimer = (seconds: number) => (seconds ? formatPeriod(seconds) : t('details.off'));

function chooseTimer({ id, isGroup, timerS }: Conversation) {
  // Another client may have set a period that is not among the usual ones.
  const values = [...new Set([...TIMER_SECONDS, timerS])].sort((a, b) => a - b);
  void chooseOption({
    title: t('details.timer'),
    text: t('details.timerText'),
    options: values.map((value) => ({ value, label: describeTimer(value) })),
    initial: timerS,
    submit: async (seconds) => {
      if (seconds === timerS) return;
      if (isGroup) await whenOnline(() => engine.groupSetTimer({ group: id, seconds }));
      else await engine.setTimer({ account: id, seconds });
    },
  });
}

export function TimerRow({ chat, editable }: { chat: Conversation; editable: boolean }) {
  return (
    <Row
      icon={Timer}
      title={t('details.timer')}
      detail={describeTimer(chat.timerS)}
      onClick={editable ? () => chooseTimer(chat) : undefined}
    />
  );
}

export const EraseRows = ({ chat }: { chat: Conversation }) => (
  <>
    <Row icon={Eraser} title={t('chats.clear')} danger onClick={() => clearChat(chat)} />
    <Row icon={Trash2} title={t('chats.deleteChat')} danger onClick={() => deleteChat(chat)} />
  </>
);
