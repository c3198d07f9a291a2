// The small parts with which bubbles, dialogs and the viewer show attachments.
import { decode, isBlurhashValid } from 'blurhash';
import { useCallback, useEffect, useState } from 'react';
import type { Attachment, Base64 } from '../engine/api';
import { safeName, splitName } from '../files/describe';
import { isSafePicture, pictureUrl } from '../files/images';
import './media.css';
import { useProgress } from './store';

const BLUR_EDGE = 16;

/** Returns the URL of a thumbnail, once it is known not to be a decompression bomb. */
export function useThumbnail(thumbnail: Base64): string | undefined {
  const [checked, setChecked] = useState('');
  useEffect(() => {
    if (thumbnail) void isSafePicture(thumbnail).then((safe) => safe && setChecked(thumbnail));
  }, [thumbnail]);
  return thumbnail && checked === thumbnail ? pictureUrl(thumbnail) : undefined;
}

/** Fills its parent with the blurhash of an attachment, and then with its thumbnail. */
export function Preview({ file }: { file: Pick<Attachment, 'blurhash' | 'thumbnail'> }) {
  const url = useThumbnail(file.thumbnail);
  // A new function would decode the blurhash again on each render.
  const draw = useCallback(
    (canvas: HTMLCanvasElement | null) => {
      if (!canvas || !isBlurhashValid(file.blurhash).result) return;
      const pixels = new Uint8ClampedArray(decode(file.blurhash, BLUR_EDGE, BLUR_EDGE));
      canvas.getContext('2d')?.putImageData(new ImageData(pixels, BLUR_EDGE), 0, 0);
    },
    [file.blurhash],
  );
  return url ? (
    <img className="cover" src={url} alt="" draggable={false} />
  ) : (
    <canvas className="cover" ref={draw} width={BLUR_EDGE} height={BLUR_EDGE} aria-hidden />
  );
}

/** A circle around its parent that shows the progress of a transfer. */
export function Ring({ transfer }: { transfer: string }) {
  const fraction = useProgress((all) => all[transfer]) ?? 0;
  return (
    <svg className="media-ring" viewBox="0 0 44 44" aria-hidden>
      <circle cx={22} cy={22} r={19} pathLength={1} strokeDasharray={`${fraction * 0.9 + 0.1} 1`} />
    </svg>
  );
}

/** Shortens a name in the middle, so that a long name cannot hide its extension. */
export function FileName({ name }: { name: string }) {
  const [base, extension] = splitName(safeName(name));
  return (
    <span className="media-name" title={base + extension} dir="ltr">
      <bdi className="truncate">{base}</bdi>
      {extension && <bdi dir="ltr">{extension}</bdi>}
    </span>
  );
}

let unsaved = 0;
export const hasUnsavedWork = () => unsaved > 0;

/** Makes the browser ask before it closes a page with work that is not saved yet. */
export function useUnloadWarning(active: boolean) {
  useEffect(() => {
    if (!active) return;
    const warn = (event: Event) => event.preventDefault();
    addEventListener('beforeunload', warn);
    unsaved++;
    return () => {
      unsaved--;
      removeEventListener('beforeunload', warn);
    };
  }, [active]);
}
