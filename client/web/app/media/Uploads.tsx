// Shows, in the timeline, the messages whose attachments are still being uploaded.
import { RotateCw, X } from 'lucide-react';
import type { Id, Upload } from '../engine/api';
import { engine } from '../engine/client';
import { describeAttachments } from '../files/describe';
import { locale, t } from '../i18n';
import { describeProblem } from '../i18n/format';
import { usePlainText } from '../messages/actions';
import { describeViewOnce } from '../messages/preview';
import { useSession } from '../state/session';
import { ErrorText, IconButton } from '../ui/controls';
import { isolate, withoutBidiControls } from '../ui/text';
import { showError } from '../ui/toast';
import { Files } from './Attachments';
import { useProgress, useUploads } from './store';

function Bubble({ upload: { id, message, failure: problem } }: { upload: Upload }) {
  const files = message.attachments;
  const text = usePlainText(message);
  const fraction = useProgress((all) => all[`upload/${id}`]) ?? 0;
  const online = useSession((s) => ['online', 'syncing'].includes(s.status?.state ?? ''));
  const label = t('media.uploading', {
    name: isolate(
      message.viewOnce ? describeViewOnce(message.viewOnce) : describeAttachments(files),
    ),
  });
  return (
    <div
      className="timeline-message"
      data-own="true"
      data-first="true"
      role="group"
      aria-label={label}
    >
      <div className="timeline-stack">
        <div className="timeline-bubble media-upload">
          {message.viewOnce ? (
            <p className="media-upload-once">{describeViewOnce(message.viewOnce)}</p>
          ) : (
            <Files files={files} />
          )}
          {text && (
            <p className="media-upload-text" dir="auto">
              {withoutBidiControls(text)}
            </p>
          )}
          <div className="media-upload-status">
            {problem ? (
              <ErrorText error={t('media.notSent', { reason: describeProblem(problem) })} />
            ) : (
              <div className="muted">
                {online
                  ? fraction.toLocaleString(locale, { style: 'percent' })
                  : t('media.waitingForNetwork')}
                <progress className="media-progress" aria-label={label} value={fraction} />
              </div>
            )}
            {problem && (
              <IconButton
                icon={RotateCw}
                label={t('common.retry')}
                onClick={() => engine.retryUpload({ upload: id }).catch(showError)}
              />
            )}
            <IconButton
              icon={X}
              label={t('media.cancelUpload')}
              onClick={() => engine.cancelUpload({ upload: id }).catch(showError)}
            />
          </div>
        </div>
      </div>
    </div>
  );
}

/** The bubbles of the uploads in progress, which follow the last message. */
export function Uploads({ conversation }: { conversation: Id }) {
  return useUploads((state) => state.uploads)
    .filter((upload) => upload.message.conversation === conversation)
    .map((upload) => <Bubble key={upload.id} upload={upload} />);
}
