// Tests signed profiles and the profile keys of a group.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex } from '../bytes.js';
import { decode } from '../cbor.js';
import { signPair } from '../primitives.js';
import { decrypt, decryptEntry, deriveKey, encrypt, encryptEntry } from '../profile.js';
import { fixedRandom, fromHex, golden, id, resultOf } from './golden.js';

test('profiles match the golden vectors and results', () => {
  const vector = golden('profile');
  const [key, known] = [deriveKey(fromHex(vector.stateKey)), fromHex(vector.knownIdentity)];
  assert.equal(toHex(key), vector.key);
  for (const { what, encrypted, result, ...c } of vector.cases) {
    const { 1: version, 2: name, 3: picture, ...unknown } = decode(fromHex(c.profile));
    const profile = { version, name, picture, unknown };
    const signer =
      { list: fromHex(c.list), device: c.device, ik: signPair(fixedRandom(c.identitySeed)) };
    assert.equal(toHex(encrypt(key, id(vector.account), profile, signer, fixedRandom(encrypted))),
      encrypted, what);
    const read = () => decrypt(fromHex(c.readKey), id(c.readAccount), known, fromHex(encrypted));
    assert.equal(resultOf(read), result, what);
    if (result === 'ok') assert.deepEqual(read(), { profile, signer: known }, what);
  }
});

test('the profile keys of a group match the golden vectors and results', () => {
  const vector = golden('profilekey');
  const member = { account: id(vector.account), key: fromHex(vector.key) };
  for (const { what, entry, result, ...c } of vector.cases) {
    const [tableKey, group] = [fromHex(c.tableKey), id(c.group)];
    const read = () => decryptEntry(tableKey, group, fromHex(entry));
    assert.equal(resultOf(read), result, what);
    if (result !== 'ok') continue;
    assert.deepEqual(read(), member);
    assert.equal(toHex(encryptEntry(tableKey, group, member, fixedRandom(entry.slice(16)))), entry);
  }
});
