// Tests cosignatures. tests/interop/test_key_log.py tests searches against a server.
import assert from 'node:assert/strict';
import { test } from 'node:test';
import { findCosignature, parseVerifierKey } from '../key_log.js';

test("a public witness's cosignature of a Certificate Transparency log verifies", () => {
  const checkpoint = 'arche2025h1.staging.ct.transparency.dev\n1432088532\n' +
    'U7WM79jrzyhGZ5/GUBTpM7NzwdyfFx61t3RovgcC4Ro=\n';
  const line = '— remora.n621.de 2net5wAAAABqEiEgPlfF3V06o0Y+fHM+J5J9s27wgxxcOVSpZ/2g/KSiXCg9' +
    'DEZI+aVCIobWX9sXTynk5XeU/zZ0WBxtqB0DrAWfBw==\n';
  const key =
    parseVerifierKey('remora.n621.de+da77ade7+BOvN63jn/bLvkieywe8R6UYAtVtNbZpXh34x7onlmtw2');
  assert.equal(findCosignature(checkpoint, line, key).time, 0x6a122120);
  assert.equal(findCosignature(checkpoint.replace('532', '533'), line, key), undefined);
});
