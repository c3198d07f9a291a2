// Choosing several contacts or chats from a searchable list.
import { SearchX, X } from 'lucide-react';
import { useState } from 'react';
import { ChatAvatar } from '../avatar/Avatar';
import type { Conversation, Id } from '../engine/api';
import { t } from '../i18n';
import { chatName } from '../state/peers';
import { Button, EmptyState, SearchField } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { Highlight } from './Highlight';
import { filterByName, isRequest, useContacts, useDestinations } from './model';
import { PhoneNumber } from './PhoneNumber';
import { arrowToList, RovingList } from './RovingList';

const SELECTED_MAX = 256; // GROUPCHANGE_TARGETS_MAX

export const ContactLabel = ({ contact, query }: { contact: Conversation; query: string }) => (
  <>
    <ChatAvatar id={contact.id} size={40} />
    <span className="chats-contact">
      <bdi className="chats-name truncate">
        <Highlight text={chatName(contact)} query={query} />
      </bdi>
      {contact.number && contact.number !== chatName(contact) && (
        <PhoneNumber number={contact.number} />
      )}
    </span>
  </>
);

interface PickerProps {
  candidates: Conversation[];
  selected: Id[];
  onChange: (selected: Id[]) => void;
}

export function Picker({ candidates, selected, onChange }: PickerProps) {
  const [query, setQuery] = useState('');
  const shown = filterByName(candidates, query);
  const chosen = selected.flatMap((id) => candidates.find((c) => c.id === id) ?? []);
  const toggle = (id: Id) =>
    onChange(
      selected.includes(id)
        ? selected.filter((other) => other !== id)
        : [...selected, id].slice(0, SELECTED_MAX),
    );
  return (
    <>
      <SearchField
        label={t('chats.searchNames')}
        value={query}
        onChange={(e) => setQuery(e.target.value)}
        onKeyDown={arrowToList}
      />
      {chosen.length > 0 && (
        <div className="chats-chosen">
          {chosen.map((c) => (
            <button key={c.id} type="button" className="chats-chip" onClick={() => toggle(c.id)}>
              <ChatAvatar id={c.id} size={24} />
              <bdi className="truncate">{chatName(c)}</bdi>
              <X size={14} role="img" aria-label={t('chats.deselect')} />
            </button>
          ))}
        </div>
      )}
      {shown.length ? (
        <RovingList label={t('chats.contacts')} items={shown} keyOf={(c) => c.id}>
          {(c, tabIndex) => (
            <label className="row">
              <ContactLabel contact={c} query={query} />
              <input
                type="checkbox"
                tabIndex={tabIndex}
                checked={selected.includes(c.id)}
                onChange={() => toggle(c.id)}
              />
            </label>
          )}
        </RovingList>
      ) : (
        <EmptyState
          icon={SearchX}
          title={t(query ? 'chats.noResults' : 'chats.noCandidates')}
          text={t(query ? 'chats.noResultsText' : 'chats.noContactsText')}
        />
      )}
    </>
  );
}

interface DialogProps {
  title: string;
  action: string;
  useCandidates: () => Conversation[];
  close: (ids?: Id[]) => void;
}

function PickerDialog({ title, action, useCandidates, close }: DialogProps) {
  const [selected, setSelected] = useState<Id[]>([]);
  return (
    <Dialog
      title={title}
      className="chats-picker"
      onClose={() => close()}
      actions={
        <>
          <Button onClick={() => close()}>{t('common.cancel')}</Button>
          <Button variant="primary" disabled={!selected.length} onClick={() => close(selected)}>
            {action}
          </Button>
        </>
      }
    >
      <Picker candidates={useCandidates()} selected={selected} onChange={setSelected} />
    </Dialog>
  );
}

const pick = (title: string, action: string, useCandidates: () => Conversation[]) =>
  showDialog<Id[]>((close) => <PickerDialog {...{ title, action, useCandidates, close }} />);

/** Asks for chats to send something to. Resolves to undefined if the user cancels. */
export const pickConversations = (title: string, action: string) =>
  pick(title, action, () =>
    useDestinations().filter((c) => !c.blocked && !c.left && !isRequest(c)),
  );

export const pickContacts = (title: string, action: string, except: Set<Id>) =>
  pick(title, action, () => useContacts().filter((c) => !except.has(c.id)));
