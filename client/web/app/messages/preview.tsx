// One-line summaries of messages, for the chat list, quotations and the notices of a timeline. Also
// Ticks, the icon that shows the delivery state of an outgoing message.
import {
  Check,
  CheckCheck,
  CircleAlert,
  CircleCheckBig,
  Clock3,
  Image,
  Mic,
  Paperclip,
} from 'lucide-react';
import { describeCall } from '../calls/entries';
import type { GroupChange, Id, Message, ViewOnce } from '../engine/api';
import { describeAttachments, isVisual, kindOf } from '../files/describe';
import { t } from '../i18n';
import { formatList, formatNumber, formatPeriod } from '../i18n/format';
import { useNames } from '../state/peers';
import { getMe } from '../state/session';
import { Boundary } from '../ui/Boundary';
import { isolate, plainName } from '../ui/text';
import { describeDelay, usePlainText } from './actions';
import './preview.css';
import { clip, excerptOf, mentionsOf, plainText, type RichText } from './text';

const PREVIEW_CHARS = 200;
const NAMED_TARGETS_MAX = 4;
// The `value` of a role change is an enum quipu_role (client/quipu.h).
const ROLE_ADMIN = 2;
// With a `value`, these concern a request to join.
const REQUEST_ACTIONS = ['join', 'leave', 'approve', 'remove'];

type NameOf = (id: Id) => string;

/** Returns the sentence `key` about the author, who may be this user. */
function byAuthor(key: string, message: Message, nameOf: NameOf, values = {}) {
  const person = message.author === getMe() ? 'byYou' : 'byOther';
  return t(`timeline.${person}.${key}`, { name: isolate(nameOf(message.author)), ...values });
}

const describeTimer = (seconds: number, message: Message, nameOf: NameOf) =>
  byAuthor(seconds ? 'timer' : 'timerOff', message, nameOf, { period: formatPeriod(seconds) });

function describeChange({ action, value, targets }: GroupChange, message: Message, nameOf: NameOf) {
  const names = targets.slice(0, NAMED_TARGETS_MAX).map((id) => isolate(nameOf(id)));
  const count = targets.length - names.length;
  if (count) names.push(t('timeline.others', { number: formatNumber(count) }));
  const values = { name: isolate(nameOf(message.author)), targets: formatList(names) };
  const aboutMe = targets.includes(getMe());
  if (value && REQUEST_ACTIONS.includes(action)) {
    const person = aboutMe ? 'toYou' : message.author === getMe() ? 'byYou' : 'byOther';
    return t(`joining.${person}.${action}`, values);
  }
  switch (action) {
    case 'add':
    case 'remove':
    case 'approve':
      if (aboutMe) return t(`timeline.toYou.${action}`, values);
      return byAuthor(action, message, nameOf, values);
    case 'role': {
      const role = value === ROLE_ADMIN ? 'admin' : 'member';
      return t(`timeline.${aboutMe ? 'toYou' : 'role'}.${role}`, values);
    }
    case 'timer':
      return describeTimer(value, message, nameOf);
    case 'invite':
      return byAuthor(value ? 'invite' : 'inviteOff', message, nameOf);
    case 'evicted':
      return t('timeline.evicted', values);
    default:
      return byAuthor(action, message, nameOf);
  }
}

/** Replaces the account IDs of mentions with names, and flattens the text to one line. */
const summarizeText = (text: RichText, nameOf: NameOf, limit = PREVIEW_CHARS) =>
  plainName(plainText(clip(text, limit), nameOf));

export const describeViewOnce = ({ media }: ViewOnce) => t(`kinds.once.media.${media}`);

