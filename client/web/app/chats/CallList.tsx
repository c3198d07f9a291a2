// The page of the first pane that lists the calls of all chats.
import { Phone, Video } from 'lucide-react';
import { Avatar } from '../avatar/Avatar';
import { describeCall, describeOutcome, iconOfCall, isMissed } from '../calls/entries';
import { startCall } from '../calls/state';
import type { Message } from '../engine/api';
import { t } from '../i18n';
import { formatDateTime, formatRecent } from '../i18n/format';
import { useMatches } from '../messages/useMatches';
import { openConversation } from '../state/navigation';
import { displayName, usePeer } from '../state/peers';
import { EmptyState, IconButton } from '../ui/controls';
import { isolate } from '../ui/text';
import { MatchesPage } from './MatchesPage';
import { useClock } from './model';

function CallRow({ message, tabIndex }: { message: Message; tabIndex: number }) {
  const { conversation, timeMs } = message;
  const call = message.call!;
  const peer = usePeer(conversation);
  const name = displayName(peer);
  const Icon = iconOfCall(message);
  const missed = isMissed(message);
  const direction = t(message.delivery === 'incoming' ? 'calls.incoming' : 'calls.outgoing');
  useClock();
  return (
    <div className="call-row" data-missed={missed}>
      <button
        type="button"
        className="chats-open"
        tabIndex={tabIndex}
        onClick={() => openConversation(conversation, message.id)}
      >
        <Avatar id={conversation} />
        <span className="chats-lines">
          <span className="chats-line">
            <bdi className="chats-name truncate">{name}</bdi>
            <span className="chats-time" title={formatDateTime(timeMs)}>
              {formatRecent(timeMs)}
            </span>
          </span>
          <span className="chats-preview">
            <Icon size={14} aria-hidden />
            <span className="truncate">
              {missed ? describeCall(message) : `${direction} · ${describeOutcome(call)}`}
            </span>
          </span>
        </span>
      </button>
      <IconButton
        icon={call.video ? Video : Phone}
        label={t(call.video ? 'calls.videoTo' : 'calls.voiceTo', { name: isolate(name) })}
        tabIndex={tabIndex}
        disabled={peer?.blocked}
        onClick={() => startCall(conversation, call.video)}
      />
    </div>
  );
}

export const CallList = () => (
  <MatchesPage
    title={t('calls.list')}
    matches={useMatches({ callsOnly: true }, (m) => !!m.call)}
    empty={<EmptyState icon={Phone} title={t('calls.none')} text={t('calls.noneText')} />}
    row={CallRow}
  />
);
