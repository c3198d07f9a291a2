// Choosing files, and the pictures of profiles and groups.
import type { Base64 } from '../engine/api';
import { t } from '../i18n';
import { showError } from '../ui/toast';
import { decode, encodeWithin } from './images';

/** QUIPU_PICTURE_MAX */
const PICTURE_BYTES = 12288;
const PICTURE_EDGE = 384;

/** Opens the browser's file chooser. */
export function chooseFiles(options: { accept?: string; multiple?: boolean }): Promise<File[]> {
  return new Promise((resolve) => {
    const input = Object.assign(document.createElement('input'), { type: 'file' }, options);
    input.onchange = input.oncancel = () => resolve([...(input.files ?? [])]);
    input.click();
  });
}

/** Asks for an image file and scales it down for a profile or a group. Reports its own errors. */
export async function choosePicture(): Promise<Base64 | undefined> {
  const [file] = await chooseFiles({ accept: 'image/*' });
  if (!file) return;
  let image, square;
  try {
    image = await decode(file);
    const side = Math.min(image.width, image.height);
    const [x, y] = [image.width - side, image.height - side].map((margin) => margin / 2);
    square = await createImageBitmap(image, x, y, side, side);
    return await encodeWithin(square, PICTURE_EDGE, PICTURE_BYTES);
  } catch {
    showError(new Error(t('media.notAPicture')));
  } finally {
    image?.close();
    square?.close();
  }
}
