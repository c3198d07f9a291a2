// Searches the names of chats and the text of messages.
import { SearchX, TriangleAlert } from 'lucide-react';
import { useEffect, useRef, useState } from 'react';
import { Avatar } from '../avatar/Avatar';
import type { Conversation, Cursor, Id, Message } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { describeError, formatRecent } from '../i18n/format';
import { usePlainText } from '../messages/actions';
import { useNameOrYou } from '../state/peers';
import { EmptyState, Spinner } from '../ui/controls';
import { AuthorPrefix, ChatRow } from './ChatRow';
import { excerptAround, Highlight } from './Highlight';
import { useClock } from './model';
import { RovingList } from './RovingList';

const PAGE_SIZE = 40;
const DEBOUNCE_MS = 150;

interface Matches {
  /** Newest first. */
  messages: Message[];
  older: Cursor | null;
  loading: boolean;
  error: string;
}

function useMessageSearch(search: string, conversation?: Id) {
  const none = { messages: [], older: null, loading: false, error: '' };
  const [matches, setMatches] = useState<Matches>({ ...none, loading: true });
  const latest = useRef(0);

  async function load(before?: Cursor) {
    const request = ++latest.current;
    setMatches((m) => ({ ...m, loading: true }));
    try {
      const page = await engine.getMessages({ search, conversation, before, limit: PAGE_SIZE });
      if (request !== latest.current) return;
      const found = page.items.toReversed();
      setMatches((m) => ({
        ...none,
        messages: before ? [...m.messages, ...found] : found,
        older: page.older,
      }));
    } catch (error) {
      if (request === latest.current) setMatches({ ...none, error: describeError(error) });
    }
  }

  useEffect(() => {
    let timer: ReturnType<typeof setTimeout>;
    const restart = () => {
      clearTimeout(timer);
      timer = setTimeout(load, DEBOUNCE_MS);
    };
    setMatches((m) => ({ ...m, loading: true }));
    restart();
    // Messages that were deleted, or that disappeared, must not linger in the results.
    const subscriptions = [
      onEvent('timeline', restart),
      onEvent('messages', ({ updated }) =>
        setMatches((m) => ({
          ...m,
          messages: m.messages
            .map((old) => updated.find(({ id }) => id === old.id) ?? old)
            .filter((message) => !message.deletedBy),
        })),
      ),
    ];
    return () => {
      latest.current++;
      clearTimeout(timer);
      subscriptions.forEach((unsubscribe) => unsubscribe());
    };
  }, [search, conversation]);

  return { ...matches, more: () => matches.older && !matches.loading && load(matches.older) };
}

const useSearchableText = (message: Message) =>
  [usePlainText(message), ...message.attachments.map(({ name }) => name)]
    .filter(Boolean)
    .join(' · ');

interface MatchProps {
  message: Message;
  query: string;
  /** Names the author rather than the chat. */
  inChat: boolean;
  tabIndex: number;
  onOpen: (message: Message) => void;
}

function MatchRow({ message, query, inChat, tabIndex, onOpen }: MatchProps) {
  const id = inChat ? message.author : message.conversation;
  const name = useNameOrYou(id);
  const text = useSearchableText(message);
  useClock(); // The time becomes "Yesterday" at midnight.
  return (
    <button
      type="button"
      className="chats-open"
      tabIndex={tabIndex}
      onClick={() => onOpen(message)}
    >
      <Avatar id={id} size={inChat ? 40 : 48} />
      <span className="chats-lines">
        <span className="chats-line">
          <bdi className="chats-name truncate">{name}</bdi>
          <span className="chats-time">{formatRecent(message.timeMs)}</span>
        </span>
        <span className="chats-excerpt">
          {message.author !== id && <AuthorPrefix id={message.author} />}{' '}
          <bdi>
            <Highlight text={excerptAround(text, query)} query={query} />
          </bdi>
        </span>
      </span>
    </button>
  );
}

interface Props {
  /** Must not be blank. */
  query: string;
  /** Limits the search to one conversation. */
  conversation?: Id;
  /** Listed before the messages. */
  chats?: Conversation[];
  /** Omits "No results", because the caller offers another use of the query. */
  hideEmpty?: boolean;
  onOpen: (message: Message) => void;
}

export function SearchResults({ query, conversation, chats = [], hideEmpty, onOpen }: Props) {
  const { messages, loading, error, more } = useMessageSearch(query.trim(), conversation);
  const items = [...chats, ...messages];
  if (error)
    return <EmptyState icon={TriangleAlert} title={t('chats.searchFailed')} text={error} />;
  if (!items.length) {
    if (hideEmpty) return null;
    return (
      <div className="chats-center" role="status">
        {loading ? (
          <Spinner />
        ) : (
          <EmptyState icon={SearchX} title={t('chats.noResults')} text={t('chats.noResultsText')} />
        )}
      </div>
    );
  }
  return (
    <RovingList label={t('chats.results')} items={items} keyOf={(item) => item.id} onEnd={more}>
      {(item, tabIndex, index) => (
        <>
          {!conversation && (index === 0 || index === chats.length) && (
            <h2 className="chats-heading">
              {t('kind' in item ? 'chats.messages' : 'chats.chatsAndContacts')}
            </h2>
          )}
          {'kind' in item ? (
            <MatchRow message={item} inChat={!!conversation} {...{ query, tabIndex, onOpen }} />
          ) : (
            <ChatRow chat={item} query={query} tabIndex={tabIndex} />
          )}
        </>
      )}
    </RovingList>
  );
}
