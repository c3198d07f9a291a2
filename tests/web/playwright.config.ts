import { defineConfig } from '@playwright/test';
import { DESKTOP } from './lib/screen';

export default defineConfig({
  testMatch: '*.spec.ts',
  outputDir: '../../build/web-tests',
  workers: 1,
  reporter: 'list',
  forbidOnly: !!process.env.CI,
  timeout: process.env.QUIPU_SCREENSHOTS ? 600_000 : 180_000,
  expect: { timeout: 15_000 },
  use: {
    viewport: DESKTOP,
    locale: 'en-US',
    timezoneId: 'UTC',
    actionTimeout: 15_000,
    navigationTimeout: 30_000,
  },
  projects: [
    {
      name: 'chromium',
      testIgnore: [
        'firefox.spec.ts',
        'webkit.spec.ts',
        ...(process.env.QUIPU_SOAK_MESSAGES ? [] : ['soak.spec.ts']),
      ],
      use: {
        launchOptions: {
          executablePath: process.env.CHROMIUM ?? '/usr/bin/chromium',
          args: [
            '--disable-gpu',
            '--use-fake-device-for-media-stream=device-count=2',
            '--allow-loopback-in-peer-connection',
            // The deployments that tests/deploy starts have certificates from a temporary CA.
            ...(process.env.QUIPU_WEB_URL ? ['--ignore-certificate-errors'] : []),
          ],
        },
      },
    },
    {
      name: 'firefox',
      testMatch: ['core.spec.ts', 'firefox.spec.ts'],
      use: {
        browserName: 'firefox',
        // This channel drives an unpatched Firefox through WebDriver BiDi.
        channel: 'moz-firefox',
        launchOptions: { executablePath: process.env.FIREFOX ?? '/usr/bin/firefox-esr' },
      },
    },
    // It starts its own browser: see lib/webkit.ts.
    { name: 'webkitgtk', testMatch: 'webkit.spec.ts' },
  ],
});
