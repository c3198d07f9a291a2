// Writes FILE.br and FILE.gz next to each compressible file, for quipud to serve.
//
// usage: node compress.js DIRECTORY
//
// Brotli is slow at its highest quality, so the results are cached by content in build/web-cache.
import { createHash } from 'node:crypto';
import fs from 'node:fs';
import path from 'node:path';
import zlib from 'node:zlib';

const QUALITY = Number(process.env.BROTLI_QUALITY ?? 11);
const COMPRESSIBLE = /\.(html|js|css|json|webmanifest|svg|wasm|txt)$/;
const ENCODERS = {
  br: (data) =>
    zlib.brotliCompressSync(data, {
      params: { [zlib.constants.BROTLI_PARAM_QUALITY]: QUALITY },
    }),
  gz: (data) => zlib.gzipSync(data, { level: 9 }),
};

const root = process.argv[2];
const cache = path.join(root, '../web-cache');
fs.mkdirSync(cache, { recursive: true });
const unused = new Set(fs.readdirSync(cache));

function compress(file) {
  const data = fs.readFileSync(file);
  const hash = createHash('sha256').update(String(QUALITY)).update(data).digest('hex');
  for (const [suffix, encode] of Object.entries(ENCODERS)) {
    const cached = path.join(cache, `${hash}.${suffix}`);
    unused.delete(path.basename(cached));
    if (!fs.existsSync(cached)) {
      fs.writeFileSync(`${cached}.new`, encode(data));
      fs.renameSync(`${cached}.new`, cached);
    }
    if (fs.statSync(cached).size < data.length) fs.copyFileSync(cached, `${file}.${suffix}`);
  }
}

function walk(dir) {
  for (const entry of fs.readdirSync(dir, { withFileTypes: true })) {
    if (entry.isDirectory()) walk(path.join(dir, entry.name));
    else if (COMPRESSIBLE.test(entry.name)) compress(path.join(dir, entry.name));
  }
}

walk(root);
for (const name of unused) fs.rmSync(path.join(cache, name), { force: true });
