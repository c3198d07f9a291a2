import { defineConfig } from 'vite';

export default defineConfig({
  // Relative URLs let a reverse proxy serve the app under a path prefix.
  base: './',
  worker: { format: 'es' },
  build: {
    outDir: '../../build/web',
    emptyOutDir: true,
    target: 'es2022',
    assetsInlineLimit: 0,
    reportCompressedSize: false,
    rollupOptions: {
      onwarn: (warning, warn) => warning.code === 'MODULE_LEVEL_DIRECTIVE' || warn(warning),
    },
  },
});
