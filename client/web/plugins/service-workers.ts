// Compiles app/pwa/workers/ into the root of the build, and gives sw.js the list of files to cache.
import { createHash } from 'node:crypto';
import { readdirSync, readFileSync } from 'node:fs';
import { transformWithOxc, type Plugin, type Rolldown } from 'vite';

const ESSENTIAL_ASSET = /\.wasm$|^assets\/(worker|inter-latin-wght)-/;

/** Returns the files that every start needs. The others are cached as a page loads them. */
function essentialFiles(bundle: Rolldown.OutputBundle, entry: string): Set<string> {
  const files = new Set(Object.keys(bundle).filter((name) => ESSENTIAL_ASSET.test(name)));
  const add = (chunk: Rolldown.OutputChunk) => {
    if (files.has(chunk.fileName)) return;
    files.add(chunk.fileName);
    chunk.viteMetadata?.importedCss.forEach((name) => files.add(name));
    chunk.imports.forEach((name) => add(bundle[name] as Rolldown.OutputChunk));
  };
  add(bundle[entry] as Rolldown.OutputChunk);
  return files;
}

export function serviceWorkers(): Plugin {
  let root: string;
  return {
    name: 'service-workers',
    apply: 'build',
    enforce: 'post',
    configResolved: (config) => void (root = config.root),
    async generateBundle(_, bundle) {
      const page = String((bundle['index.html'] as Rolldown.OutputAsset).source);
      const entry = /<script[^>]* src="\.\/(.*?)"/.exec(page)![1];
      const built = Object.keys(bundle).sort();
      const copied = readdirSync(`${root}/public`).sort();
      const hash = createHash('sha256').update(built.join());
      for (const file of built.map((name) => bundle[name]))
        if (file.type === 'asset') hash.update(file.source);
      for (const name of copied) hash.update(readFileSync(`${root}/public/${name}`));
      const build = {
        version: hash.digest('hex').slice(0, 16),
        entry,
        essential: ['', 'icon.svg', 'manifest.webmanifest', ...essentialFiles(bundle, entry)],
        files: [...built, ...copied].map((name) => (name === 'index.html' ? '' : name)),
      };
      for (const name of ['sw', 'notifications']) {
        const path = `${root}/app/pwa/workers/${name}.ts`;
        const { code } = await transformWithOxc(readFileSync(path, 'utf8'), path, {
          target: 'es2022',
          sourceType: 'script',
        });
        const banner = name === 'sw' ? `const BUILD = ${JSON.stringify(build)};\n` : '';
        const source = `${banner}(() => {\n'use strict';\n${code}})();\n`;
        this.emitFile({ type: 'asset', fileName: `${name}.js`, source });
      }
    },
  };
}
