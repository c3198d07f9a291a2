// The main pane: the header, the timeline and the composer of one conversation.
import { FileUp, Forward, MessageSquareText, Reply } from 'lucide-react';
import { useState, type DragEvent } from 'react';
import { attachFiles, startReply } from '../composer/actions';
import { Composer } from '../composer/Composer';
import { useRestriction } from '../composer/restriction';
import { RequestsBar } from '../details/Requests';
import type { Conversation, Id, Message } from '../engine/api';
import { t } from '../i18n';
import { Viewer } from '../media/Viewer';
import { VoiceRecorder } from '../media/VoiceRecorder';
import { canAnswer, canForward } from '../messages/actions';
import { useConversation } from '../state/conversations';
import { navigate, openConversation } from '../state/navigation';
import { useVoiceNotes } from '../state/voiceNotes';
import { showError } from '../ui/toast';
import { Header } from './Header';
import './message.css';
import { forward } from './MessageMenu';
import { PinnedBar } from './PinnedBar';
import { useSelection } from './selection';
import { SelectionBar } from './SelectionBar';
import { Timeline } from './Timeline';
import './timeline.css';

const carriesFiles = (event: DragEvent) => event.dataTransfer.types.includes('Files');

const viewerActions = (message: Message, canSend: boolean) => [
  canSend &&
    canAnswer(message) && {
      icon: Reply,
      label: t('timeline.action.reply'),
      onSelect: () => (navigate({ details: null }), startReply(message)),
    },
  canForward(message) && {
    icon: Forward,
    label: t('timeline.action.forward'),
    onSelect: () => forward(message).catch(showError),
  },
  {
    icon: MessageSquareText,
    label: t('timeline.action.show'),
    onSelect: () => openConversation(message.conversation, message.id),
  },
];

function Chat({ conversation }: { conversation: Conversation }) {
  const restriction = useRestriction(conversation);
  const hasVoiceNote = useVoiceNotes((notes) => !!notes[conversation.id]);
  const selected = useSelection((all) => all[conversation.id]);
  const [dragging, setDragging] = useState(false);
  return (
    <div
      className="timeline-view"
      onDragOver={(event) => {
        if (!carriesFiles(event)) return;
        event.preventDefault();
        if (restriction) event.dataTransfer.dropEffect = 'none';
        else setDragging(true);
      }}
      onDragLeave={(event) =>
        event.currentTarget.contains(event.relatedTarget as Node) || setDragging(false)
      }
      onDrop={(event) => {
        if (!carriesFiles(event)) return;
        event.preventDefault();
        setDragging(false);
        if (!restriction) void attachFiles(conversation.id, [...event.dataTransfer.files]);
      }}
    >
      {selected ? (
        <SelectionBar messages={selected} canSend={!restriction} />
      ) : (
        <Header conversation={conversation} />
      )}
      <PinnedBar conversation={conversation.id} canSend={!restriction} />
      {conversation.isGroup && <RequestsBar id={conversation.id} />}
      <Timeline conversation={conversation} canSend={!restriction} />
      {restriction && hasVoiceNote && (
        <div className="composer">
          <VoiceRecorder conversation={conversation.id} />
        </div>
      )}
      {restriction ?? <Composer id={conversation.id} />}
      <Viewer actions={(message) => viewerActions(message, !restriction)} />
      {dragging && (
        <div className="timeline-drop">
          <FileUp size={40} aria-hidden />
          {t('composer.drop')}
        </div>
      )}
    </div>
  );
}

export function ConversationView({ id }: { id: Id }) {
  const conversation = useConversation(id);
  return conversation && <Chat conversation={conversation} />;
}
