// The thumbnail of an attachment, in a message or in the gallery of shared media.
import { ArrowDownToLine, ImageOff, Play } from 'lucide-react';
import type { Attachment } from '../engine/api';
import { kindOf, safeName } from '../files/describe';
import { t } from '../i18n';
import { formatClock, formatSize } from '../i18n/format';
import { isolate } from '../ui/text';
import { Preview, Ring } from './parts';
import { describeObstacle, useContent } from './store';

/** Larger photos, and all videos, are decrypted when they are opened. */
const AUTOMATIC_BYTES_MAX = 16 << 20;

interface TileProps {
  file: Attachment;
  /** The thumbnail is sharp enough. */
  small?: boolean;
  /** Absent while the file is being uploaded. */
  onOpen?: () => void;
}

/** A photo or a video. It takes the size of its grid cell, whatever its content. */
export function Tile({ file, small, onOpen }: TileProps) {
  const kind = kindOf(file);
  const isVideo = kind === 'video';
  const isLarge = file.size > AUTOMATIC_BYTES_MAX;
  // The engine decides what is downloaded without being asked.
  const isStored = file.state === 'stored';
  const content = useContent(file, isStored && !isVideo && !isLarge && !(small && file.thumbnail));
  if (!onOpen)
    return (
      <span className="media-tile">
        <Preview file={file} />
      </span>
    );

  const ready = content?.state === 'ready' ? content : undefined;
  const problem =
    describeObstacle(file, content) ?? (ready?.displayable === false && t('media.noView'));
  const name = isolate(safeName(file.name));
  const label = t('media.open', { kind: t(`media.kind.${kind}`), name });
  const Icon = problem ? ImageOff : isVideo ? Play : !isStored && !content && ArrowDownToLine;
  const badge = [
    kind === 'gif' && t('media.kind.gif'),
    isVideo && file.durationMs > 0 && formatClock(file.durationMs),
    !isStored && !ready && !small && formatSize(file.size),
  ].filter(Boolean);
  return (
    <button type="button" className="media-tile" title={problem || undefined} onClick={onOpen}>
      <span className="visually-hidden">{label}</span>
      <Preview file={file} />
      {!isVideo && ready?.displayable && (
        <img className="cover" src={ready.url} alt="" decoding="async" draggable={false} />
      )}
      {!problem && (content?.state === 'loading' || file.state === 'downloading') ? (
        <span className="media-disc media-delayed">
          <Ring transfer={`download/${file.id}`} />
        </span>
      ) : (
        Icon && (
          <span className="media-disc">
            <Icon size={20} fill={Icon === Play ? 'currentColor' : 'none'} aria-hidden />
          </span>
        )
      )}
      {problem && <span className={small ? 'visually-hidden' : 'media-problem'}>{problem}</span>}
      {!problem && badge.length > 0 && <span className="media-badge">{badge.join(' · ')}</span>}
    </button>
  );
}
