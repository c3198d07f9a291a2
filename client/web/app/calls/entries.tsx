// The parts of calls that appear in a conversation.
import { Phone, PhoneIncoming, PhoneMissed, PhoneOutgoing, Video } from 'lucide-react';
import type { Conversation, Message } from '../engine/api';
import { t } from '../i18n';
import { formatClock } from '../i18n/format';
import { usePeer } from '../state/peers';
import { useMe } from '../state/session';
import { IconButton } from '../ui/controls';
import { startCall } from './state';

export function CallButtons({ conversation }: { conversation: Conversation }) {
  const { id, isGroup, blocked, request } = conversation;
  if (id === useMe() || isGroup || blocked || request) return null;
  return (
    <>
      <IconButton icon={Video} label={t('calls.video')} onClick={() => startCall(id, true)} />
      <IconButton icon={Phone} label={t('calls.voice')} onClick={() => startCall(id, false)} />
    </>
  );
}

export const isMissed = ({ call, delivery }: Message) =>
  delivery === 'incoming' && (call?.outcome === 'missed' || call?.outcome === 'busy');

export function describeCall(message: Message): string {
  const video = message.call?.video;
  if (isMissed(message)) return t(video ? 'calls.missedVideo' : 'calls.missedVoice');
  return t(video ? 'calls.video' : 'calls.voice');
}

export function iconOfCall(message: Message) {
  if (isMissed(message)) return PhoneMissed;
  return message.delivery === 'incoming' ? PhoneIncoming : PhoneOutgoing;
}

export const describeOutcome = ({ durationMs, outcome }: NonNullable<Message['call']>) =>
  durationMs ? formatClock(durationMs) : t(`calls.outcome.${outcome}`);

/** The content of the bubble of a call record. */
export function CallEntry({ message }: { message: Message }) {
  const { call, conversation } = message;
  const blocked = usePeer(conversation)?.blocked;
  if (!call) return null;
  const missed = isMissed(message);
  const Icon = call.video ? Video : iconOfCall(message);
  return (
    <button
      type="button"
      className="call-entry"
      data-missed={missed}
      title={t('calls.callBack')}
      disabled={blocked}
      onClick={() => startCall(conversation, call.video)}
    >
      <span className="call-entry-icon">
        <Icon size={19} aria-hidden />
      </span>
      <span className="call-entry-text">
        <strong>{describeCall(message)}</strong>
        <span className="muted">{missed ? t('calls.callBack') : describeOutcome(call)}</span>
      </span>
    </button>
  );
}
