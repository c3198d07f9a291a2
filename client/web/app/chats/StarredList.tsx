// The page of the first pane that lists the starred messages of all chats.
import { Star } from 'lucide-react';
import { Avatar } from '../avatar/Avatar';
import type { Message } from '../engine/api';
import { t } from '../i18n';
import { formatRecent } from '../i18n/format';
import { MessagePreview } from '../messages/preview';
import { useMatches } from '../messages/useMatches';
import { openConversation } from '../state/navigation';
import { useNameOrYou } from '../state/peers';
import { EmptyState } from '../ui/controls';
import { AuthorPrefix } from './ChatRow';
import { MatchesPage } from './MatchesPage';
import { useClock } from './model';

function StarredRow({ message, tabIndex }: { message: Message; tabIndex: number }) {
  const { id, conversation, author, timeMs } = message;
  useClock();
  return (
    <button
      type="button"
      className="chats-open"
      tabIndex={tabIndex}
      onClick={() => openConversation(conversation, id)}
    >
      <Avatar id={conversation} />
      <span className="chats-lines">
        <span className="chats-line">
          <bdi className="chats-name truncate">{useNameOrYou(conversation)}</bdi>
          <span className="chats-time">{formatRecent(timeMs)}</span>
        </span>
        <span className="chats-preview">
          {author !== conversation && <AuthorPrefix id={author} />}
          <MessagePreview message={message} />
        </span>
      </span>
    </button>
  );
}

export const StarredList = () => (
  <MatchesPage
    title={t('marks.stars')}
    matches={useMatches({ starredOnly: true }, (m) => m.starred)}
    empty={<EmptyState icon={Star} title={t('marks.noStars')} text={t('marks.noStarsText')} />}
    row={StarredRow}
  />
);
