// The dialog that adds or renames a contact.
import type { Conversation, Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { isolate, plainName } from '../ui/text';
import { askText } from './forms';

const nameKey = (name: string) => plainName(name).normalize('NFKC').toUpperCase().toLowerCase();

/**
 * Names an account, unless another contact has that name. The engine would move the name, which
 * would let a stranger who proposes a contact's name take that contact's place.
 */
async function saveContact(account: Id, name: string): Promise<void> {
  const others = (await engine.getContacts()).filter(({ id }) => id !== account);
  if (others.some(({ contactName }) => contactName && nameKey(contactName) === nameKey(name)))
    throw new Error(t('chats.nameTaken', { name: isolate(name) }));
  await engine.setContact({ account, name: plainName(name) });
}

/** Asks for the name of a new or existing contact. Resolves to true if it was saved. */
export const editContact = (peer: Pick<Conversation, 'id' | 'contactName' | 'profileName'>) =>
  askText({
    title: t(peer.contactName ? 'chats.renameContact' : 'chats.addContact'),
    text: t('chats.contactNameText'),
    label: t('chats.name'),
    initial: plainName(peer.contactName || peer.profileName),
    submit: (name) => saveContact(peer.id, name),
  });
