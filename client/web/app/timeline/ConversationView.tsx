// The main pane: the header, the timeline and the composer of one conversation.
import { FileUp } from 'lucide-react';
import { useState, type DragEvent } from 'react';
import { attachFiles } from '../composer/actions';
import { Composer } from '../composer/Composer';
import { useRestriction } from '../composer/restriction';
import type { Conversation, Id } from '../engine/api';
import { t } from '../i18n';
import { VoiceRecorder } from '../media/VoiceRecorder';
import { useConversation } from '../state/conversations';
import { useVoiceNotes } from '../state/voiceNotes';
import { Header } from './Header';
import './message.css';
import { Timeline } from './Timeline';
import './timeline.css';

const carriesFiles = (event: DragEvent) => event.dataTransfer.types.includes('Files');

function Chat({ conversation }: { conversation: Conversation }) {
  const restriction = useRestriction(conversation);
  const hasVoiceNote = useVoiceNotes((notes) => !!notes[conversation.id]);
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
      <Header conversation={conversation} />
      <Timeline conversation={conversation} canSend={!restriction} />
      {restriction && hasVoiceNote && (
        <div className="composer">
          <VoiceRecorder conversation={conversation.id} />
        </div>
      )}
      {restriction ?? <Composer id={conversation.id} isGroup={conversation.isGroup} />}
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
