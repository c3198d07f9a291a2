// Attachment previews, shown before the file is downloaded: the embedded thumbnail or the
// BlurHash. Both are untrusted, so they reach the browser only as raw pixels or as WebP,
// neither of which can contain scripts.

import { fail } from './error.js';

const BASE83 =
  '0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz#$%*+,-.:;=?@[]^_{|}~';

const linear = (v) => (v <= 10.31475 ? v / 3294.6 : ((v / 255 + 0.055) / 1.055) ** 2.4);
const srgb = (x) => Math.round(
  255 * (x <= 0.0031308 ? Math.max(0, x) * 12.92 : 1.055 * Math.min(1, x) ** (1 / 2.4) - 0.055));

function decodeBase83(text) {
  let value = 0;
  for (const digit of text) {
    const index = BASE83.indexOf(digit);
    if (index < 0) fail('malformed', 'invalid character in blurhash');
    value = value * 83 + index;
  }
  return value;
}

/** Returns [nx, ny, components], as in Algorithm.md of github.com/woltapp/blurhash. */
function decodeComponents(hash) {
  const size = decodeBase83(hash.slice(0, 1));
  const [nx, ny] = [size % 9 + 1, Math.floor(size / 9) + 1];
  if (hash.length !== 4 + 2 * nx * ny || ny > 9) fail('malformed', 'invalid blurhash length');
  const maxAc = (decodeBase83(hash.slice(1, 2)) + 1) / 166;
  const mean = decodeBase83(hash.slice(2, 6));
  const decodeAc = (v) => Math.sign(v - 9) * ((v - 9) / 9) ** 2 * maxAc;
  const out = [[mean >> 16, mean >> 8 & 255, mean & 255].map(linear)];
  for (let index = 6; index < hash.length; index += 2) {
    const v = decodeBase83(hash.slice(index, index + 2));
    out.push([Math.floor(v / 361), Math.floor(v / 19) % 19, v % 19].map(decodeAc));
  }
  return [nx, ny, out];
}

/** Renders a BlurHash as RGBA pixels for ImageData. A size of 32 by 24 is enough if the page
 * scales it up. */
export function renderBlurhash(hash, width, height) {
  const [nx, ny, parts] = decodeComponents(hash);
  const pixels = new Uint8ClampedArray(4 * width * height);
  for (let y = 0, index = 0; y < height; y++) {
    for (let x = 0; x < width; x++) {
      const sum = [0, 0, 0];
      for (let j = 0; j < ny; j++) {
        for (let i = 0; i < nx; i++) {
          const f = Math.cos(Math.PI * x * i / width) * Math.cos(Math.PI * y * j / height);
          for (let k = 0; k < 3; k++) sum[k] += f * parts[i + j * nx][k];
        }
      }
      for (const part of sum) pixels[index++] = srgb(part);
      pixels[index++] = 255;
    }
  }
  return pixels;
}

const ascii = (bytes, from, to) => String.fromCharCode(...bytes.subarray(from, to));

/** Returns the thumbnail as a Blob, or null if it is missing or is not WebP. */
export function thumbnailBlob({ thumbnail }) {
  const isWebp = thumbnail &&
    ascii(thumbnail, 0, 4) === 'RIFF' && ascii(thumbnail, 8, 12) === 'WEBP';
  return isWebp ? new Blob([thumbnail], { type: 'image/webp' }) : null;
}

/** Formats a video's duration as 0:07, 12:30 or 1:02:03. Returns '' if it is unknown. */
export function formatDuration({ duration }) {
  if (!duration) return '';
  const s = Math.floor(duration / 1000);
  const twoDigits = (n) => String(n % 60).padStart(2, '0');
  return s < 3600 ? `${Math.floor(s / 60)}:${twoDigits(s)}`
    : `${Math.floor(s / 3600)}:${twoDigits(Math.floor(s / 60))}:${twoDigits(s)}`;
}
