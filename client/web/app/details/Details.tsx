// The pages of the third pane, which shows the details of a contact or a group.
import './details.css';
import { Search } from 'lucide-react';
import { useState } from 'react';
import { arrowToList } from '../chats/RovingList';
import { SearchResults } from '../chats/search';
import type { Id, Message } from '../engine/api';
import { t } from '../i18n';
import { SharedMedia } from '../media/SharedMedia';
import { useConversation } from '../state/conversations';
import { closePage, navigate, openConversation, useJump } from '../state/navigation';
import { useName } from '../state/peers';
import { getMe } from '../state/session';
import { EmptyState, Page, SearchField } from '../ui/controls';
import { isolate } from '../ui/text';
import { ContactInfo, NotesInfo } from './ContactInfo';
import { GroupInfo } from './GroupInfo';

const close = () => navigate({ details: null });

/** The results stay open unless they cover the conversation. */
function jumpTo({ conversation, id }: Message) {
  if (!document.querySelector('.pane-main')?.clientWidth) openConversation(conversation, id);
  else useJump.setState({ to: { conversation, message: id } });
}

function SearchPage({ id }: { id: Id }) {
  const [query, setQuery] = useState('');
  const name = isolate(useName(id));
  return (
    <Page title={t('details.searchTitle')} onClose={close}>
      <SearchField
        label={t('details.searchLabel')}
        autoFocus
        value={query}
        onChange={(e) => setQuery(e.target.value)}
        onKeyDown={arrowToList}
      />
      {query.trim() ? (
        <SearchResults query={query} conversation={id} onOpen={jumpTo} />
      ) : (
        <EmptyState
          icon={Search}
          title={t('details.searchEmpty')}
          text={t('details.searchText', { name })}
        />
      )}
    </Page>
  );
}

export function Details({ id, page }: { id: Id; page: string }) {
  const chat = useConversation(id);
  if (page === 'search') return <SearchPage id={id} />;
  if (page === 'info/media')
    return (
      <Page key={page} title={t('details.media')} onBack={() => closePage('details')}>
        <SharedMedia conversation={id} />
      </Page>
    );
  if (!chat) return null;
  if (id === getMe())
    return (
      <Page title={t('common.details')} onClose={close}>
        <NotesInfo chat={chat} />
      </Page>
    );
  return (
    <Page title={t(chat.isGroup ? 'details.groupInfo' : 'details.contactInfo')} onClose={close}>
      {chat.isGroup ? <GroupInfo chat={chat} /> : <ContactInfo chat={chat} />}
    </Page>
  );
}
