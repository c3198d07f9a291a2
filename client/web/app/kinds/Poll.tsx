// A poll in the timeline, the list of its voters, and the form that creates one.
import { ChartBar } from 'lucide-react';
import { useEffect, useId, useState, type KeyboardEvent } from 'react';
import { Avatar } from '../avatar/Avatar';
import { isRequest } from '../chats/model';
import type { Message } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { canAnswer, useMessage } from '../messages/actions';
import { Author } from '../messages/Author';
import { useConversation } from '../state/conversations';
import { useMe } from '../state/session';
import { Button, ChoiceRow, Field, Row } from '../ui/controls';
import { confirm, Dialog, showDialog } from '../ui/dialog';
import { isComposing } from '../ui/ime';
import { isolate, plainName } from '../ui/text';
import { showError } from '../ui/toast';
import { Heading, LINE_MAX, SendDialog, type FormProps } from './parts';

const OPTIONS_MAX = 12; // QUIPU_OPTIONS_MAX

function Voters({ initial, onClose }: { initial: Message; onClose: () => void }) {
  const current = useMessage(initial.id);
  const poll = current === undefined ? initial.poll : current?.poll;
  useEffect(() => {
    if (!poll) onClose();
  }, [poll, onClose]);
  return (
    <Dialog title={t('kinds.poll.votes')} onClose={onClose}>
      <div className="kinds-voters" tabIndex={0}>
        {poll?.options.map(({ text, voters }, i) => (
          <section key={i}>
            <h3>
              {t('kinds.poll.result', {
                option: isolate(text),
                number: formatNumber(voters.length),
              })}
            </h3>
            {voters.map((id) => (
              <Row key={id} leading={<Avatar id={id} size={36} />} title={<Author id={id} />} />
            ))}
          </section>
        ))}
      </div>
    </Dialog>
  );
}

async function closePoll({ id }: Message) {
  const question = {
    title: t('kinds.poll.close'),
    text: t('kinds.poll.closeText'),
    action: t('kinds.poll.close'),
  };
  if (await confirm(question)) await engine.closePoll({ message: id });
}

export function PollEntry({ message }: { message: Message }) {
  const poll = message.poll!;
  const [me, name] = [useMe(), useId()];
  const chat = useConversation(message.conversation);
  // Members may also vote in a group in which only admins may write.
  const open =
    !poll.closed && canAnswer(message) && !!chat && !chat.left && !chat.blocked && !isRequest(chat);
  const counted = poll.options.reduce(
    (bits, { voters }, i) => bits | (+voters.includes(me) << i),
    0,
  );
  // The latest click is shown until the engine reports it, because another can follow at once.
  const [cast, setCast] = useState<number>();
  if (cast !== undefined && (cast === counted || !open)) setCast(undefined);
  const choices = cast ?? counted;
  function vote(choices: number) {
    setCast(choices);
    engine
      .vote({ message: message.id, choices })
      .catch((error) => (setCast(undefined), showError(error)));
  }
  const voters = new Set(poll.options.flatMap((option) => option.voters)).size;
  const rule = poll.closed ? 'closed' : poll.multiple ? 'multiple' : 'single';
  return (
    <div className="kinds-entry" role="group" aria-label={plainName(message.text)}>
      <Heading
        icon={ChartBar}
        title={plainName(message.text)}
        detail={t(`kinds.poll.rule.${rule}`)}
      />
      {poll.options.map((option, i) => (
        <label key={i} className="kinds-option">
          <input
            type={poll.multiple ? 'checkbox' : 'radio'}
            name={name}
            checked={!!((choices >> i) & 1)}
            disabled={!open}
            onChange={() => vote(poll.multiple ? choices ^ (1 << i) : 1 << i)}
          />
          <bdi>{plainName(option.text)}</bdi>
          <span className="muted">{formatNumber(option.voters.length)}</span>
          <progress
            className="media-progress"
            value={option.voters.length}
            max={voters || 1}
            aria-hidden
          />
        </label>
      ))}
      <div className="kinds-actions">
        <Button
          variant="text"
          onClick={() => showDialog((close) => <Voters initial={message} onClose={close} />)}
        >
          {t('kinds.poll.votes')}
        </Button>
        {open && choices > 0 && (
          <Button variant="text" onClick={() => vote(0)}>
            {t('kinds.poll.retract')}
          </Button>
        )}
        {open && message.author === me && (
          <Button variant="text" onClick={() => closePoll(message).catch(showError)}>
            {t('kinds.poll.close')}
          </Button>
        )}
      </div>
    </div>
  );
}

/** A sent poll cannot get more options, so Enter submits the form only from an empty field. */
function advanceOnEnter(event: KeyboardEvent<HTMLInputElement>) {
  const field = event.currentTarget;
  if (event.key !== 'Enter' || isComposing(event) || !field.value) return;
  event.preventDefault();
  const inputs = [...field.form!.querySelectorAll('input')];
  inputs[inputs.indexOf(field) + 1]?.focus();
}

export function PollForm({ destination, close }: FormProps) {
  const [question, setQuestion] = useState('');
  const [fields, setFields] = useState(['', '']);
  const [multiple, setMultiple] = useState(false);
  const options = [...new Set(fields.map((field) => field.trim()).filter(Boolean))];
  function change(index: number, value: string) {
    const next = fields.with(index, value);
    setFields(next.every(Boolean) && next.length < OPTIONS_MAX ? [...next, ''] : next);
  }
  return (
    <SendDialog
      title={t('kinds.name.poll')}
      complete={!!question.trim() && options.length > 1}
      close={close}
      send={() => engine.sendPoll({ ...destination, text: question.trim(), options, multiple })}
    >
      <Field
        label={t('kinds.poll.question')}
        value={question}
        maxLength={4 * LINE_MAX}
        dir="auto"
        autoComplete="off"
        onChange={(e) => setQuestion(e.target.value)}
        onKeyDown={advanceOnEnter}
      />
      {fields.map((field, i) => (
        <Field
          key={i}
          label={t('kinds.poll.option', { number: formatNumber(i + 1) })}
          value={field}
          maxLength={LINE_MAX}
          dir="auto"
          autoComplete="off"
          onChange={(e) => change(i, e.target.value)}
          onKeyDown={advanceOnEnter}
        />
      ))}
      <div className="dialog-flush">
        <ChoiceRow
          title={t('kinds.poll.allowMultiple')}
          detail={t('kinds.poll.public')}
          checked={multiple}
          onChange={setMultiple}
        />
      </div>
    </SendDialog>
  );
}
