// The attachments of a message. Their layout depends only on their descriptions, so that nothing
// moves when the content arrives.
import type { CSSProperties } from 'react';
import type { Attachment, Message } from '../engine/api';
import { isVisual, kindOf } from '../files/describe';
import { AudioPlayer } from './AudioPlayer';
import { FileCard } from './FileCard';
import { openViewer } from './store';
import { Tile } from './Tile';

const ALBUM_WIDTH = 330;

const clamp = (n: number, min: number, max: number) => Math.min(Math.max(n, min), max);

/** Any claimed size results in a box between 200 and 330 pixels wide, and at most 360 high. */
function singleSize({ width, height }: Attachment): CSSProperties {
  const ratio = width && height ? clamp(width / height, 0.6, 2.5) : 4 / 3;
  const natural = clamp(width || ALBUM_WIDTH, 200, ALBUM_WIDTH);
  return { width: Math.round(Math.min(natural, 360 * ratio)), aspectRatio: ratio };
}

/** `message` is absent while the file is being uploaded. */
export function Card({ file, message }: { file: Attachment; message?: Message }) {
  const isAudio = ['voice', 'audio'].includes(kindOf(file));
  return isAudio && message ? (
    <AudioPlayer message={message} file={file} />
  ) : (
    <FileCard file={file} />
  );
}

export function Files({ files, message }: { files: Attachment[]; message?: Message }) {
  const visual = files.filter(isVisual);
  return (
    <div className="media-attachments">
      {visual.length > 0 && (
        <div
          className="media-album"
          data-count={visual.length}
          style={visual.length > 1 ? { width: ALBUM_WIDTH } : singleSize(visual[0])}
        >
          {visual.map((file, i) => (
            <Tile key={i} file={file} onOpen={message && (() => openViewer(message, file))} />
          ))}
        </div>
      )}
      {files.map((file, i) => !isVisual(file) && <Card key={i} file={file} message={message} />)}
    </div>
  );
}

export function Attachments({ message }: { message: Message }) {
  return <Files files={message.attachments} message={message} />;
}
