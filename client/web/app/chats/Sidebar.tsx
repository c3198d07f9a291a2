// The chat list and the other pages of the first pane, except the settings.
import './chats.css';
// prettier-ignore
import {
  Archive, CheckCheck, EllipsisVertical, Inbox, Keyboard, Link, LockKeyhole, MessagesSquare,
  Phone, SquarePen, Star, Users,
} from 'lucide-react';
import { useState, type KeyboardEvent } from 'react';
import { Avatar } from '../avatar/Avatar';
import type { Conversation } from '../engine/api';
import { lock, useRuntime } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { useConversations } from '../state/conversations';
import { navigate, openConversation, useView } from '../state/navigation';
import { useMe } from '../state/session';
import { Button, EmptyState, IconButton, Page, Row, SearchField, Spinner } from '../ui/controls';
import { useLayer } from '../ui/layers';
import { Menu } from '../ui/Menu';
import { CallList } from './CallList';
import { ChatRow } from './ChatRow';
import { askForInvite } from './invite';
import { filterByName, folderOf, isUnread, useChatRows, useDestinations } from './model';
import { hasSuggestion, NewChat, onSearchKey, Suggestion } from './NewChat';
import { NewGroup } from './NewGroup';
import { RovingList } from './RovingList';
import { SearchResults } from './search';
import { showShortcuts } from './shortcuts';
import { StarredList } from './StarredList';

const FILTERS = ['all', 'unread', 'groups'] as const;
type Filter = (typeof FILTERS)[number];

const goTo = (sidebar: string) => () => navigate({ sidebar });

function ChatList({ chats }: { chats: Conversation[] }) {
  const current = useView((view) => view.conversation);
  return (
    <RovingList label={t('chats.list')} items={chats} keyOf={(c) => c.id} current={current}>
      {(chat, tabIndex) => <ChatRow chat={chat} tabIndex={tabIndex} />}
    </RovingList>
  );
}

function Loading() {
  return (
    <div className="chats-center">
      <Spinner />
    </div>
  );
}

function Header() {
  const items = [
    { icon: Users, label: t('chats.newGroup'), onSelect: goTo('new-group') },
    { icon: Link, label: t('chats.join.withLink'), onSelect: askForInvite },
    { icon: Star, label: t('marks.stars'), onSelect: goTo('starred') },
    { icon: Archive, label: t('chats.archivePage.title'), onSelect: goTo('archive') },
    { icon: Inbox, label: t('chats.requestsPage.title'), onSelect: goTo('requests') },
    { icon: Keyboard, label: t('chats.keys.title'), onSelect: showShortcuts },
  ];
  if (useRuntime((s) => s.hasLock))
    items.push({ icon: LockKeyhole, label: t('settings.lock.now'), onSelect: lock });
  return (
    <header className="pane-header chats-header">
      <img src="icon.svg" alt="" width={30} height={30} />
      <h1>Quipu</h1>
      <IconButton icon={Phone} label={t('calls.list')} onClick={goTo('calls')} />
      <IconButton icon={SquarePen} label={t('chats.newChat')} onClick={goTo('new-chat')} />
      <Menu items={items}>
        <IconButton icon={EllipsisVertical} label={t('chats.menu')} />
      </Menu>
      <button
        type="button"
        className="icon-button"
        aria-label={t('chats.settings')}
        title={t('chats.settings')}
        onClick={goTo('settings')}
      >
        <Avatar id={useMe()} size={32} />
      </button>
    </header>
  );
}

function FolderLinks({ chats }: { chats: Conversation[] }) {
  const requests = chats.filter((c) => folderOf(c) === 'requests').length;
  const archived = chats.filter((c) => folderOf(c) === 'archive');
  const unread = archived.filter(isUnread).length;
  return (
    <div className="chats-folders">
      {requests > 0 && (
        <Row
          icon={Inbox}
          title={t('chats.requestsPage.title')}
          trailing={<span className="badge">{formatNumber(requests)}</span>}
          onClick={goTo('requests')}
        />
      )}
      {archived.length > 0 && (
        <Row
          icon={Archive}
          title={t('chats.archivePage.title')}
          trailing={unread > 0 && <span className="chats-accent">{formatNumber(unread)}</span>}
          onClick={goTo('archive')}
        />
      )}
    </div>
  );
}

