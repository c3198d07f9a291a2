// The storage manager: which chats and files use space in this browser, and their removal.
import { FileText, HardDrive, Paperclip, ShieldAlert, ShieldCheck, Trash2 } from 'lucide-react';
import { ChatAvatar } from '../avatar/Avatar';
import type { ConversationUsage, Id, StoredFile } from '../engine/api';
import { engine, useRuntime } from '../engine/client';
import { describeAttachments, isVisual, safeName } from '../files/describe';
import { t } from '../i18n';
import { formatSize } from '../i18n/format';
import { FileName, Preview } from '../media/parts';
import { openConversation } from '../state/navigation';
import { chatName, usePeer } from '../state/peers';
import { Button, IconButton, Row, Section } from '../ui/controls';
import { confirm, Dialog, showDialog } from '../ui/dialog';
import { isolate } from '../ui/text';
import { showError, showToast } from '../ui/toast';
import { Intro, useLoaded } from './parts';

const CHATS_SHOWN = 20;
const FILES_SHOWN = 10;

function useChatName(id: Id): string {
  const peer = usePeer(id);
  return peer ? chatName(peer) : '';
}

async function remove(selection: { conversation: Id } | { attachment: number }, bytes: number) {
  const confirmed = await confirm({
    title: t('settings.storage.removeTitle', { size: formatSize(bytes) }),
    text: t('settings.storage.removeText'),
    action: t('settings.storage.remove'),
    danger: true,
  });
  if (!confirmed) return;
  await engine
    .removeLocalCopies(selection)
    .then(
      (freed) => showToast(t('settings.storage.freed', { size: formatSize(freed) })),
      showError,
    );
}

function FileRow(props: { file: StoredFile; onShow?: () => void; onChange: () => void }) {
  const { attachment, conversation, message } = props.file;
  const name = isolate(safeName(attachment.name));
  return (
    <Row
      leading={
        <button
          type="button"
          className="media-tile settings-thumbnail"
          aria-label={t('settings.storage.show', { name })}
          title={describeAttachments([attachment])}
          onClick={() => (props.onShow?.(), openConversation(conversation, message))}
        >
          {isVisual(attachment) ? (
            <Preview file={attachment} />
          ) : (
            <FileText size={20} aria-hidden />
          )}
        </button>
      }
      title={<FileName name={attachment.name} />}
      detail={`${isolate(formatSize(attachment.size))} · ${isolate(useChatName(conversation))}`}
      trailing={
        <IconButton
          icon={Trash2}
          label={t('settings.storage.removeName', { name })}
          onClick={() =>
            remove({ attachment: attachment.id }, attachment.size).then(props.onChange)
          }
        />
      }
    />
  );
}

function ChatDialog({ conversation, close }: { conversation: Id; close: () => void }) {
  const { value, reload, fallback } = useLoaded(async () => {
    const usage = await engine.getUsage({ conversation });
    if (!usage.conversations.length) close();
    return usage;
  });
  const bytes = value?.conversations[0]?.bytes ?? 0;
  return (
    <Dialog
      title={isolate(useChatName(conversation))}
      className="settings-usage"
      onClose={close}
      actions={
        <Button
          variant="danger"
          disabled={!bytes}
          onClick={() => remove({ conversation }, bytes).then(reload)}
        >
          {t('settings.storage.removeAll', { size: formatSize(bytes) })}
        </Button>
      }
    >
      {fallback}
      {value?.largest.map((file) => (
        <FileRow key={file.attachment.id} file={file} onShow={close} onChange={reload} />
      ))}
    </Dialog>
  );
}

function ChatRow(props: { usage: ConversationUsage; total: number; onChange: () => void }) {
  const { conversation, bytes } = props.usage;
  const open = () =>
    showDialog((close) => <ChatDialog conversation={conversation} close={() => close()} />);
  return (
    <Row
      leading={<ChatAvatar id={conversation} size={40} />}
      title={<bdi>{useChatName(conversation)}</bdi>}
      detail={
        <span
          className="settings-share"
          style={{ inlineSize: `${(100 * bytes) / props.total}%` }}
        />
      }
      trailing={<span className="muted">{formatSize(bytes)}</span>}
      onClick={() => void open().then(props.onChange)}
    />
  );
}

export function Storage() {
  const { value, reload, fallback } = useLoaded(async () => ({
    ...(await navigator.storage?.estimate?.()),
    persisted: await navigator.storage?.persisted?.(),
    attachments: await engine.getStorage(),
    ...(await engine.getUsage({})),
  }));
  if (!value) return fallback;
  const { persisted, attachments, conversations, largest, usage = attachments.bytes } = value;
  const { ephemeral } = useRuntime.getState();
  const protection = persisted ? 'protected' : 'unprotected';
  const persist = async () =>
    (await navigator.storage.persist()) ? reload() : showToast(t('settings.storage.refused'));
  return (
    <>
      <Intro
        icon={HardDrive}
        title={t('settings.storage.used', { size: formatSize(usage) })}
        text={t('settings.storage.hint')}
      />
      <Section>
        <Row
          icon={Paperclip}
          title={t('settings.storage.attachments', { size: formatSize(attachments.bytes) })}
          detail={t(
            attachments.low ? 'account.banner.storageLowText' : 'settings.storage.attachmentsText',
          )}
        />
        <Row
          icon={persisted ? ShieldCheck : ShieldAlert}
          title={t(`settings.storage.${protection}`)}
          detail={t(ephemeral ? 'account.private.text' : `settings.storage.${protection}Text`)}
        />
        {persisted === false && !ephemeral && (
          <div className="settings-form">
            <Button onClick={persist}>{t('settings.storage.protect')}</Button>
          </div>
        )}
      </Section>
      {conversations.length > 0 && (
        <>
          <Section title={t('common.chats')}>
            {conversations.slice(0, CHATS_SHOWN).map((chat) => (
              <ChatRow
                key={chat.conversation}
                usage={chat}
                total={attachments.bytes}
                onChange={reload}
              />
            ))}
          </Section>
          <Section title={t('settings.storage.largest')}>
            {largest.slice(0, FILES_SHOWN).map((file) => (
              <FileRow key={file.attachment.id} file={file} onChange={reload} />
            ))}
          </Section>
        </>
      )}
    </>
  );
}
