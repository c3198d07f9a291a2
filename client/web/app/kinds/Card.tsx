// A contact card in the timeline, and the form that sends one.
import { Contact } from 'lucide-react';
import { useId, useState } from 'react';
import { messageNumber } from '../chats/discovery';
import { useContacts } from '../chats/model';
import { PhoneNumber } from '../chats/PhoneNumber';
import type { Message } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { displayName } from '../state/peers';
import { Button, ErrorText, Field, useAction } from '../ui/controls';
import { plainName } from '../ui/text';
import { Heading, LINE_MAX, SendDialog, type FormProps } from './parts';

/** The name is the sender's claim, so it is not saved. The number is looked up only on request. */
export function CardEntry({ message }: { message: Message }) {
  const { number } = message.card!;
  const { busy, error, run } = useAction();
  return (
    <div className="kinds-entry">
      <Heading
        icon={Contact}
        title={plainName(message.text)}
        detail={<PhoneNumber number={number} />}
      />
      <div className="kinds-actions">
        <Button variant="text" busy={busy} onClick={() => run(() => messageNumber(number))}>
          {t('kinds.card.write')}
        </Button>
      </div>
      <ErrorText error={error} />
    </div>
  );
}

export function CardForm({ destination, close }: FormProps) {
  const contacts = useContacts().filter((contact) => contact.number);
  const [{ name, number }, setCard] = useState({ name: '', number: '' });
  const id = useId();
  function choose(chosen: string) {
    const contact = contacts.find((c) => c.number === chosen);
    setCard({
      name: plainName(contact?.contactName || contact?.profileName || ''),
      number: chosen,
    });
  }
  return (
    <SendDialog
      title={t('kinds.name.card')}
      complete={!!name.trim() && !!number.trim()}
      close={close}
      send={() => engine.sendCard({ ...destination, text: name.trim(), number })}
    >
      {contacts.length > 0 && (
        <div className="field">
          <label htmlFor={id}>{t('kinds.card.choose')}</label>
          <select
            autoComplete="off"
            id={id}
            value={contacts.some((c) => c.number === number) ? number : ''}
            onChange={(e) => choose(e.target.value)}
          >
            <option value="">{t('kinds.card.other')}</option>
            {contacts.map((contact) => (
              <option key={contact.id} value={contact.number}>
                {displayName(contact)}
              </option>
            ))}
          </select>
        </div>
      )}
      <Field
        label={t('chats.name')}
        value={name}
        maxLength={LINE_MAX}
        dir="auto"
        autoComplete="off"
        onChange={(e) => setCard({ name: e.target.value, number })}
      />
      <Field
        type="tel"
        label={t('kinds.card.number')}
        value={number}
        dir="ltr"
        autoComplete="off"
        onChange={(e) => setCard({ name, number: e.target.value })}
      />
    </SendDialog>
  );
}
