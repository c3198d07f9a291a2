// Looks up the account of a phone number, using Cloudflare's VOPRF library (RFC 9497).
//
// usage: node find.js WEB http://HOST:PORT TOKEN +NUMBER
//        WEB is tests/interop/e2ee with its packages installed.
// Prints the account ID, or nothing if the number is not registered.
const { createHash } = require('node:crypto');
const { pathToFileURL } = require('node:url');
const { CryptoNoble } = require('@cloudflare/voprf-ts/crypto-noble');
const { DLEQProof, Evaluation, Oprf, VOPRFClient } = require('@cloudflare/voprf-ts');

const [web, server, token, number] = process.argv.slice(2);

async function call(method, path, body) {
  const headers = { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' };
  const response = await fetch(server + path, { method, headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
  return response.json();
}

async function main() {
  const { searchQuery, verifySearch } = await import(pathToFileURL(`${web}/key_log.js`));
  let log;
  const search = async (label) => {
    const response = await call('GET', `/v1/transparency/search?${searchQuery(label, { log })}`);
    const result = verifySearch(label, response, { log });
    log = result.log;
    return Buffer.from(result.value);
  };
  const key = await search('oprf-key');
  const client = new VOPRFClient(Oprf.Suite.RISTRETTO255_SHA512, key, CryptoNoble);
  const [finalizeData, request] = await client.blind([Buffer.from(number)]);
  const elements = request.blinded.map((e) => Buffer.from(e.serialize()).toString('base64url'));
  const response = await call('POST', '/v1/discovery/evaluate', { elements });
  const evaluated = response.elements.map((e) => client.group.desElt(Buffer.from(e, 'base64url')));
  const proof = DLEQProof.deserialize(client.group.id, Buffer.from(response.proof, 'base64url'),
    CryptoNoble);
  const evaluation = new Evaluation(Oprf.Mode.VOPRF, evaluated, proof);
  const [output] = await client.finalize(finalizeData, evaluation);
  const tag = Buffer.from(output.subarray(0, 16));
  const mask = Buffer.from(output).readBigUInt64LE(16);
  const bits = [...tag].map((byte) => byte.toString(2).padStart(8, '0')).join('');
  let bucket = { bits: 4 };
  while (bucket.entries === undefined) {
    bucket = await call('GET', `/v1/discovery/${bits.slice(0, bucket.bits)}`);
  }
  const entries = Buffer.from(bucket.entries, 'base64url');
  for (let offset = 0; offset < entries.length; offset += 24) {
    if (entries.subarray(offset, offset + 16).equals(tag)) {
      const hash = createHash('sha256').update(entries.subarray(offset, offset + 24)).digest();
      if (!hash.equals(await search(`number:${tag.toString('hex')}`))) {
        throw new Error('the entry is not in the key log');
      }
      const account = entries.readBigUInt64LE(offset + 16) ^ mask;
      console.log(account.toString(16).padStart(16, '0'));
    }
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
