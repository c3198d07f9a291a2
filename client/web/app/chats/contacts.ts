// The dialog that adds or renames a contact.
import type { Conversation } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { plainName } from '../ui/text';
import { askText } from '../ui/forms';

/** Asks for the name of a new or existing contact. Resolves to true if it was saved. */
export const editContact = (peer: Conversation) =>
  askText({
    title: t(peer.isContact ? 'chats.renameContact' : 'chats.addContact'),
    text: t('chats.contactNameText'),
    label: t('chats.name'),
    initial: plainName(peer.contactName || peer.profileName),
    submit: (name) => engine.setContact({ account: peer.id, name: plainName(name) }),
  });
