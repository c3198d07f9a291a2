// Tests the primitives with RFC vectors. The C tests run Wycheproof against the same library.

import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fromHex, toHex, utf8 } from '../bytes.js';
import * as prim from '../primitives.js';

const hasCode = (code) => (e) => e.code === code;

test('HKDF-SHA-256, RFC 5869 A.1 and A.3', () => {
  const ikm = fromHex('0b'.repeat(22));
  const salt = fromHex('000102030405060708090a0b0c');
  assert.equal(toHex(prim.hkdf(salt, ikm, fromHex('f0f1f2f3f4f5f6f7f8f9'), 42)),
    '3cb25f25faacd57a90434f64d0362f2a2d2d0a90cf1a5a4c5db02d56ecc4c5bf34007208d5b887185865');
  assert.equal(toHex(prim.hkdf(new Uint8Array(0), ikm, '', 42)),
    '8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879ec3454e5f3c738d2d9d201395faa4b61a96c8');
});

test('HMAC-SHA-256 with short and long keys, RFC 4231 2 and 6', () => {
  const parts = [utf8('what do ya want '), utf8('for nothing?')];
  assert.equal(toHex(prim.hmac(utf8('Jefe'), ...parts)),
    '5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843');
  const long = utf8('Test Using Larger Than Block-Size Key - Hash Key First');
  assert.equal(toHex(prim.hmac(fromHex('aa'.repeat(131)), long)),
    '60e431591ee0b67f0d8a26aacbf5b77f8e0bc6213728c5140546040f0ee37f54');
});

test('X25519 matches RFC 7748 6.1 and rejects invalid keys', () => {
  const a = fromHex('77076d0a7318a57d3c16c17251b26645df4c2f87ebc0992ab177fba51db92c2a');
  const b = fromHex('de9edb7d7b7dc1b4d35b61c2ece435373f8343c85b78674dadfc7e146f882b4f');
  assert.equal(toHex(prim.dh(a, b)),
    '4a5d9d5ba4ce2de1728e3bf480350f25e07e21c947d19e3376f09b3c1e161742');
  const prime = fromHex(`ed${'ff'.repeat(30)}7f`);
  assert.equal(prim.isCanonical(prime), false);
  assert.equal(prim.isCanonical(fromHex(`ec${'ff'.repeat(30)}7f`)), true);
  assert.equal(prim.isCanonical(fromHex(`09${'00'.repeat(30)}80`)), false);
  for (const bad of [prime, new Uint8Array(32), fromHex(`01${'00'.repeat(31)}`)]) {
    assert.throws(() => prim.dh(a, bad), hasCode('malformed'));
  }
});

test('a signature verifies only with its label, body and key', () => {
  const pair = prim.signPair();
  const signature = prim.sign(pair.secretKey, 'one', utf8('body'));
  assert.ok(prim.verify(pair.publicKey, signature, 'one', utf8('body')));
  assert.ok(!prim.verify(pair.publicKey, signature, 'two', utf8('body')));
  assert.ok(!prim.verify(pair.publicKey, signature, 'one', utf8('bodY')));
  assert.ok(!prim.verify(prim.signPair().publicKey, signature, 'one', utf8('body')));
});

test('ML-KEM-768 agrees on a secret and implicitly rejects a modified ciphertext', () => {
  const seed = prim.randomBytes(64);
  const { publicKey } = prim.kemPair(seed);
  const { ciphertext, sharedSecret } = prim.kemEncapsulate(publicKey);
  assert.deepEqual(prim.kemDecapsulate(seed, ciphertext), sharedSecret);
  ciphertext[5] ^= 1;
  assert.notDeepEqual(prim.kemDecapsulate(seed, ciphertext), sharedSecret);
  assert.throws(() => prim.kemDecapsulate(seed, ciphertext.slice(1)), hasCode('malformed'));
  assert.throws(() => prim.kemEncapsulate(publicKey.slice(1)), hasCode('malformed'));
});
