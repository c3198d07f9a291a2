// Shows an attachment as a file card in a message.
import { ArrowDownToLine, FileText, RotateCw, X } from 'lucide-react';
import type { Attachment } from '../engine/api';
import { kindOf, safeName } from '../files/describe';
import { t } from '../i18n';
import { formatSize } from '../i18n/format';
import { isolate } from '../ui/text';
import { FileName, Ring } from './parts';
import { describeObstacle, save, unload, useContent } from './store';

/** A file that can only be saved. One that is still being uploaded has the ID 0. */
export function FileCard({ file }: { file: Attachment }) {
  const content = useContent(file, false);
  const loading = content?.state === 'loading';
  const error = describeObstacle(file, content);
  const state = !!file.id && ['stored', 'downloading'].includes(file.state) && file.state;
  const Icon = loading ? X : error ? RotateCw : ArrowDownToLine;
  const body = (
    <>
      <span className="media-file-icon">
        <FileText size={22} aria-hidden />
      </span>
      <span className="media-card-text">
        {kindOf(file) === 'voice' ? t('media.kind.voice') : <FileName name={file.name} />}
        <span className={error ? 'error-text' : 'truncate muted'}>
          {error || formatSize(file.size) + (state ? ` · ${t(`media.state.${state}`)}` : '')}
        </span>
      </span>
    </>
  );
  if (!file.id) return <div className="media-card">{body}</div>;
  const name = isolate(safeName(file.name));
  return (
    <div className="media-card">
      {body}
      <button
        type="button"
        className="icon-button media-action"
        aria-label={t(loading ? 'media.cancelDownload' : 'media.saveFile', { name })}
        onClick={() => (loading ? unload(file.id) : void save(file))}
      >
        <Icon size={20} aria-hidden />
        {(loading || state === 'downloading') && <Ring transfer={`download/${file.id}`} />}
      </button>
    </div>
  );
}
