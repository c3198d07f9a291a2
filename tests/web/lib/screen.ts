// Accessibility checks and screenshots.
import { expect, type Page } from '@playwright/test';
import axe from 'axe-core';
import fs from 'node:fs';
import path from 'node:path';
import { ROOT } from './server';

export const DESKTOP = { width: 1280, height: 800 };
export const PHONE = { width: 390, height: 844 };

const { QUIPU_SCREENSHOTS, QUIPU_SCREENSHOT_LANGUAGE, QUIPU_SCREENSHOT_ONLY } = process.env;

const PSEUDO_LOCALE = 'en-XA';
/** Elements that end with an ellipsis by design, because they mostly hold what users have written. */
const SHORTENED = '.truncate';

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

/** Runs in the page. Describes the text nodes that stick out of a button or a box that hides them. */
function findClipped(nodes: Node[], shortened: string): string[] {
  return nodes.flatMap((node) => {
    const parent = node.parentElement;
    if (!parent?.checkVisibility({ visibilityProperty: true }) || parent.closest(shortened))
      return [];
    const range = new Range();
    range.selectNode(node);
    const text = range.getBoundingClientRect();
    let scrolls = false;
    for (let e: HTMLElement | null = parent; e && text.width; e = e.parentElement) {
      const { overflowX, overflowY, position, display } = getComputedStyle(e);
      const box = e.getBoundingClientRect();
      if (display === 'contents') continue;
      // It is only for screen readers, or is meant to scroll sideways.
      if (box.width <= 1 || (overflowX === 'auto' && overflowY === 'hidden')) break;
      scrolls ||= /auto|scroll/.test(overflowY);
      const wide = text.left < box.left - 1 || text.right > box.right + 1;
      const tall = !scrolls && (text.top < box.top - 5 || text.bottom > box.bottom + 5);
      if ((overflowX !== 'visible' || e.matches('button, body')) && (wide || tall))
        return `${node.textContent} in ${e.localName}.${e.className}`;
      if (position === 'fixed') break;
    }
    return [];
  });
}

/** Lengthens a text as a translation does: short ones by 70 percent, and long ones by 30. */
function pseudoTranslate(text: string): string {
  const growth = text.length <= 10 ? 0.7 : text.length <= 30 ? 0.5 : 0.3;
  return text.replace(/{{.*?}}|<.*?>|\w+/g, (word) =>
    /^\w/.test(word) ? word + 'éñç'.repeat(9).slice(0, Math.round(word.length * growth)) : word,
  );
}

/**
 * Replaces the English text of the page with its translation. Returns the texts that are then cut
 * off, and a function that restores the page. Changing the app's language would remount the panes
 * and lose the state that the test needs.
 */
async function translate(page: Page, language: string) {
  const target = language === PSEUDO_LOCALE ? undefined : readCatalogue(language);
  const fixedLength = (text: string) => text.replace(/{{.*?}}/g, '').length;
  const pairs = [...readCatalogue('en')]
    .filter(([, text]) => fixedLength(text) > 1)
    .sort((a, b) => fixedLength(b[1]) - fixedLength(a[1]))
    .map(([key, text]) => [text, target ? (target.get(key) ?? text) : pseudoTranslate(text)]);
  const result = await page.evaluateHandle(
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
        return rule;
      };
      const translated: Node[] = [];
      const texts = document.createTreeWalker(document.body, NodeFilter.SHOW_TEXT);
      while (texts.nextNode())
        if (replace(texts.currentNode, 'data')) translated.push(texts.currentNode);
      document.querySelectorAll('[placeholder]').forEach((e) => replace(e, 'placeholder'));
      set(document.documentElement, 'lang', language);
      set(document.documentElement, 'dir', ['ar', 'ur'].includes(language) ? 'rtl' : 'ltr');
      return { steps, translated };
    },
    { pairs, language },
  );
  await settle(page);
  return {
    clipped: await (await result.getProperty('translated')).evaluate(findClipped, SHORTENED),
    restore: () => result.evaluate(({ steps }) => steps.forEach((step) => step())),
  };
}

/** Describes the English texts of the page that a longer translation would cut off. */
export async function clippedInPseudoLocale(page: Page): Promise<string[]> {
  if ((await page.evaluate('document.documentElement.lang')) !== 'en') return [];
  const { clipped, restore } = await translate(page, PSEUDO_LOCALE);
  await restore();
  await settle(page);
  return clipped;
}

async function checkPseudoLocale(page: Page, name: string): Promise<void> {
  expect.soft(await clippedInPseudoLocale(page), `longer texts on ${name}`).toEqual([]);
}

/** Checks the current screen with axe and for clipped text. README.md describes its screenshots. */
export async function checkScreen(page: Page, name: string): Promise<void> {
  if (!QUIPU_SCREENSHOTS || !name.match(QUIPU_SCREENSHOT_ONLY ?? '')) {
    await checkAccessibility(page, name);
    return checkPseudoLocale(page, name);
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
    await checkPseudoLocale(page, `${name}-${layout}`);
    for (const language of QUIPU_SCREENSHOT_LANGUAGE?.split(',') ?? []) {
      const { clipped, restore } = await translate(page, language);
      await save(`${layout}-${language}`);
      await restore();
      expect.soft(clipped, `texts on ${name}-${layout}-${language}`).toEqual([]);
    }
  }
  await page.setViewportSize(viewport);
  await settle(page);
}
