import { defineConfig } from '@playwright/test';
import tests from '../playwright.config';

export default defineConfig({
  ...tests,
  projects: tests.projects!.filter(({ name }) => name === 'chromium'),
  testMatch: 'targets.ts',
  outputDir: '../../../build/web-tests',
});
