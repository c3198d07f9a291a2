// Turns the files that the user has chosen into attachments, by the rules of the terminal client
// (docs/internals/media.md).
import { engine } from '../engine/client';
import type { OutgoingFile } from '../engine/api';
import { stripAnimatedWebp, stripGif } from './animation';
import { safeName, splitName } from './describe';
import { decode, makePreview, scale, toBase64, type Size } from './images';
import { remux } from './remux';

const PHOTO_AREA = 2560 * 1920;
/** A long image keeps this shorter side, within LONG_AREA_MAX, so that its text stays readable. */
const SHORT_EDGE_MIN = 1080;
const LONG_AREA_MAX = 3 * PHOTO_AREA;
const CANVAS_EDGE_MAX = 32767;
const WEBP_EDGE_MAX = 16383;
const PHOTO_QUALITY = 0.85;
/** A larger PNG file is probably a photo, and is compressed with loss. */
const LOSSLESS_BYTES_MAX = 1.5e6;
const ANIMATION_BYTES_MAX = 64 << 20;
const HEADER_SIZE = 4096;
const NAME_BYTES_MAX = 200;
const POSTER_EDGE = 480;
const POSTER_TIMEOUT_MS = 10_000;

const EXTENSIONS: Record<string, string> = {
  jpeg: 'jpg',
  'x-matroska': 'mkv',
};

export interface Prepared extends OutgoingFile {
  /** The file may contain metadata that could not be removed. */
  unsanitized?: boolean;
  /** The photo or video as the user chose it, with its metadata. */
  original?: OutgoingFile;
}

/** Returns a file without previews. With `rename`, its extension is derived from its type. */
export function plainFile(data: Blob, name: string, mediaType: string, rename = false) {
  const [base, own] = splitName(safeName(name));
  const subtype = mediaType.split(/[/;]/)[1];
  const extension = rename ? `.${EXTENSIONS[subtype] ?? subtype}` : own;
  const { read } = new TextEncoder().encodeInto(base, new Uint8Array(NAME_BYTES_MAX));
  const none = { width: 0, height: 0, durationMs: 0, blurhash: '', thumbnail: '' };
  return { ...none, data, mediaType, name: base.slice(0, read) + extension } as Prepared;
}

async function stripAnimation(file: File, type: string) {
  if (type !== 'image/gif' && type !== 'image/webp') return;
  if (file.size > ANIMATION_BYTES_MAX) throw new Error('the animation is too large');
  const bytes = new Uint8Array(await file.arrayBuffer());
  return type === 'image/gif' ? stripGif(bytes) : stripAnimatedWebp(bytes);
}

/** Returns the longer side of a photo as it is sent. */
function photoEdge({ width, height }: Size): number {
  const scaleTo = (area: number) => Math.sqrt(area / (width * height));
  const readable = Math.min(SHORT_EDGE_MIN / Math.min(width, height), scaleTo(LONG_AREA_MAX));
  const factor = Math.max(scaleTo(PHOTO_AREA), readable);
  return Math.min(factor * Math.max(width, height), CANVAS_EDGE_MAX);
}

async function encodePhoto(canvas: OffscreenCanvas, sourceType: string) {
  const lossy = (type: string) => canvas.convertToBlob({ type, quality: PHOTO_QUALITY });
  if (sourceType === 'image/jpeg' || sourceType === 'image/heic') return lossy('image/jpeg');
  // The other formats may be transparent, or hold a screenshot.
  if (Math.max(canvas.width, canvas.height) > WEBP_EDGE_MAX) return canvas.convertToBlob();
  const png = sourceType === 'image/png' && (await canvas.convertToBlob());
  return png && png.size <= LOSSLESS_BYTES_MAX ? png : lossy('image/webp');
}

async function preparePhoto(file: File, type: string): Promise<Prepared> {
  const bitmap = await decode(file);
  try {
    const canvas = scale(bitmap, bitmap, photoEdge(bitmap));
    const animation = await stripAnimation(file, type);
    const data = animation ?? (await encodePhoto(canvas, type));
    const { width, height } = animation ? bitmap : canvas;
    const preview = await makePreview(canvas);
    const size = { width: bitmap.width, height: bitmap.height };
    const original = { ...plainFile(file, file.name, type), ...size, ...preview };
    return { ...plainFile(data, file.name, data.type, true), width, height, ...preview, original };
  } finally {
    bitmap.close();
  }
}

async function makePoster(data: Blob, durationMs: number) {
  const video = document.createElement('video');
  try {
    await new Promise((resolve, reject) => {
      video.onerror = reject;
      video.onseeked = resolve;
      // Many videos begin with a black frame.
      video.onloadedmetadata = () => (video.currentTime = Math.min(1, durationMs / 4000));
      setTimeout(reject, POSTER_TIMEOUT_MS);
      Object.assign(video, { muted: true, preload: 'auto', src: URL.createObjectURL(data) });
    });
    const size = { width: video.videoWidth, height: video.videoHeight };
    return size.width ? await makePreview(scale(video, size, POSTER_EDGE)) : {};
  } finally {
    URL.revokeObjectURL(video.src);
    video.removeAttribute('src');
    video.load();
  }
}

async function prepareVideo(file: File, type: string, signal: AbortSignal): Promise<Prepared> {
  const video = await remux(file, signal);
  const poster = await makePoster(video.data, video.durationMs).catch(() => ({}));
  const original = { ...plainFile(file, file.name, type), ...video, ...poster, data: file };
  const remuxed = plainFile(video.data, file.name, video.data.type, true);
  return { ...remuxed, ...video, ...poster, original };
}

/** Fails only if the file cannot be read. */
export async function prepare(file: File, signal: AbortSignal): Promise<Prepared> {
  const header = await toBase64(file.slice(0, HEADER_SIZE));
  const name = safeName(file.name);
  const { kind, contentType, nameType } = await engine.inspectFile({ name, header });
  const original = plainFile(file, name, nameType);
  if (kind === 'other') return original;
  try {
    return await (kind === 'image'
      ? preparePhoto(file, contentType)
      : prepareVideo(file, contentType, signal));
  } catch {
    return { ...original, unsanitized: true };
  }
}
