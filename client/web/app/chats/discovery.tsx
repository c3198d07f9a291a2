// Finds accounts by phone number. Each line of the input has numbers, or one number and a name.
import { CircleAlert } from 'lucide-react';
import { useId, useRef, useState } from 'react';
import { Avatar } from '../avatar/Avatar';
import type { Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { showChat } from '../state/navigation';
import { usePeer } from '../state/peers';
import { getMe } from '../state/session';
import { Button, ErrorText, Row, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { plainName } from '../ui/text';
import { showError } from '../ui/toast';
import { whenOnline } from './model';
import { PhoneNumber } from './PhoneNumber';

const FIND_MAX = 200; // QUIPU_FIND_MAX
const NUMBER = /\+?\(?\p{Nd}[\p{Nd}\p{Zs}\p{Pd}().]{4,}\p{Nd}/gu;

/** A number that is copied from an address book often has invisible direction marks. */
export const looksLikeNumber = (text: string) =>
  text.match(NUMBER)?.[0] === text.replace(/\p{Cf}/gu, '').trim();

interface Entry {
  number: string;
  name: string;
  valid: boolean;
  account?: Id | null;
}

function parseLine(line: string) {
  const numbers = line.match(NUMBER) ?? [line];
  const rest = numbers.length > 1 ? '' : line.replace(numbers[0], '');
  return numbers.map((number) => ({ number, name: plainName(rest.replace(/[,;:<>"]/g, ' ')) }));
}

async function lookUp(text: string): Promise<Entry[]> {
  const parsed = text.split('\n').map(plainName).filter(Boolean).flatMap(parseLine);
  if (parsed.length > FIND_MAX)
    throw new Error(t('chats.find.tooMany', { max: formatNumber(FIND_MAX) }));
  const checked = await Promise.all(
    parsed.map(({ number, name }) =>
      engine.completeNumber({ number }).then(
        (e164): Entry => ({ number: e164, name, valid: true }),
        (): Entry => ({ number, name: '', valid: false }),
      ),
    ),
  );
  const entries = [...new Map(checked.map((entry) => [entry.number, entry])).values()];
  const valid = entries.filter((entry) => entry.valid);
  if (valid.length) {
    const accounts = await whenOnline(() => engine.find({ numbers: valid.map((e) => e.number) }));
    valid.forEach((entry, i) => (entry.account = accounts[i]));
  }
  return entries.sort((a, b) => +!a.account - +!b.account);
}

/** Opens the chat with a number, or throws the reason why there is none. */
export async function messageNumber(number: string): Promise<void> {
  const [{ valid, account }] = await lookUp(number);
  if (!account) throw new Error(t(valid ? 'chats.find.notFound' : 'chats.find.invalid'));
  showChat(account);
}

interface ResultProps {
  entry: Entry;
  single: boolean;
  open: (id: Id) => void;
}

function Result({ entry: { number, name, valid, account }, single, open }: ResultProps) {
  const peer = usePeer(account);
  const contactName = plainName(peer?.contactName ?? '');
  const title = (
    <span>
      {(contactName || name) && <bdi className="chats-name">{contactName || name}</bdi>}{' '}
      {valid ? <PhoneNumber number={number} /> : <bdi dir="ltr">{number}</bdi>}
    </span>
  );
  if (!account || account === getMe()) {
    const reason = account ? 'own' : valid ? 'notFound' : 'invalid';
    const icon = <CircleAlert className="chats-absent" aria-hidden />;
    return <Row leading={icon} title={title} detail={t(`chats.find.${reason}`)} />;
  }
  const canAdd = !single && !peer?.isContact;
  const add = () => engine.setContact({ account, name });
  const write = async () => {
    if (name && !contactName) await add();
    open(account);
  };
  return (
    <Row
      leading={<Avatar id={account} size={40} />}
      title={title}
      detail={t(peer?.isContact ? 'chats.find.known' : 'chats.find.found')}
      trailing={
        <Button
          variant={peer?.isContact ? 'secondary' : 'primary'}
          autoFocus={single}
          onClick={() => (canAdd ? add() : write()).catch(showError)}
        >
          {t(canAdd ? 'chats.add' : 'chats.message')}
        </Button>
      }
    />
  );
}

function FindDialog({ close }: { close: () => void }) {
  const [text, setText] = useState('');
  const [entries, setEntries] = useState<Entry[]>([]);
  const { busy, error, run } = useAction();
  const id = useId();
  const input = useRef<HTMLTextAreaElement>(null);
  const find = () => {
    if (busy || !text.trim()) return;
    setEntries([]);
    input.current?.focus();
    void run(async () => setEntries(await lookUp(text)));
  };
  const open = (account: Id) => {
    close();
    showChat(account);
  };
  return (
    <Dialog title={t('chats.find.title')} onClose={close}>
      <div className="field">
        <label htmlFor={id}>{t('chats.find.label')}</label>
        <textarea
          autoComplete="off"
          ref={input}
          id={id}
          className="chats-numbers"
          dir="ltr"
          rows={2}
          placeholder="+1 202 555 0123"
          aria-describedby={`${id}-hint`}
          value={text}
          onChange={(e) => setText(e.target.value)}
          onKeyDown={(e) => {
            if (e.key !== 'Enter' || e.shiftKey || e.nativeEvent.isComposing) return;
            e.preventDefault();
            find();
          }}
        />
        <p id={`${id}-hint`} className="muted">
          {t('chats.find.hint')}
        </p>
      </div>
      <Button
        variant={entries.length ? 'secondary' : 'primary'}
        busy={busy}
        disabled={!text.trim()}
        onClick={find}
      >
        {t('chats.find.action')}
      </Button>
      <ErrorText error={error} />
      <ul className="dialog-flush chats-found" aria-label={t('chats.results')} aria-live="polite">
        {entries.map((entry) => (
          <li key={entry.number}>
            <Result entry={entry} single={entries.length === 1} open={open} />
          </li>
        ))}
      </ul>
    </Dialog>
  );
}

export const findByNumber = () => showDialog((close) => <FindDialog close={() => close()} />);
