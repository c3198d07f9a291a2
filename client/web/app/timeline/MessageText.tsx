// Renders the text of a message bubble, with links, mentions and formatting. Long text is folded.
import { Fragment, memo, useState, type ReactNode } from 'react';
import type { Id, Message } from '../engine/api';
import { t } from '../i18n';
import { clip, toSpans, type Span } from '../messages/text';
import { openConversation } from '../state/navigation';
import { useName } from '../state/peers';
import { useMe } from '../state/session';

// Each "Read more" multiplies both limits, which bounds the cost of layout until the user asks.
const CHARS = 900;
const LINES = 16;
const GROWTH = 4;

const TAGS = {
  mention: Fragment,
  bold: 'strong',
  italic: 'em',
  strikethrough: 's',
  code: 'code',
} as const;

function Mention({ account }: { account: Id }) {
  const name = <bdi>@{useName(account)}</bdi>;
  if (account === useMe()) return <mark className="timeline-mention">{name}</mark>;
  return (
    <button type="button" className="timeline-mention" onClick={() => openConversation(account)}>
      {name}
    </button>
  );
}

function renderContent({ text, account, href }: Span): ReactNode {
  if (account) return <Mention account={account} />;
  if (!href) return text;
  return (
    <a href={href} title={href} target="_blank" rel="noopener noreferrer" dir="ltr">
      {text}
    </a>
  );
}

const renderSpan = (span: Span) =>
  span.styles.reduceRight((children, style) => {
    const Tag = TAGS[style];
    return <Tag>{children}</Tag>;
  }, renderContent(span));

export const MessageText = memo(({ message }: { message: Message }) => {
  const [scale, setScale] = useState(1);
  const shown = clip(message, CHARS * scale, LINES * scale);
  const clipped = shown.text.length < message.text.length;
  return (
    <div className="timeline-text" dir="auto">
      {toSpans(shown, clipped).map((span, i) => (
        <Fragment key={i}>{renderSpan(span)}</Fragment>
      ))}
      {clipped && (
        <>
          {'… '}
          <button
            type="button"
            className="timeline-more"
            data-expands
            onClick={() => setScale(scale * GROWTH)}
          >
            {t('timeline.readMore')}
          </button>
        </>
      )}
    </div>
  );
});
