// The attachments of a message. Their layout depends only on their descriptions, so that nothing
// moves when the content arrives.
import type { CSSProperties } from 'react';
import type { Attachment, Message } from '../engine/api';
import { isVisual, kindOf } from '../files/describe';
import { AudioPlayer } from './AudioPlayer';
import { FileCard } from './FileCard';
import { Tile } from './Tile';
import { openViewer } from './Viewer';

const ALBUM_WIDTH = 330;

const clamp = (n: number, min: number, max: number) => Math.min(Math.max(n, min), max);

/** Any claimed size results in a box between 200 and 330 pixels wide, and at most 360 high. */
function singleSize({ width, height }: Attachment): CSSProperties {
  const ratio = width && height ? clamp(width / height, 0.6, 2.5) : 4 / 3;
  const natural = clamp(width || ALBUM_WIDTH, 200, ALBUM_WIDTH);
  return { width: Math.round(Math.min(natural, 360 * ratio)), aspectRatio: ratio };
}

export function Card({ file }: { file: Attachment }) {
  const isAudio = ['voice', 'audio'].includes(kindOf(file));
  return isAudio && file.id ? <AudioPlayer file={file} /> : <FileCard file={file} />;
}

export function Files(props: { files: Attachment[]; onOpen?: (file: Attachment) => void }) {
  const { files, onOpen } = props;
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
            <Tile key={i} file={file} onOpen={onOpen && (() => onOpen(file))} />
          ))}
        </div>
      )}
      {files.map((file, i) => !isVisual(file) && <Card key={i} file={file} />)}
    </div>
  );
}

export function Attachments({ message }: { message: Message }) {
  return <Files files={message.attachments} onOpen={(file) => openViewer(message, file)} />;
}
