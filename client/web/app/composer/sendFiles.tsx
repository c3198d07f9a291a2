// The dialog that previews files before they are sent.
import { FileText, Plus, SendHorizontal, Trash2, TriangleAlert } from 'lucide-react';
import { useEffect, useRef, useState, type KeyboardEvent } from 'react';
import { FILES_PER_MESSAGE, type Id } from '../engine/api';
import { engine } from '../engine/client';
import { isVisual, kindOf, safeName } from '../files/describe';
import { chooseFiles } from '../files/picture';
import { prepare, type Prepared } from '../files/prepare';
import { t } from '../i18n';
import { describeError, formatList, formatSize } from '../i18n/format';
import { FileName, Preview, useUnloadWarning } from '../media/parts';
import { EMPTY_DRAFT, toEngineDraft, type ComposerState } from '../state/drafts';
import { useView } from '../state/navigation';
import { getMe } from '../state/session';
import { Button, ChoiceRow, IconButton, Spinner } from '../ui/controls';
import { confirm, Dialog, showDialog } from '../ui/dialog';
import { isComposing } from '../ui/ime';
import { isolate } from '../ui/text';
import { showError } from '../ui/toast';
import { useCompletion } from './completion';
import { isSendKey } from './keys';
import './sendFiles.css';
import { clearProgress, useProgress } from '../media/store';

const FILES_MAX = 100;
const NAMED_FILES_MAX = 5;

interface Entry {
  key: number;
  source: File;
  stop: AbortController;
  /** Resolves when `file` has been set, or the entry has been removed. */
  done: Promise<void>;
  file?: Prepared;
}

let nextKey = 0;

/** Prepares the files one at a time, because a decoded photo takes much memory. */
function useEntries(initial: File[], onError: (text: string) => void) {
  const list = useRef<Entry[]>([]);
  const [entries, setEntries] = useState<Entry[]>([]);
  const publish = (next = list.current) => setEntries((list.current = [...next]));

  function remove(removed: Entry[]) {
    for (const entry of removed) entry.stop.abort();
    publish(list.current.filter((entry) => !removed.includes(entry)));
  }

  async function process(entry: Entry) {
    if (entry.stop.signal.aborted) return;
    try {
      entry.file = await prepare(entry.source, entry.stop.signal);
      publish();
    } catch {
      onError(t('media.unreadable', { name: isolate(safeName(entry.source.name)) }));
      remove([entry]);
    }
  }

  function add(files: File[]) {
    const space = FILES_MAX - list.current.length;
    if (files.length > space) onError(t('media.tooMany', { limit: FILES_MAX }));
    for (const source of files.slice(0, space)) {
      const previous = list.current.at(-1)?.done ?? Promise.resolve();
      const done = previous.then(() => process(entry));
      const entry: Entry = { key: nextKey++, source, stop: new AbortController(), done };
      list.current.push(entry);
    }
    publish();
  }

  useEffect(() => {
    add(initial);
    return () => remove(list.current);
  }, []);
  return { entries, add, remove };
}

function Stage({ entry: { source, file } }: { entry: Entry }) {
  const [shown, setShown] = useState<{ file: Prepared; url: string }>();
  // Only files that this app has encoded are displayed.
  const visual = file && !file.unsanitized && isVisual(file) ? file : undefined;
  useEffect(() => {
    if (!visual) return;
    const url = URL.createObjectURL(visual.data);
    setShown({ file: visual, url });
    return () => URL.revokeObjectURL(url);
  }, [visual]);
  if (!file) return <Spinner size={28} />;
  if (visual) {
    if (shown?.file !== visual) return null;
    return kindOf(visual) === 'video' ? (
      <video src={shown.url} aria-label={visual.name} controls playsInline />
    ) : (
      <img src={shown.url} alt={visual.name} />
    );
  }
  return (
    <div className="media-send-file">
      <FileText size={48} strokeWidth={1.5} aria-hidden />
      <FileName name={source.name} />
      <span className="muted">{formatSize(source.size)}</span>
      {file.unsanitized && (
        <span className="media-send-warning">
          <TriangleAlert size={16} aria-hidden />
          {t('media.keepsMetadata')}
        </span>
      )}
    </div>
  );
}

function confirmOriginals(files: Prepared[]) {
  const names = files.slice(0, NAMED_FILES_MAX).map((file) => isolate(file.name));
  if (files.length > names.length) names.push('…');
  return confirm({
    title: t('media.originalTitle'),
    text: t('media.originalText', { names: formatList(names) }),
    action: t('media.sendOriginal'),
  });
}

interface SendProps {
  conversation: Id;
  files: File[];
  caption: ComposerState;
  /** Called when a message has been queued. A view-once message leaves the caption unused. */
  onQueued: (viewOnce: boolean) => void;
  onClose: () => void;
}

