// The sidebar page that starts a chat from a contact, a phone number or an invite link.
import { BookUser, Link, NotebookPen, Phone, SearchX, Users } from 'lucide-react';
import { useState, type KeyboardEvent } from 'react';
import { t } from '../i18n';
import { navigate, showChat } from '../state/navigation';
import { getMe } from '../state/session';
import { EmptyState, ErrorText, Page, Row, SearchField, Spinner, useAction } from '../ui/controls';
import { isolate } from '../ui/text';
import { findByNumber, looksLikeNumber, messageNumber } from './discovery';
import { askForInvite, confirmJoin, findInviteCode } from './invite';
import { filterByName, useContacts } from './model';
import { ContactLabel } from './pickers';
import { arrowToList, RovingList } from './RovingList';

export const hasSuggestion = (query: string) => !!findInviteCode(query) || looksLikeNumber(query);

/** Lets Enter in a search field use its suggestion, and the arrow key enter the list. */
export function onSearchKey(e: KeyboardEvent<HTMLInputElement>) {
  if (e.key !== 'Enter' || e.nativeEvent.isComposing) return arrowToList(e);
  e.preventDefault();
  document.querySelector<HTMLElement>('.chats-suggestion button')?.click();
}

/** Offers to use a phone number or an invite link that was entered in a search field. */
export function Suggestion({ query, onUse }: { query: string; onUse?: () => void }) {
  const { busy, error, run } = useAction();
  if (!hasSuggestion(query)) return null;
  const isInvite = !!findInviteCode(query);
  const use = async () => {
    if (isInvite) void confirmJoin(query);
    else await messageNumber(query);
    onUse?.();
  };
  return (
    <div className="chats-actions chats-suggestion" aria-busy={busy}>
      <Row
        icon={isInvite ? Link : Phone}
        title={
          isInvite ? t('chats.join.action') : t('chats.find.number', { number: isolate(query) })
        }
        trailing={busy && <Spinner size={18} />}
        onClick={() => busy || run(use)}
      />
      <ErrorText error={error} />
    </div>
  );
}

export function NewChat() {
  const [query, setQuery] = useState('');
  const contacts = filterByName(useContacts(), query);
  return (
    <Page title={t('chats.newChat')} onBack={() => navigate({ sidebar: 'chats' })}>
      <SearchField
        label={t('chats.searchContacts')}
        data-initial-focus
        value={query}
        onChange={(e) => setQuery(e.target.value)}
        onKeyDown={onSearchKey}
      />
      <Suggestion key={query} query={query} />
      {!query && (
        <div className="chats-actions">
          <Row icon={Phone} title={t('chats.find.title')} onClick={findByNumber} />
          <Row
            icon={Users}
            title={t('chats.newGroup')}
            onClick={() => navigate({ sidebar: 'new-group' })}
          />
          <Row icon={Link} title={t('chats.join.withLink')} onClick={askForInvite} />
          <Row icon={NotebookPen} title={t('chats.noteToSelf')} onClick={() => showChat(getMe())} />
        </div>
      )}
      {contacts.length ? (
        <>
          <h3 className="chats-heading">{t('chats.contacts')}</h3>
          <RovingList label={t('chats.contacts')} items={contacts} keyOf={(c) => c.id}>
            {(c, tabIndex) => (
              <button
                type="button"
                className="row"
                tabIndex={tabIndex}
                onClick={() => showChat(c.id)}
              >
                <ContactLabel contact={c} query={query} />
              </button>
            )}
          </RovingList>
        </>
      ) : hasSuggestion(query) ? null : (
        <EmptyState
          icon={query ? SearchX : BookUser}
          title={t(query ? 'chats.noResults' : 'chats.noContacts')}
          text={t('chats.noContactsText')}
        />
      )}
    </Page>
  );
}
