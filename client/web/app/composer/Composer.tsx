// The input row below a timeline. Its state is the conversation's draft.
import {
  ChartBar,
  Check,
  Contact,
  MapPin,
  Mic,
  Paperclip,
  Pencil,
  Plus,
  Reply,
  SendHorizontal,
  X,
} from 'lucide-react';
import { useEffect, useLayoutEffect, useRef, type FC, type KeyboardEvent } from 'react';
import type { Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatSize } from '../i18n/format';
import { CardForm } from '../kinds/Card';
import type { FormProps } from '../kinds/parts';
import { LocationForm } from '../kinds/Location';
import { PollForm } from '../kinds/Poll';
import { VoiceRecorder } from '../media/VoiceRecorder';
import { useMessage } from '../messages/actions';
import { Author } from '../messages/Author';
import { MessagePreview } from '../messages/preview';
import { getDraft, setDraft, toEngineDraft, useDraft } from '../state/drafts';
import { startVoiceNote, useVoiceNotes } from '../state/voiceNotes';
import { IconButton } from '../ui/controls';
import { showDialog } from '../ui/dialog';
import { isComposing } from '../ui/ime';
import { Menu } from '../ui/Menu';
import { showError } from '../ui/toast';
import {
  attachFiles,
  cancelContext,
  editLast,
  finishReply,
  focusComposer,
  INPUT_ID,
  submit,
} from './actions';
import { useCompletion } from './completion';
import './composer.css';
import { EmojiButton } from './emoji';
import { isSendKey, isTouchDevice } from './keys';

const TEXT_MAX = 32768; // bytes; QUIPU_TEXT_MAX

/** Shows the message that the draft replies to or edits. */
function Context(props: { conversation: Id; message: number; editing: boolean }) {
  const { conversation, editing } = props;
  const message = useMessage(props.message);
  const gone = message === null || !!message?.deletedBy;
  useEffect(() => {
    if (gone && !editing) cancelContext(conversation);
  }, [gone, editing, conversation]);
  const Icon = editing ? Pencil : Reply;
  return (
    <div className="composer-context">
      <Icon size={18} className={editing ? '' : 'directional'} aria-hidden />
      <div>
        <strong className="truncate">
          {editing ? t('composer.editing') : message && <Author id={message.author} />}
        </strong>
        <span className="truncate">{message && <MessagePreview message={message} />}</span>
      </div>
      <IconButton
        icon={X}
        label={t(editing ? 'composer.cancelEdit' : 'composer.cancelReply')}
        onClick={() => {
          cancelContext(conversation);
          focusComposer();
        }}
      />
    </div>
  );
}

function AttachButton({ conversation }: { conversation: Id }) {
  const input = useRef<HTMLInputElement>(null);
  return (
    <>
      <IconButton
        icon={Paperclip}
        label={t('composer.attach')}
        onClick={() => input.current!.click()}
      />
      <input
        ref={input}
        type="file"
        multiple
        hidden
        onChange={({ target }) => {
          void attachFiles(conversation, [...target.files!]);
          target.value = '';
        }}
      />
    </>
  );
}

function KindsButton({ conversation }: { conversation: Id }) {
  async function compose(Form: FC<FormProps>) {
    const destination = { conversation, replyTo: getDraft(conversation).replyTo };
    if (await showDialog<true>((close) => <Form {...{ destination, close }} />))
      finishReply(conversation);
  }
  return (
    <Menu
      items={[
        { icon: ChartBar, label: t('kinds.name.poll'), onSelect: () => compose(PollForm) },
        { icon: MapPin, label: t('kinds.name.location'), onSelect: () => compose(LocationForm) },
        { icon: Contact, label: t('kinds.name.card'), onSelect: () => compose(CardForm) },
      ]}
    >
      <IconButton icon={Plus} label={t('kinds.menu')} />
    </Menu>
  );
}

