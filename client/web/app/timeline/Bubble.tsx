// The content of one message.
import { Ban, CircleAlert, Forward, Hourglass, Star, Timer } from 'lucide-react';
import { hueOf } from '../avatar/Avatar';
import { CallEntry } from '../calls/entries';
import type { Message } from '../engine/api';
import { describeAttachments, isVisual } from '../files/describe';
import { t } from '../i18n';
import { formatDateTime, formatTime } from '../i18n/format';
import { CardEntry } from '../kinds/Card';
import { LocationEntry } from '../kinds/Location';
import { PollEntry } from '../kinds/Poll';
import { ViewOnceEntry } from '../kinds/ViewOnce';
import { Attachments } from '../media/Attachments';
import { hasContent, useMessage, usePlainText } from '../messages/actions';
import { Author } from '../messages/Author';
import { MessagePreview, Ticks, useSummary } from '../messages/preview';
import { excerptOf, isFewEmoji } from '../messages/text';
import { useJump } from '../state/navigation';
import { plainName } from '../ui/text';
import { showToast } from '../ui/toast';
import { MessageText } from './MessageText';

function Quote({ message }: { message: Message }) {
  const { id, author } = message.target!;
  const text = plainName(usePlainText(excerptOf(message)));
  const quoted = useMessage(id);
  const files = quoted?.text ? [] : (quoted?.attachments ?? []);
  function jump() {
    if (id) useJump.setState({ to: { conversation: message.conversation, message: id } });
    else showToast(t('timeline.quoteMissing'));
  }
  return (
    <button type="button" className="timeline-quote" style={hueOf(author)} onClick={jump}>
      <span className="timeline-quote-author tinted truncate">
        <Author id={author} />
      </span>
      {quoted?.composed && quoted.kind !== 'text' ? (
        <MessagePreview message={quoted} />
      ) : (
        <bdi className="message-preview truncate">
          {files.length ? describeAttachments(files) : text || <i>{t('timeline.quoteMissing')}</i>}
        </bdi>
      )}
    </button>
  );
}

/** Stands in for content that is deleted or unreadable. */
function Placeholder({ message }: { message: Message }) {
  const Icon = message.deletedBy ? Ban : message.kind === 'undecryptable' ? Hourglass : CircleAlert;
  return (
    <p className="timeline-placeholder">
      <Icon size={15} aria-hidden />
      {useSummary(message)}
    </p>
  );
}

function Meta({ message }: { message: Message }) {
  return (
    <span className="timeline-meta">
      {message.starred && (
        <Star size={12} fill="currentColor" role="img" aria-label={t('marks.starred')} />
      )}
      {message.edited && !message.deletedBy && <span>{t('timeline.edited')}</span>}
      {(message.timerS > 0 || message.expiresMs > 0) && (
        <Timer size={12} role="img" aria-label={t('timeline.disappears')} />
      )}
      <time title={formatDateTime(message.timeMs)}>{formatTime(message.timeMs)}</time>
      <Ticks message={message} />
    </span>
  );
}

function Content({ message }: { message: Message }) {
  if (message.deletedBy) return <Placeholder message={message} />;
  switch (message.kind) {
    case 'text':
      return message.text && <MessageText message={message} />;
    case 'call':
      return <CallEntry message={message} />;
    case 'poll':
      return <PollEntry message={message} />;
    case 'location':
      return <LocationEntry message={message} />;
    case 'card':
      return <CardEntry message={message} />;
    case 'view_once':
      return <ViewOnceEntry message={message} />;
    default:
      return <Placeholder message={message} />;
  }
}

export function Bubble({ message, showAuthor }: { message: Message; showAuthor: boolean }) {
  const { text, target, forwarded } = message;
  const readable = hasContent(message);
  const hasMedia = readable && message.attachments.length > 0;
  const bare = readable && message.kind === 'text' && !target && !forwarded && !hasMedia;
  return (
    <div
      className="timeline-bubble"
      data-emoji={bare && isFewEmoji(text)}
      data-media={hasMedia}
      data-picture={hasMedia && !text && message.attachments.every(isVisual)}
      data-mentioned={readable && message.mentionsMe}
    >
      {showAuthor && (
        <div className="timeline-author tinted truncate" style={hueOf(message.author)}>
          <Author id={message.author} />
        </div>
      )}
      {readable && forwarded && (
        <p className="timeline-forwarded">
          <Forward size={14} className="directional" aria-hidden />
          {t('timeline.forwarded')}
        </p>
      )}
      {readable && target && <Quote message={message} />}
      {hasMedia && <Attachments message={message} />}
      <div className="timeline-body">
        <Content message={message} />
        <Meta message={message} />
      </div>
    </div>
  );
}
