// Saves a chat as a ZIP archive with its text and, on request, the files that this device has.
import { useEffect, useState } from 'react';
import type { Attachment, Conversation, Cursor, Id, Message, Page } from '../engine/api';
import { engine } from '../engine/client';
import { safeName } from '../files/describe';
import { t } from '../i18n';
import { formatDateTime } from '../i18n/format';
import { nameOf } from '../messages/actions';
import { namedIn, summarize } from '../messages/preview';
import { plainText } from '../messages/text';
import { chatName } from '../state/peers';
import { Button, ChoiceRow, ErrorText, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { saveFile } from '../ui/save';
import { withoutBidiControls } from '../ui/text';

const PAGE = 200;
const LINE_BREAK = /\r\n|[\n\v\f\r\x85\u2028\u2029]/g;

/** Returns the messages of a conversation, oldest first. */
async function* readMessages(conversation: Id, signal: AbortSignal) {
  const query = { conversation, lastingOnly: true, limit: PAGE, sinceMs: 1 };
  let after: Cursor | undefined;
  do {
    signal.throwIfAborted();
    const page: Page = await engine.getMessages({ ...query, after });
    yield* page.items;
    after = page.newer ?? undefined;
  } while (after);
}

/** The number makes the name unique in the archive. */
const pathOf = (file: Attachment) => `${file.id}-${safeName(file.name)}`;

const votersOf = ({ poll }: Message) => poll?.options.flatMap(({ voters }) => voters) ?? [];

/** Returns the lines that the summary of a poll, a location or a card leaves out. */
function detailsOf({ poll, location, card }: Message, name: (id: Id) => string) {
  if (location) return [`geo:${location.latitude.toFixed(7)},${location.longitude.toFixed(7)}`];
  if (card) return [card.number];
  return (
    poll?.options.map(({ text, voters }) =>
      `- ${text} (${voters.length}) ${voters.map(name).join(', ')}`.trim(),
    ) ?? []
  );
}

/** All lines but the first are indented, so that a text cannot imitate another message. */
async function describe(message: Message, names: Map<Id, string>, withFiles: boolean) {
  for (const id of [...namedIn(message), ...votersOf(message)])
    if (!names.has(id)) names.set(id, await nameOf(id));
  const name = (id: Id) => names.get(id)!;
  const files = message.attachments.map((file) =>
    withFiles && file.state === 'stored'
      ? t('export.file', { name: pathOf(file) })
      : t('export.fileOmitted', { name: safeName(file.name) }),
  );
  const isText = message.kind === 'text' && !message.deletedBy;
  const text = isText ? plainText(message, name) : summarize(message, name, Infinity);
  const author = message.notice ? '' : `${name(message.author)}: `;
  const unsent = ['pending', 'rejected'].includes(message.delivery);
  const state = unsent ? `(${t('timeline.delivery.rejected')})` : '';
  const body =
    author + [text, ...detailsOf(message, name), ...files, state].filter(Boolean).join('\n');
  const line = `[${formatDateTime(message.timeMs)}] ${withoutBidiControls(body)}`;
  return `${line.replace(LINE_BREAK, '\n    ')}\n`;
}

async function* archiveEntries(conversation: Id, withFiles: boolean, signal: AbortSignal) {
  const names = new Map<Id, string>();
  const lines: string[] = [];
  for await (const message of readMessages(conversation, signal)) {
    lines.push(await describe(message, names, withFiles));
    for (const file of withFiles ? message.attachments : []) {
      if (file.state !== 'stored') continue;
      const input = await engine.download({ attachment: file.id }, signal);
      yield { name: pathOf(file), lastModified: message.timeMs, input };
    }
  }
  yield { name: 'chat.txt', input: new Blob(lines) };
}

function ExportDialog({ chat, onClose }: { chat: Conversation; onClose: () => void }) {
  const [withFiles, setWithFiles] = useState(true);
  const [stop] = useState(() => new AbortController());
  const { run, busy, error } = useAction();
  useEffect(() => () => stop.abort(), []);
  async function save() {
    const { downloadZip } = await import('client-zip');
    const archive = await downloadZip(archiveEntries(chat.id, withFiles, stop.signal)).blob();
    saveFile(archive, `${safeName(chatName(chat))}.zip`);
    onClose();
  }
  return (
    <Dialog
      title={t('export.title')}
      onClose={onClose}
      actions={
        <>
          <Button variant="text" onClick={onClose}>
            {t('common.cancel')}
          </Button>
          <Button variant="primary" busy={busy} onClick={() => run(save)}>
            {t('export.action')}
          </Button>
        </>
      }
    >
      <p>{t('export.text')}</p>
      <ChoiceRow title={t('export.withFiles')} checked={withFiles} onChange={setWithFiles} />
      <ErrorText error={error} />
    </Dialog>
  );
}

export const exportChat = (chat: Conversation) =>
  showDialog((close) => <ExportDialog chat={chat} onClose={close} />);