function InputRow({ id }: { id: Id }) {
  const draft = useDraft(id);
  const input = useRef<HTMLTextAreaElement>(null);
  const size = new TextEncoder().encode(toEngineDraft(draft).text).length;
  const sendable = (size > 0 || !!draft.edit?.isCaption) && size <= TEXT_MAX;
  const completion = useCompletion(id, input, draft.text, (change) =>
    setDraft(id, change(getDraft(id))),
  );

  // The parent keeps its height during the measurement, so that the timeline does not move.
  useLayoutEffect(() => {
    const field = input.current!;
    if (CSS.supports('field-sizing', 'content')) return;
    function fit() {
      const { style } = field.parentElement!;
      style.minHeight = `${field.offsetHeight}px`;
      field.style.height = '0';
      field.style.height = `${field.scrollHeight}px`;
      style.minHeight = '';
    }
    fit();
    addEventListener('resize', fit);
    return () => removeEventListener('resize', fit);
  }, [draft.text]);
  useEffect(() => {
    const field = input.current!;
    field.setSelectionRange(field.value.length, field.value.length);
  }, [draft.edit?.message]);
  useEffect(() => {
    const typingElsewhere = document.activeElement?.matches('input, textarea');
    if (!isTouchDevice() && !typingElsewhere) focusComposer();
  }, []);

  function onKeyDown(event: KeyboardEvent) {
    if (isComposing(event)) return;
    const { key, altKey, ctrlKey, metaKey } = event;
    if (completion.handleKey(event)) return event.preventDefault();
    if (isSendKey(event)) {
      if (sendable) void submit(id);
    } else if (key === 'Escape' && (draft.edit || draft.replyTo)) {
      cancelContext(id);
    } else if (key === 'ArrowUp' && !draft.text && !draft.edit && !altKey && !ctrlKey && !metaKey)
      editLast(id).catch(showError);
    else return;
    event.preventDefault();
  }

  return (
    <>
      {size > TEXT_MAX && (
        <p className="composer-error error-text" role="alert">
          {t('composer.tooLong', { size: formatSize(size - TEXT_MAX) })}
        </p>
      )}
      <div className="composer-row">
        {completion.list}
        <div className="composer-field">
          <EmojiButton onPick={completion.insert} />
          <textarea
            autoComplete="off"
            ref={input}
            id={INPUT_ID}
            rows={1}
            dir={draft.text ? 'auto' : undefined}
            value={draft.text}
            aria-label={t('composer.message')}
            aria-invalid={size > TEXT_MAX}
            placeholder={t('composer.placeholder')}
            {...completion.inputProps}
            onKeyDown={onKeyDown}
            onSelect={completion.onSelect}
            onChange={(event) => {
              completion.onChange(event);
              if (event.target.value && !draft.edit)
                engine.typing({ conversation: id }).catch(() => {});
            }}
            onPaste={(event) => {
              const { files, types } = event.clipboardData;
              // Office programs add a picture of the text that was copied.
              const richText = types.includes('text/plain') && types.includes('text/html');
              if (!files.length || richText) return;
              event.preventDefault();
              void attachFiles(id, [...files]);
            }}
          />
          {!draft.edit && !draft.text && <KindsButton conversation={id} />}
          {!draft.edit && <AttachButton conversation={id} />}
        </div>
        {size > 0 || draft.edit ? (
          <IconButton
            key="send"
            icon={draft.edit ? Check : SendHorizontal}
            label={t(draft.edit ? 'common.save' : 'common.send')}
            className={`composer-action composer-send ${draft.edit ? '' : 'directional'}`}
            disabled={!sendable}
            // Keeping the focus in the input keeps a phone's keyboard open.
            onMouseDown={(event) => event.preventDefault()}
            onClick={() => {
              void submit(id);
              focusComposer();
            }}
          />
        ) : (
          <IconButton
            key="record"
            icon={Mic}
            label={t('composer.record')}
            className="composer-action"
            // The second click of a double click on "Send" arrives here.
            onClick={(event) => event.detail < 2 && startVoiceNote(id)}
          />
        )}
      </div>
    </>
  );
}

export function Composer({ id }: { id: Id }) {
  const { edit, replyTo } = useDraft(id);
  const recording = useVoiceNotes((notes) => !!notes[id]);
  const target = edit?.message ?? replyTo;
  return (
    <div className="composer">
      {target && <Context key={target} conversation={id} message={target} editing={!!edit} />}
      {recording ? (
        <VoiceRecorder conversation={id} replyTo={replyTo} onSent={() => finishReply(id)} />
      ) : (
        <InputRow id={id} />
      )}
    </div>
  );
}
