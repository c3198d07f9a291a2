import assert from 'node:assert/strict';
import { test } from 'node:test';
import * as preview from '../preview.js';

/** Pictures by a formula, and their hashes by the authors' own encoder: those of
 * tests/unit/media/test_image.c. */
const slopes = (x, y) => [x * 4, y * 4, 128];
const halves = (x) => (x < 10 ? [255, 0, 0] : [0, 0, 255]);

test('a blurhash looks like its picture', () => {
  for (const [hash, width, height, colour, most] of [
    ['L#HKCj2Y$5Sgmsazjtf7g0fQfQfQ', 64, 48, slopes, 25],
    ['T#C[5QFvsUhpazfQgcfjfQi~a|fQ', 48, 64, slopes, 25],
    ['L~LjfL|TwtJr,e$1n~WsfQfQfQfQ', 20, 5, halves, 60],
    ['LfTSUA~qfQ~q~qt7fQt7fQfQfQfQ', 8, 8, () => [255, 255, 255], 30],
  ]) {
    const pixels = preview.blur(hash, width, height);
    assert.equal(pixels.length, 4 * width * height);
    let apart = 0;
    for (let y = 0; y < height; y++) {
      for (let x = 0; x < width; x++) {
        const at = 4 * (x + y * width);
        colour(x, y).forEach((want, k) => { apart += Math.abs(pixels[at + k] - want); });
        assert.equal(pixels[at + 3], 255);
      }
    }
    apart /= 3 * width * height;
    assert.ok(apart < most, `${hash}: ${apart} of 255 apart`);
  }
});

test('what is no blurhash is refused', () => {
  for (const hash of ['', 'L', 'L~LjfL', 'L~LjfL|TwtJr,e$1n~WsfQfQfQf"', '~'.repeat(28)]) {
    assert.throws(() => preview.blur(hash, 4, 4), { code: 'malformed' }, hash);
  }
});

test('the small one is webp or nothing', async () => {
  const bytes = (text) => new TextEncoder().encode(text);
  const blob = preview.small({ thumbnail: bytes('RIFF\x04\0\0\0WEBP') });
  assert.deepEqual([blob.type, blob.size], ['image/webp', 12]);
  assert.equal(preview.small({ thumbnail: bytes('<svg onload="alert(1)"/>') }), null);
  assert.equal(preview.small({}), null);
});

test('how long it is', () => {
  const times = [undefined, 400, 7999, 750000, 3723000].map((duration) => preview.time({ duration }));
  assert.deepEqual(times, ['', '0:00', '0:07', '12:30', '1:02:03']);
});