function SendDialog({ conversation, files, caption, onQueued, onClose }: SendProps) {
  const [error, setError] = useState('');
  const { entries, add, remove } = useEntries(files, setError);
  const [selectedKey, select] = useState<number>();
  const [written, setWritten] = useState(caption);
  const [asOriginals, setAsOriginals] = useState(false);
  const [viewOnce, setViewOnce] = useState(false);
  const input = useRef<HTMLTextAreaElement>(null);
  const completion = useCompletion(conversation, input, viewOnce ? '' : written.text, (change) =>
    setWritten(change(written)),
  );
  const onlyOne = entries.length === 1 && entries[0].file;
  const canBeOnce = !!onlyOne && kindOf(onlyOne) !== 'file' && conversation !== getMe();
  const [busy, setBusy] = useState(false);
  const replyTo = useRef(caption.replyTo);
  const [closed] = useState(() => new AbortController());
  const staged = useProgress((all) => all.staging);
  const selected = entries.find((entry) => entry.key === selectedKey) ?? entries[0];
  useEffect(() => () => closed.abort(), []);
  const [asking, setAsking] = useState(false);
  useUnloadWarning(busy && !asking);
  // A notification can open another chat. The files then wait until the user returns.
  const [origin] = useState(() => useView.getState().conversation);
  const away = useView((view) => ![origin, conversation].includes(view.conversation));

  /** Queues the files in messages of ten. The first one has the caption. */
  async function queue() {
    await Promise.all(entries.map((entry) => entry.done));
    // Preparing a file has failed and shown its error, or the dialog was closed.
    if (entries.some((entry) => entry.stop.signal.aborted)) return;
    const originals = entries.map((entry) => entry.file!).filter((file) => file.unsanitized);
    if (originals.length && !asOriginals) {
      setAsking(true);
      if (!(await confirmOriginals(originals).finally(() => setAsking(false)))) return;
    }
    let draft = viewOnce ? { text: '' } : toEngineDraft(written);
    for (let i = 0; i < entries.length; i += FILES_PER_MESSAGE) {
      const batch = entries.slice(i, i + FILES_PER_MESSAGE);
      const message = { conversation, ...draft, replyTo: replyTo.current };
      const files = batch.map((entry) => {
        const { original, ...prepared } = entry.file!;
        return (asOriginals && original) || prepared;
      });
      await engine.sendFiles({ ...message, files, viewOnce }, closed.signal);
      onQueued(viewOnce);
      remove(batch);
      setWritten(EMPTY_DRAFT);
      draft = { text: '' };
      replyTo.current = undefined;
    }
    onClose();
  }

  async function submit() {
    if (busy || !entries.length) return;
    setError('');
    setBusy(true);
    clearProgress('staging');
    await queue().catch((cause) => setError(describeError(cause)));
    setBusy(false);
  }

  function onKeyDown(event: KeyboardEvent) {
    if (!busy && !isComposing(event) && completion.handleKey(event)) return event.preventDefault();
    if (!isSendKey(event)) return;
    event.preventDefault();
    void submit();
  }

  const attach = (added: FileList | File[]) => busy || viewOnce || add([...added]);
  if (away) return null;
  return (
    <Dialog
      title={t('media.sendTitle', { count: entries.length || 1 })}
      className="media-send"
      onClose={onClose}
    >
      <div
        className="media-send-body"
        onPaste={(e) => attach(e.clipboardData.files)}
        onDragOver={(e) => e.preventDefault()}
        onDrop={(e) => (e.preventDefault(), attach(e.dataTransfer.files))}
      >
        <div className="media-send-stage">
          {selected && <Stage entry={selected} />}
          {selected && !busy && (
            <IconButton
              icon={Trash2}
              label={t('media.remove', { name: isolate(safeName(selected.source.name)) })}
              onClick={() => (entries.length > 1 ? remove([selected]) : onClose())}
            />
          )}
        </div>
        <div className="media-send-strip">
          {entries.map(({ key, source, file }) => (
            <button
              key={key}
              type="button"
              className="media-tile"
              aria-label={safeName(source.name)}
              aria-current={key === selected.key}
              onClick={() => select(key)}
            >
              {file?.thumbnail ? <Preview file={file} /> : file && <FileText aria-hidden />}
              {!file && <Spinner />}
            </button>
          ))}
          <IconButton
            icon={Plus}
            label={t('media.addFiles')}
            disabled={busy || viewOnce}
            onClick={() => void chooseFiles({ multiple: true }).then(attach)}
          />
        </div>
        {(asOriginals || entries.some(({ file }) => file?.original)) && (
          <ChoiceRow
            title={t('media.asOriginals')}
            detail={t(asOriginals ? 'media.metadataKept' : 'media.metadataRemoved')}
            checked={asOriginals}
            disabled={busy}
            onChange={setAsOriginals}
          />
        )}
        {canBeOnce && (
          <ChoiceRow
            title={t('kinds.once.toggle')}
            detail={t('kinds.once.explanation')}
            checked={viewOnce}
            disabled={busy}
            onChange={setViewOnce}
          />
        )}
        {error && (
          <p className="error-text" role="alert">
            {error}
          </p>
        )}
        <div className="media-send-caption">
          {!busy && completion.list}
          <textarea
            ref={input}
            autoComplete="off"
            aria-label={t('media.caption')}
            placeholder={t('media.caption')}
            dir={written.text ? 'auto' : undefined}
            rows={1}
            value={viewOnce ? '' : written.text}
            disabled={viewOnce}
            readOnly={busy}
            {...completion.inputProps}
            onSelect={completion.onSelect}
            onChange={completion.onChange}
            onKeyDown={onKeyDown}
          />
          <Button variant="primary" busy={busy} disabled={!entries.length} onClick={submit}>
            {!busy && <SendHorizontal size={18} className="directional" aria-hidden />}
            {t('common.send')}
          </Button>
        </div>
        {busy && (
          <progress className="media-progress" aria-label={t('media.encrypting')} value={staged} />
        )}
      </div>
    </Dialog>
  );
}

/** Previews files and asks for a caption. Resolves once they are durably queued, or to null. */
export async function sendFiles(conversation: Id, files: File[], caption: ComposerState) {
  let queued = null as { viewOnce: boolean } | null;
  const closedByUser = await showDialog<boolean>((close) => (
    <SendDialog
      {...{ conversation, files, caption }}
      onQueued={(viewOnce) => (queued = { viewOnce })}
      onClose={() => close(true)}
    />
  ));
  if (!closedByUser) showError(t('errors.name.interrupted'));
  return queued;
}
