// Accessibility checks and screenshots.
import { expect, type Page } from '@playwright/test';
import axe from 'axe-core';
import fs from 'node:fs';
import path from 'node:path';
import { ROOT } from './server';

export const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 390, height: 844 };

const { QUIPU_SCREENSHOTS, QUIPU_SCREENSHOT_LANGUAGE, QUIPU_SCREENSHOT_ONLY } = process.env;

/** Waits for layout and finite animations, during which axe would measure a wrong contrast. */
function settle(page: Page): Promise<void> {
  return page.evaluate(async () => {
    await new Promise((done) => requestAnimationFrame(() => requestAnimationFrame(done)));
    for (const animation of document.getAnimations()) {
      if (Number.isFinite(animation.effect?.getComputedTiming().endTime)) animation.finish();
    }
    await document.fonts.ready;
  });
}

async function checkAccessibility(page: Page, name: string): Promise<void> {
  await settle(page);
  if (!(await page.evaluate('"axe" in window'))) await page.evaluate(axe.source + ';0');
  const violations = await page.evaluate(async () => {
    const results = await ((window as any).axe as typeof axe).run(document, {
      resultTypes: ['violations'],
      preload: false,
    });
    return results.violations
      .filter(({ impact }) => impact === 'serious' || impact === 'critical')
      .flatMap(({ id, nodes }) => nodes.map((n) => `${id}: ${n.target}: ${n.failureSummary}`));
  });
  expect.soft(violations, `accessibility of ${name}`).toEqual([]);
}

function readCatalogue(language: string): Map<string, string> {
  const dir = path.join(ROOT, 'client/web/app/locales', language);
  const flatten = (key: string, value: string | object): [string, string][] =>
    typeof value === 'string'
      ? [[key, value]]
      : Object.entries(value).flatMap(([name, child]) => flatten(`${key}.${name}`, child));
  const read = (file: string) => JSON.parse(fs.readFileSync(path.join(dir, file), 'utf8'));
  return new Map(fs.readdirSync(dir).flatMap((file) => flatten(file, read(file))));
}

/**
 * Replaces the English text of the page with its translation, and returns a function that restores
 * it. Changing the app's language would remount the panes and lose the state that the test needs.
 */
async function translate(page: Page, language: string): Promise<() => Promise<void>> {
  const target = readCatalogue(language);
  const fixedLength = (text: string) => text.replace(/{{.*?}}/g, '').length;
  const pairs = [...readCatalogue('en')]
    .filter(([, text]) => fixedLength(text) > 1)
    .sort((a, b) => fixedLength(b[1]) - fixedLength(a[1]))
    .map(([key, text]) => [text, target.get(key) ?? text]);
  const undo = await page.evaluateHandle(
    ({ pairs, language }) => {
      const rules = pairs.map(([english, translation]) => {
        const escaped = english.replace(/[.*+?^$()|[\]\\]/g, '\\$&');
        const source = escaped.replace(/{{(\w+).*?}}/g, (_, name, at) =>
          escaped.indexOf(`{{${name}`) === at ? `(?<${name}>.+)` : '.+',
        );
        return [new RegExp(`^${source}$`), translation.replace(/{{(\w+).*?}}/g, '$<$1>')] as const;
      });
      const steps: (() => void)[] = [];
      const set = (object: any, key: string, value: string) => {
        const before = object[key];
        object[key] = value;
        steps.push(() => object[key] === value && (object[key] = before));
      };
      const replace = (object: any, key: string) => {
        const rule = rules.find(([pattern]) => pattern.test(object[key]));
        if (rule) set(object, key, object[key].replace(...rule));
      };
      const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
      while (texts.nextNode()) replace(texts.currentNode, 'data');
      document.querySelectorAll('[placeholder]').forEach((e) => replace(e, 'placeholder'));
      set(document.documentElement, 'lang', language);
      set(document.documentElement, 'dir', language === 'ar' ? 'rtl' : 'ltr');
      return steps;
    },
    { pairs, language },
  );
  return () => undo.evaluate((steps) => steps.forEach((step) => step()));
}

/** Checks the current screen with axe. README.md describes the screenshots that it can save. */
export async function checkScreen(page: Page, name: string): Promise<void> {
  if (!QUIPU_SCREENSHOTS || !name.match(QUIPU_SCREENSHOT_ONLY ?? '')) {
    return checkAccessibility(page, name);
  }
  const save = (variant: string) =>
    page.screenshot({ path: path.resolve(ROOT, QUIPU_SCREENSHOTS, `${name}-${variant}.png`) });
  const viewport = page.viewportSize()!;
  for (const [layout, size] of Object.entries({ desktop: DESKTOP, phone: PHONE })) {
    await page.setViewportSize(size);
    for (const colorScheme of ['dark', 'light'] as const) {
      await page.emulateMedia({ colorScheme });
      await checkAccessibility(page, `${name}-${layout}-${colorScheme}`);
      await save(`${layout}-${colorScheme}`);
    }
    if (QUIPU_SCREENSHOT_LANGUAGE) {
      const restore = await translate(page, QUIPU_SCREENSHOT_LANGUAGE);
      await settle(page);
      await save(`${layout}-${QUIPU_SCREENSHOT_LANGUAGE}`);
      await restore();
    }
  }
  await page.setViewportSize(viewport);
  await settle(page);
}
