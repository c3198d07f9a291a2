// Removes the metadata of animations, which a canvas would reduce to their first frame. Both
// functions copy only the blocks that affect the picture, and throw if the file is malformed.

type Bytes = Uint8Array<ArrayBuffer>;

const ascii = (bytes: Bytes, at: number, size: number) =>
  String.fromCharCode(...bytes.subarray(at, at + size));

/** See https://www.w3.org/Graphics/GIF/spec-gif89a.txt. */
export function stripGif(bytes: Bytes): Blob {
  const [IMAGE, EXTENSION, GRAPHIC_CONTROL, TRAILER] = [0x2c, 0x21, 0xf9, 0x3b];
  const view = new DataView(bytes.buffer);
  const paletteSize = (flags: number) => (flags & 0x80 ? 6 << (flags & 7) : 0);
  let at = 13 + paletteSize(view.getUint8(10));
  const parts = [bytes.subarray(0, at)];
  while (at < bytes.length && bytes[at] !== TRAILER) {
    const start = at;
    const isImage = bytes[at] === IMAGE;
    if (!isImage && bytes[at] !== EXTENSION) throw new Error('the GIF is malformed');
    const keep =
      isImage || bytes[at + 1] === GRAPHIC_CONTROL || ascii(bytes, at + 3, 11) === 'NETSCAPE2.0';
    at += isImage ? 11 + paletteSize(view.getUint8(at + 9)) : 2;
    for (let size; (size = view.getUint8(at++));) at += size;
    if (keep) parts.push(bytes.subarray(start, at));
  }
  return new Blob([...parts, Uint8Array.of(TRAILER)], { type: 'image/gif' });
}

/**
 * Returns nothing for a still image.
 * See https://developers.google.com/speed/webp/docs/riff_container.
 */
export function stripAnimatedWebp(bytes: Bytes): Blob | undefined {
  const [FLAGS_OFFSET, ANIMATION, ALPHA] = [20, 0x02, 0x10];
  if (ascii(bytes, 12, 4) !== 'VP8X' || !(bytes[FLAGS_OFFSET] & ANIMATION)) return;
  const view = new DataView(bytes.buffer);
  const end = Math.min(bytes.length, 8 + view.getUint32(4, true));
  const parts = [bytes.subarray(0, 12)];
  for (let at = 12, size; at < end; at += size) {
    size = view.getUint32(at + 4, true);
    size += 8 + (size % 2);
    if (['VP8X', 'ANIM', 'ANMF'].includes(ascii(bytes, at, 4)))
      parts.push(bytes.subarray(at, at + size));
  }
  bytes[FLAGS_OFFSET] &= ANIMATION | ALPHA;
  view.setUint32(4, parts.reduce((sum, part) => sum + part.length, 0) - 8, true);
  return new Blob(parts, { type: 'image/webp' });
}
