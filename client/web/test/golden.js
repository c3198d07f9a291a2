// Vectors that the C suite made (tests/golden/e2ee/).  E2EE_GOLDEN names the folder where
// the tests run on a copy of client/web.

import { readFileSync } from 'node:fs';
import { fromHex } from '../bytes.js';
import { signPair } from '../primitives.js';

const folder = process.env.E2EE_GOLDEN ??
  new URL('../../../tests/golden/e2ee', import.meta.url).pathname;

export const golden = (name) => JSON.parse(readFileSync(`${folder}/${name}.json`, 'utf8'));
export const id = (hex) => BigInt(`0x${hex}`);
/** The Ed25519 pair whose seed is 32 times the same byte. */
export const pairOf = (seed) => signPair(() => new Uint8Array(32).fill(seed));
export { fromHex };

/** Dice that give these bytes, one after the other. */
export function diceOf(hex) {
  const bytes = fromHex(hex);
  let at = 0;
  return (n) => {
    if (at + n > bytes.length) throw new RangeError('more dice than the vector has');
    return bytes.slice(at, at += n);
  };
}
