// Looks up the account of a phone number, using Cloudflare's OPRF library (RFC 9497).
//
// usage: node find.js http://HOST:PORT TOKEN +NUMBER
// Prints the account ID, or nothing if the number is not registered.
const { CryptoNoble } = require('@cloudflare/voprf-ts/crypto-noble');
const { Evaluation, Oprf, OPRFClient } = require('@cloudflare/voprf-ts');

const [server, token, number] = process.argv.slice(2);

async function call(method, path, body) {
  const headers = { Authorization: `Bearer ${token}`, 'Content-Type': 'application/json' };
  const response = await fetch(server + path, { method, headers, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(`${path}: ${response.status} ${await response.text()}`);
  return response.json();
}

async function main() {
  const client = new OPRFClient(Oprf.Suite.RISTRETTO255_SHA512, CryptoNoble);
  const [finalizeData, request] = await client.blind([Buffer.from(number)]);
  const elements = request.blinded.map((e) => Buffer.from(e.serialize()).toString('base64url'));
  const response = await call('POST', '/v1/discovery/evaluate', { elements });
  const evaluated = response.elements.map((e) => client.group.desElt(Buffer.from(e, 'base64url')));
  const [output] = await client.finalize(finalizeData, new Evaluation(Oprf.Mode.OPRF, evaluated));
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
      const account = entries.readBigUInt64LE(offset + 16) ^ mask;
      console.log(account.toString(16).padStart(16, '0'));
    }
  }
}

main().catch((error) => {
  console.error(error);
  process.exit(1);
});
