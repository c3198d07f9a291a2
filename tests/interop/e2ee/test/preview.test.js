// Tests attachment previews: BlurHash, thumbnails and durations.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as preview from '../preview.js';

/** Synthetic images, as in tests/unit/media/test_image.c. Their hashes come from the reference
 * BlurHash encoder. */
const gradient = (x, y) => [x * 4, y * 4, 128];
const halves = (x) => (x < 10 ? [255, 0, 0] : [0, 0, 255]);

test('a rendered blurhash approximates its image', () => {
  for (const [hash, width, height, color, tolerance] of [
    ['L#HKCj2Y$5Sgmsazjtf7g0fQfQfQ', 64, 48, gradient, 25],
    ['T#C[5QFvsUhpazfQgcfjfQi~a|fQ', 48, 64, gradient, 25],
    ['L~LjfL|TwtJr,e$1n~WsfQfQfQfQ', 20, 5, halves, 60],
    ['LfTSUA~qfQ~q~qt7fQt7fQfQfQfQ', 8, 8, () => [255, 255, 255], 30],
  ]) {
    const pixels = preview.renderBlurhash(hash, width, height);
    assert.equal(pixels.length, 4 * width * height);
    let error = 0;
    for (let y = 0; y < height; y++) {
      for (let x = 0; x < width; x++) {
        const offset = 4 * (x + y * width);
        color(x, y).forEach((expected, k) => {
          error += Math.abs(pixels[offset + k] - expected);
        });
        assert.equal(pixels[offset + 3], 255);
      }
    }
    error /= 3 * width * height;
    assert.ok(error < tolerance, `${hash}: mean error is ${error} of 255`);
  }
});

test('invalid blurhashes are rejected', () => {
  for (const hash of ['', 'L', 'L~LjfL', 'L~LjfL|TwtJr,e$1n~WsfQfQfQf"', '~'.repeat(28)]) {
    assert.throws(() => preview.renderBlurhash(hash, 4, 4), { code: 'malformed' }, hash);
  }
});

test('only WebP thumbnails are accepted', async () => {
  const bytes = (text) => new TextEncoder().encode(text);
  const blob = preview.thumbnailBlob({ thumbnail: bytes('RIFF\x04\0\0\0WEBP') });
  assert.deepEqual([blob.type, blob.size], ['image/webp', 12]);
  assert.equal(preview.thumbnailBlob({ thumbnail: bytes('<svg onload="alert(1)"/>') }), null);
  assert.equal(preview.thumbnailBlob({}), null);
});

test('durations are formatted as hours, minutes and seconds', () => {
  const times = [undefined, 400, 7999, 750000, 3723000]
    .map((duration) => preview.formatDuration({ duration }));
  assert.deepEqual(times, ['', '0:00', '0:07', '12:30', '1:02:03']);
});
