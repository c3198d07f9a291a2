// Measuring, scaling and encoding images. Drawing on a canvas leaves all metadata behind.
import { encode } from 'blurhash';
import type { Attachment, Base64 } from '../engine/api';

/** ATTACHMENT_THUMB_MAX */
const THUMBNAIL_BYTES = 4096;
const THUMBNAIL_EDGE = 240;
const BLURHASH_EDGE = 24;
const PICTURE_PIXELS_MAX = 1024 * 1024;

export interface Size {
  width: number;
  height: number;
}
type Source = (ImageBitmap | OffscreenCanvas) & Size;

/**
 * Returns the upright size of an image, and fails if it exceeds `maxPixels`. Browsers read only the
 * header of an image that is not displayed, so this is safe for a decompression bomb.
 */
export function measure(url: string, maxPixels: number): Promise<Size> {
  return new Promise((resolve, reject) => {
    const image = new Image();
    image.onload = () => {
      const { naturalWidth: width, naturalHeight: height } = image;
      if (width * height <= maxPixels) resolve({ width, height });
      else reject(new Error('the image has too many pixels'));
    };
    image.onerror = () => reject(new Error('the image cannot be decoded'));
    image.src = url;
  });
}

/** Browsers detect the actual raster format, and never treat this type as SVG. */
export const pictureUrl = (picture: Base64) => `data:image/webp;base64,${picture}`;

/** Whether a thumbnail or a profile picture is an image, and not a decompression bomb. */
export const isSafePicture = (picture: Base64): Promise<boolean> =>
  measure(pictureUrl(picture), PICTURE_PIXELS_MAX).then(
    () => true,
    () => false,
  );

/** Decodes a raster image that the user has chosen, and applies its orientation. */
export async function decode(file: Blob): Promise<ImageBitmap> {
  const PIXELS_MAX = 200e6;
  const data = new Blob([file], { type: 'application/octet-stream' });
  const url = URL.createObjectURL(data);
  await measure(url, PIXELS_MAX).finally(() => URL.revokeObjectURL(url));
  return createImageBitmap(data);
}

/** Draws a source with at most `edge` pixels on its longer side. */
export function scale(source: CanvasImageSource, { width, height }: Size, edge: number) {
  const factor = Math.min(1, edge / Math.max(width, height));
  const [w, h] = [width, height].map((n) => Math.max(1, Math.round(n * factor)));
  const canvas = new OffscreenCanvas(w, h);
  const context = canvas.getContext('2d')!;
  context.imageSmoothingQuality = 'high';
  context.drawImage(source, 0, 0, w, h);
  return canvas;
}

export function toBase64(blob: Blob): Promise<Base64> {
  return new Promise((resolve, reject) => {
    const reader = new FileReader();
    reader.onload = () => resolve((reader.result as string).split(',')[1] ?? '');
    reader.onerror = () => reject(reader.error);
    // Without a type, the only comma of the URL is the one before the data.
    reader.readAsDataURL(blob.slice());
  });
}

/** Lowers the quality, and then the size, until the image fits into `maxBytes`. */
export async function encodeWithin(source: Source, edge: number, maxBytes: number) {
  for (; edge >= 16; edge *= 0.75) {
    const canvas = scale(source, source, edge);
    for (const quality of [0.75, 0.4]) {
      let blob = await canvas.convertToBlob({ type: 'image/webp', quality });
      // Safari cannot encode WebP.
      if (blob.type !== 'image/webp')
        blob = await canvas.convertToBlob({ type: 'image/jpeg', quality });
      if (blob.size <= maxBytes) return toBase64(blob);
    }
  }
  return '';
}

export async function makePreview(
  source: Source,
): Promise<Pick<Attachment, 'thumbnail' | 'blurhash'>> {
  const small = scale(source, source, THUMBNAIL_EDGE);
  const tiny = scale(small, small, BLURHASH_EDGE);
  const { data, width, height } = tiny
    .getContext('2d')!
    .getImageData(0, 0, tiny.width, tiny.height);
  return {
    blurhash: encode(data, width, height, 4, 3),
    thumbnail: await encodeWithin(small, THUMBNAIL_EDGE, THUMBNAIL_BYTES),
  };
}
