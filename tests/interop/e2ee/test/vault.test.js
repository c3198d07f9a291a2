// Tests the encryption of stored rows and key files.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex, utf8 } from '../bytes.js';
import { randomBytes } from '../primitives.js';
import * as vault from '../vault.js';
import { fixedRandom, fromHex, golden } from './golden.js';

const CHEAP = { passes: 1, memory: 8 };

test('a row decrypts only with its own key and context', () => {
  const [key, context] = [randomBytes(32), { table: 1, row: utf8('a'), version: 2 }];
  const encrypted = vault.encryptRow(key, context, utf8('data'));
  assert.deepEqual(vault.decryptRow(key, context, encrypted), utf8('data'));
  for (const change of [{ table: 2 }, { row: utf8('b') }, { version: 1 }]) {
    const other = { ...context, ...change };
    assert.throws(() => vault.decryptRow(key, other, encrypted), { code: 'mac' });
  }
  assert.throws(() => vault.decryptRow(randomBytes(32), context, encrypted), { code: 'mac' });
});

test('a key file decrypts only with the right passphrase', () => {
  const key = randomBytes(32);
  for (const passphrase of [null, 'für alle']) {
    const file = vault.exportMasterKey(key, passphrase, CHEAP);
    assert.deepEqual(vault.importMasterKey(file, passphrase), key);
  }
  const file = vault.exportMasterKey(key, 'a', CHEAP);
  assert.throws(() => vault.importMasterKey(file, 'b'), { code: 'mac' });
  assert.throws(() => vault.importMasterKey(file, null), { code: 'mac' });
  assert.throws(() => vault.exportMasterKey(key, '', CHEAP), { code: 'malformed' });
  file[file.indexOf(CHEAP.memory)] = 7;
  assert.throws(() => vault.importMasterKey(file, 'a'), { code: 'malformed' });
});

test('rows and key files match the golden vectors', () => {
  const vector = golden('vault');
  const { passphrase } = vector;
  const key = fromHex(vector.masterKey);
  const context = { ...vector.row, row: fromHex(vector.row.row) };
  const encrypted = vault.encryptRow(key, context, fromHex(vector.row.data),
    fixedRandom(vector.row.random));
  assert.equal(toHex(encrypted), vector.row.sealed);
  assert.equal(toHex(vault.exportMasterKey(key, null)), vector.keyFile);
  assert.deepEqual(vault.importMasterKey(fromHex(vector.keyFileLocked), passphrase), key);
});
