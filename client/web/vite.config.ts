// The Vite configuration that builds the web app.
import { readFileSync } from 'node:fs';
import { defineConfig, type Plugin } from 'vite';
import { LANGUAGES } from './app/i18n/languages.ts';
import { about } from './plugins/about.ts';
import { serviceWorkers } from './plugins/service-workers.ts';

// The fonts of Debian 12 end at this version, and the picker mistakes a blank glyph for an emoji.
const EMOJI_VERSION_MAX = 15.1;

const EMOJI_FILES = Object.entries(LANGUAGES).flatMap(([language, { emoji }]) =>
  emoji ? [`${language}/data.json`, `${language}/messages.json`] : [],
);

function readEmojiData(file: string): string {
  const path = new URL(`node_modules/emojibase-data/${file}`, import.meta.url);
  let data = JSON.parse(readFileSync(path, 'utf8'));
  if (Array.isArray(data)) data = data.filter(({ version }) => version <= EMOJI_VERSION_MAX);
  return JSON.stringify(data);
}

/** Provides the data that EmojiPicker.tsx fetches by fixed names. */
const emojiData: Plugin = {
  name: 'emoji-data',
  generateBundle() {
    for (const file of EMOJI_FILES)
      this.emitFile({ type: 'asset', fileName: `emoji/${file}`, source: readEmojiData(file) });
  },
  configureServer({ middlewares }) {
    for (const file of EMOJI_FILES)
      middlewares.use(`/emoji/${file}`, (_, response) => response.end(readEmojiData(file)));
  },
};

/** Puts all catalogues of a language into one chunk. */
const catalogueChunk = (id: string) => id.match(/\/app\/locales\/(\w+)\//)?.[1];

export default defineConfig({
  // Relative URLs let a reverse proxy serve the app under a path prefix.
  base: './',
  plugins: [emojiData, about(), serviceWorkers()],
  worker: { format: 'es' },
  server: {
    host: '127.0.0.1',
    fs: { allow: ['.', '../../build/wasm'] },
    // The proxy keeps the Host header, which the gateway compares with Origin.
    proxy: {
      '^/(v1/|readyz)': {
        target: `http://${process.env.QUIPU_GATEWAY_LISTEN ?? '127.0.0.1:8080'}`,
        ws: true,
      },
    },
  },
  // A dependency that is first found in a worker would reload the page during its use.
  optimizeDeps: { entries: ['index.html', 'app/**/*worker.ts'] },
  build: {
    outDir: '../../build/web',
    emptyOutDir: true,
    target: 'es2022',
    // The first releases with light-dark(). Its substitute would ignore a nested color-scheme.
    cssTarget: ['chrome123', 'firefox120', 'safari17.5'],
    assetsInlineLimit: 0,
    chunkSizeWarningLimit: 1000,
    reportCompressedSize: false,
    rolldownOptions: {
      input: { index: 'index.html', automation: 'app/automation.ts' },
      // Libraries carry "use client", which matters only for rendering on a server.
      checks: { moduleLevelDirective: false },
      preserveEntrySignatures: 'exports-only',
      output: {
        codeSplitting: { groups: [{ name: catalogueChunk, debugName: 'catalogues' }] },
      },
    },
  },
});
