import { readFileSync } from 'node:fs';
import { defineConfig, type Plugin } from 'vite';
import { about } from './plugins/about';
import { serviceWorkers } from './plugins/service-workers';

// The fonts of Debian 12 end at this version, and the picker mistakes a blank glyph for an emoji.
const EMOJI_VERSION_MAX = 15.1;

/** Copies the data that app/composer/EmojiPicker.tsx fetches by fixed names. */
const emojiData: Plugin = {
  name: 'emoji-data',
  generateBundle() {
    for (const language of ['en', 'es', 'zh'])
      for (const file of [`${language}/data.json`, `${language}/messages.json`]) {
        const path = new URL(`node_modules/emojibase-data/${file}`, import.meta.url);
        let data = JSON.parse(readFileSync(path, 'utf8'));
        if (Array.isArray(data)) data = data.filter(({ version }) => version <= EMOJI_VERSION_MAX);
        this.emitFile({ type: 'asset', fileName: `emoji/${file}`, source: JSON.stringify(data) });
      }
  },
};

/** Puts all catalogues of a language into one chunk. */
const catalogueChunk = (id: string) => id.match(/\/app\/locales\/(\w+)\//)?.[1];

export default defineConfig({
  // Relative URLs let a reverse proxy serve the app under a path prefix.
  base: './',
  plugins: [emojiData, about(), serviceWorkers()],
  worker: { format: 'es' },
  build: {
    outDir: '../../build/web',
    emptyOutDir: true,
    target: 'es2022',
    assetsInlineLimit: 0,
    chunkSizeWarningLimit: 1000,
    reportCompressedSize: false,
    rollupOptions: {
      input: { index: 'index.html', automation: 'app/automation.ts' },
      preserveEntrySignatures: 'exports-only',
      output: {
        manualChunks: catalogueChunk,
        // Rollup names the code that both entry points use after one of them.
        chunkFileNames: ({ name }) => `assets/${name.replace('automation', 'shared')}-[hash].js`,
      },
      onwarn: (warning, warn) => warning.id?.includes('/node_modules/') || warn(warning),
    },
  },
});
