// Compares libsodium's ML-KEM-768, called from JavaScript and from C, with the independent
// implementation in @noble/post-quantum: key generation, encapsulation in both directions, and
// implicit rejection of a corrupted ciphertext.
//
// usage: node kem.mjs WEB PEER COUNT      (e2ee.mjs describes WEB and PEER)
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
  const corrupted = theirs.cipherText.slice();
  corrupted[i % corrupted.length] ^= 1;
  for (const ciphertext of [theirs.cipherText, corrupted]) {
    const secret = noble.decapsulate(ciphertext, secretKey);
    assert.deepEqual(prim.kemDecapsulate(seed, ciphertext), secret);
    assert.deepEqual((await c.request('D', bytes(seed), bytes(ciphertext))).bytes(), secret);
  }
  const ours = prim.kemEncapsulate(publicKey);
  assert.deepEqual(noble.decapsulate(ours.ciphertext, secretKey), ours.sharedSecret);
}
c.end();
console.log(`${count} keys`);