function NoChats({ filter }: { filter: Filter }) {
  return (
    <EmptyState
      icon={{ all: MessagesSquare, unread: CheckCheck, groups: Users }[filter]}
      title={t(`chats.empty.${filter}`)}
      text={t(`chats.empty.${filter}Text`)}
    >
      {filter !== 'unread' && (
        <Button variant="primary" onClick={goTo(filter === 'all' ? 'new-chat' : 'new-group')}>
          {t(filter === 'all' ? 'chats.startChat' : 'chats.newGroup')}
        </Button>
      )}
    </EmptyState>
  );
}

function FilteredChats() {
  const chats = useChatRows();
  const [filter, setFilter] = useState<Filter>('all');
  const current = useView((view) => view.conversation);
  // Opening a chat marks it as read, but must not remove its row from under the pointer.
  const wanted = (c: Conversation) =>
    filter === 'unread' ? isUnread(c) || c.id === current : filter === 'all' || c.isGroup;
  const shown = chats.filter((c) => folderOf(c) === 'chats' && wanted(c));
  return (
    <>
      <div className="chats-filters" role="group" aria-label={t('chats.filter.label')}>
        {FILTERS.map((name) => (
          <button
            key={name}
            type="button"
            className="chats-chip"
            aria-pressed={name === filter}
            onClick={() => setFilter(name)}
          >
            {t(`chats.filter.${name}`)}
          </button>
        ))}
      </div>
      {filter === 'all' && <FolderLinks chats={chats} />}
      {shown.length ? <ChatList key={filter} chats={shown} /> : <NoChats filter={filter} />}
    </>
  );
}

function Results({ query }: { query: string }) {
  return (
    <SearchResults
      query={query}
      chats={filterByName(useDestinations(), query)}
      hideEmpty={hasSuggestion(query)}
      onOpen={(message) => openConversation(message.conversation, message.id)}
    />
  );
}

function Home() {
  const [query, setQuery] = useState('');
  useLayer(!!query, () => setQuery(''));
  const loaded = useConversations((s) => s.loaded);
  const onKeyDown = (e: KeyboardEvent) => {
    if (e.key !== 'Escape' || !query || e.defaultPrevented || e.nativeEvent.isComposing) return;
    e.preventDefault();
    setQuery('');
    document.getElementById('chats-search')?.focus();
  };
  return (
    <>
      <Header />
      <div className="pane-body" onKeyDown={onKeyDown}>
        <SearchField
          id="chats-search"
          label={t('chats.search')}
          value={query}
          onChange={(e) => setQuery(e.target.value)}
          onKeyDown={onSearchKey}
        />
        <Suggestion key={query} query={query} onUse={() => setQuery('')} />
        {!loaded ? <Loading /> : query.trim() ? <Results query={query} /> : <FilteredChats />}
      </div>
    </>
  );
}

function FolderPage({ folder }: { folder: 'archive' | 'requests' }) {
  const loaded = useConversations((s) => s.loaded);
  const chats = useChatRows().filter((c) => folderOf(c) === folder);
  const text = t(`chats.${folder}Page.text`);
  return (
    <Page title={t(`chats.${folder}Page.title`)} onBack={goTo('chats')}>
      {!loaded ? (
        <Loading />
      ) : chats.length ? (
        <>
          <p className="chats-intro muted">{text}</p>
          <ChatList chats={chats} />
        </>
      ) : (
        <EmptyState
          icon={folder === 'archive' ? Archive : Inbox}
          title={t(`chats.${folder}Page.empty`)}
          text={text}
        />
      )}
    </Page>
  );
}

export function Sidebar({ page }: { page: string }) {
  if (page === 'calls') return <CallList />;
  if (page === 'starred') return <StarredList />;
  if (page === 'new-chat') return <NewChat />;
  if (page === 'new-group') return <NewGroup />;
  if (page === 'archive' || page === 'requests') return <FolderPage key={page} folder={page} />;
  return <Home />;
}
