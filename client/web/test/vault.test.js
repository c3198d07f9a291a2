import assert from 'node:assert/strict';
import { test } from 'node:test';
import { toHex, utf8 } from '../bytes.js';
import { randomBytes } from '../primitives.js';
import * as vault from '../vault.js';
import { diceOf, fromHex, golden, id } from './golden.js';

const CHEAP = { passes: 1, memory: 8 };

test('a row opens in its place alone', () => {
  const [key, place] = [randomBytes(32), { table: 1, row: utf8('a'), version: 2 }];
  const sealed = vault.sealRow(key, place, utf8('data'));
  assert.deepEqual(vault.openRow(key, place, sealed), utf8('data'));
  for (const change of [{ table: 2 }, { row: utf8('b') }, { version: 1 }]) {
    const other = { ...place, ...change };
    assert.throws(() => vault.openRow(key, other, sealed), { code: 'mac' });
  }
  assert.throws(() => vault.openRow(randomBytes(32), place, sealed), { code: 'mac' });
});

test('a passphrase opens what it closed', () => {
  const key = randomBytes(32);
  for (const passphrase of [null, 'für alle']) {
    const file = vault.sealMasterKey(key, passphrase, CHEAP);
    assert.deepEqual(vault.openMasterKey(file, passphrase), key);
  }
  const file = vault.sealMasterKey(key, 'a', CHEAP);
  assert.throws(() => vault.openMasterKey(file, 'b'), { code: 'mac' });
  assert.throws(() => vault.openMasterKey(file, null), { code: 'mac' });
  assert.throws(() => vault.sealMasterKey(key, '', CHEAP), { code: 'malformed' });
  file[file.indexOf(CHEAP.memory)] = 7;
  assert.throws(() => vault.openMasterKey(file, 'a'), { code: 'malformed' });
});

test('golden: what the C suite keeps at rest', () => {
  const want = golden('vault');
  const { passphrase, recovery } = want;
  const key = fromHex(want.masterKey);
  const place = { ...want.row, row: fromHex(want.row.row) };
  const sealed = vault.sealRow(key, place, fromHex(want.row.data), diceOf(want.row.random));
  assert.equal(toHex(sealed), want.row.sealed);
  assert.equal(toHex(vault.sealMasterKey(key, null)), want.keyFile);
  assert.deepEqual(vault.openMasterKey(fromHex(want.keyFileLocked), passphrase), key);
  assert.deepEqual(vault.openRecovery(fromHex(recovery.box), passphrase), {
    account: id(recovery.account), aikSeed: fromHex(recovery.aikSeed),
    stateKey: fromHex(recovery.stateKey),
  });
});