/** The switch has no default, so that a kind without a summary fails to compile. */
export function summarize(message: Message, nameOf: NameOf, limit?: number): string {
  const { deletedBy, author } = message;
  if (deletedBy === getMe()) return t('timeline.deletedByYou');
  if (deletedBy) return t(deletedBy === author ? 'timeline.deleted' : 'timeline.deletedByAdmin');
  switch (message.kind) {
    case 'text':
      return (
        summarizeText(message, nameOf, limit) ||
        (message.attachments.length ? describeAttachments(message.attachments) : '')
      );
    case 'poll':
    case 'location':
    case 'card': {
      const [kind, text] = [t(`kinds.name.${message.kind}`), summarizeText(message, nameOf, limit)];
      return text ? t('kinds.summary', { kind, text: isolate(text) }) : kind;
    }
    case 'view_once':
      return describeViewOnce(message.viewOnce!);
    case 'call':
      return describeCall(message);
    case 'timer':
      return describeTimer(message.timerS, message, nameOf);
    case 'identity_change':
      return t('timeline.identityChange', { name: isolate(nameOf(author)) });
    case 'undecryptable':
      if (message.problem === 'sender-gone') return t('errors.name.sender-gone');
      if (message.problem === 'sender-left') return t('errors.name.sender-left');
      if (message.problem === 'not-accepted') return t('errors.name.not-accepted');
      return t('timeline.undecryptable');
    case 'corrupt':
      return t('timeline.corrupt');
    case 'group_change': {
      const text = describeChange(message.change!, message, nameOf);
      return message.change!.otherKey ? t('timeline.otherKey', { text }) : text;
    }
    case 'unsupported':
    case 'gap':
    case 'edit':
    case 'reaction':
    case 'delete':
    case 'call_status':
    case 'pin':
    case 'unpin':
    case 'vote':
    case 'poll_close':
    case 'opened':
      return t('timeline.unsupported');
  }
}

/** Returns the accounts whose names summarize() needs. */
export function namedIn(message: Message): Id[] {
  const targets = message.change?.targets.slice(0, NAMED_TARGETS_MAX) ?? [];
  return [message.author, ...targets, ...mentionsOf(message)];
}

/** Returns one line that summarizes any kind of message. */
export function useSummary(message: Message): string {
  const ids = namedIn(message);
  const names = useNames(ids);
  return summarize(message, (id) => names[ids.indexOf(id)]);
}

/** Describes another account's reaction to a message of this user. `quoted` may be empty. */
export function describeReaction({ text }: Message, name: string, quoted: string) {
  const values = { name: isolate(name), emoji: isolate(text) };
  return quoted
    ? t('chats.reactedTo', { ...values, text: isolate(quoted) })
    : t('chats.reacted', values);
}

export const useReactionSummary = (message: Message) =>
  describeReaction(message, useNames([message.author])[0], usePlainText(excerptOf(message)));

function Summary({ message }: { message: Message }) {
  const files = message.attachments;
  const isVoice = files.every((file) => kindOf(file) === 'voice');
  const Icon = isVoice ? Mic : files.every(isVisual) ? Image : Paperclip;
  return (
    <bdi className="message-preview truncate">
      {files.length > 0 && <Icon size={14} aria-hidden />}
      {useSummary(message)}
    </bdi>
  );
}

export const MessagePreview = ({ message }: { message: Message }) => (
  <Boundary input={message} fallback={t('timeline.unsupported')}>
    <Summary message={message} />
  </Boundary>
);

// Each state has its own shape, so that colour is not needed to distinguish them.
const TICKS = {
  pending: Clock3,
  rejected: CircleAlert,
  sent: Check,
  delivered: CheckCheck,
  read: CircleCheckBig,
};

/** The delivery state of an outgoing message. */
export function Ticks({ message }: { message: Message }) {
  const { delivery, composed, deletedBy } = message;
  if (delivery === 'incoming' || !composed || deletedBy) return null;
  const Icon = TICKS[delivery];
  const label = t(`timeline.delivery.${delivery}`);
  return (
    <span
      className="ticks"
      data-delivery={delivery}
      role="img"
      aria-label={label}
      title={describeDelay(message) || label}
    >
      <Icon size={delivery === 'sent' || delivery === 'delivered' ? 16 : 14} aria-hidden />
    </span>
  );
}
