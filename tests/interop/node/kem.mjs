// ML-KEM-768 of libsodium, in JavaScript and in C, against that of noble, which shares no
// code with it: keys, secrets both ways, and what a damaged ciphertext becomes.
//
// usage: node kem.mjs WEB PEER COUNT      (beside its node_modules; see e2ee.mjs)
import { ml_kem768 as noble } from '@noble/post-quantum/ml-kem.js';
import assert from 'node:assert/strict';
import { join, resolve } from 'node:path';
import { pathToFileURL } from 'node:url';
import { bytes, Program } from './program.mjs';

const [web, program, count] = process.argv.slice(2);
const prim = await import(pathToFileURL(join(resolve(web), 'primitives.js')));
const c = new Program(program);

for (let i = 0; i < Number(count); i++) {
  const seed = prim.randomBytes(64);
  const { publicKey, secretKey } = noble.keygen(seed);
  assert.deepEqual(prim.kemPair(seed).publicKey, publicKey);

  const theirs = noble.encapsulate(publicKey);
  const damaged = theirs.cipherText.slice();
  damaged[i % damaged.length] ^= 1;
  for (const ciphertext of [theirs.cipherText, damaged]) {
    const secret = noble.decapsulate(ciphertext, secretKey);
    assert.deepEqual(prim.kemDecapsulate(seed, ciphertext), secret);
    assert.deepEqual((await c.ask('D', bytes(seed), bytes(ciphertext))).bytes(), secret);
  }
  const ours = prim.kemEncapsulate(publicKey);
  assert.deepEqual(noble.decapsulate(ours.ciphertext, secretKey), ours.sharedSecret);
}
c.end();
console.log(`${count} keys`);
