// Renders the text of a message bubble, with links, mentions and formatting. Long text is folded.
import { Fragment, memo, useState, type ReactNode } from 'react';
import type { Id, Message } from '../engine/api';
import { t } from '../i18n';
import { clip, mentionsOf, parse, type Span } from '../messages/text';
import { openConversation } from '../state/navigation';
import { useName } from '../state/peers';
import { useMe } from '../state/session';
import { withoutBidiControls, withoutMarkFloods } from '../ui/text';

// Each "Read more" multiplies both limits, which bounds the cost of layout until the user asks.
const CHARS = 900;
const LINES = 16;
const GROWTH = 4;

function Mention({ account }: { account: Id }) {
  const name = <bdi>@{useName(account)}</bdi>;
  if (account === useMe()) return <mark className="timeline-mention">{name}</mark>;
  return (
    <button type="button" className="timeline-mention" onClick={() => openConversation(account)}>
      {name}
    </button>
  );
}

function renderSpan(span: Span): ReactNode {
  if (typeof span === 'string') return span;
  if ('mention' in span) return <Mention account={span.mention} />;
  if ('tag' in span) return <span.tag>{renderSpans(span.children)}</span.tag>;
  return (
    <a href={span.href} title={span.href} target="_blank" rel="noopener noreferrer" dir="ltr">
      {span.text}
    </a>
  );
}

const renderSpans = (spans: Span[]) =>
  spans.map((span, i) => <Fragment key={i}>{renderSpan(span)}</Fragment>);

export const MessageText = memo(({ message }: { message: Message }) => {
  const { text } = message;
  const [scale, setScale] = useState(1);
  const shown = clip(text, CHARS * scale, LINES * scale);
  const clipped = shown.length < text.length;
  const spans = parse(withoutMarkFloods(withoutBidiControls(shown)), mentionsOf(message), clipped);
  return (
    <div className="timeline-text" dir="auto">
      {renderSpans(spans)}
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
