// Checks the translation catalogues against each other and against the source. Needs no browser.
import { expect, test } from '@playwright/test';
import { readdirSync, readFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { fileURLToPath } from 'node:url';
import { LANGUAGES } from '../../client/web/app/i18n/languages';

const APP = fileURLToPath(new URL('../../client/web/app', import.meta.url));
const PLURAL = /_(zero|one|two|few|many|other)$/;

function filesIn(directory: string): string[] {
  return readdirSync(directory, { withFileTypes: true }).flatMap((entry) =>
    entry.isDirectory() ? filesIn(join(directory, entry.name)) : join(directory, entry.name),
  );
}

function flatten(prefix: string, value: object | string): [string, string][] {
  if (typeof value === 'string') return [[prefix, value]];
  return Object.entries(value).flatMap(([key, child]) => flatten(`${prefix}.${key}`, child));
}

/** Maps each key to its texts by plural form. A text without plural forms has the form "". */
function readCatalogue(language: string) {
  const catalogue = new Map<string, Record<string, string>>();
  for (const path of filesIn(join(APP, 'locales', language))) {
    const entries = flatten(basename(path, '.json'), JSON.parse(readFileSync(path, 'utf8')));
    for (const [name, text] of entries) {
      const key = name.replace(PLURAL, '');
      catalogue.set(key, { ...catalogue.get(key), [name.slice(key.length + 1)]: text });
    }
  }
  return catalogue;
}

/** Returns the {{values}} and <tags> of a text. A plural form may spell out its number. */
function placeholders(text: string, form: string): string {
  const names = [...text.matchAll(/{{\s*(\w+)|<\/?\w+/g)].map((match) => match[1] ?? match[0]);
  const required = form && form !== 'other' ? names.filter((name) => name !== 'count') : names;
  return [...new Set(required)].sort().join();
}

const english = readCatalogue('en');
const keys = [...english.keys()].sort();

for (const language of readdirSync(join(APP, 'locales'))) {
  test(`the ${language} catalogue has every key, placeholder and plural form`, () => {
    const catalogue = readCatalogue(language);
    const categories = new Intl.PluralRules(language).resolvedOptions().pluralCategories;
    const problems: string[] = [];
    expect([...catalogue.keys()].sort()).toEqual(keys);
    for (const [key, forms] of catalogue) {
      const original = english.get(key)!;
      for (const form of '' in original ? [''] : categories) {
        if (!forms[form]?.trim()) problems.push(`${key}: the form "${form}" is missing`);
        else if (
          placeholders(forms[form], form) !== placeholders(original[form ? 'other' : ''], form)
        )
          problems.push(`${key}: the form "${form}" has different placeholders`);
      }
    }
    expect(problems).toEqual([]);
  });
}

test('the app offers exactly the languages that have a catalogue', () => {
  expect(Object.keys(LANGUAGES).sort()).toEqual(readdirSync(join(APP, 'locales')).sort());
});

test('the source uses exactly the keys of the catalogues', () => {
  const source = filesIn(APP)
    .filter((path) => /\.tsx?$/.test(path))
    .map((path) => readFileSync(path, 'utf8').replace(/^\s*(\/\/|\/?\*).*/gm, ''))
    .join('\n');
  const files = [...new Set(keys.map((key) => key.split('.')[0]))].join('|');
  const find = (pattern: string) => [...source.matchAll(new RegExp(pattern, 'g'))].map((m) => m[1]);
  const literals = new Set(find(`['"]((?:${files})\\.[\\w.-]+)['"]`));
  // A template such as `chats.filter.${name}` uses every key that it can produce.
  const templates = find(`\`((?:${files})\\.[^\`]*)\``).map(
    (text) => new RegExp(`^${text.replace(/\${.*?}/g, '[\\w-]+').replaceAll('.', '\\.')}$`),
  );
  const isUsed = (key: string) => literals.has(key) || templates.some((t) => t.test(key));
  expect({
    missing: [...literals].filter((key) => !english.has(key)),
    unmatched: templates.filter((t) => !keys.some((key) => t.test(key))),
    unused: keys.filter((key) => !isUsed(key)),
  }).toEqual({ missing: [], unmatched: [], unused: [] });
});

test('every error code and every problem that the library explains is translated', () => {
  const enums = readFileSync(join(APP, '../../api/json_enums.tbl'), 'utf8');
  const codes = enums.match(/(?<=QUIPU_ERR_\w+, ")\w+/g)!;
  const table = readFileSync(join(APP, '../../runtime/problem.tbl'), 'utf8');
  const wanted = [
    ...codes.map((code) => `errors.code.${code}`),
    ...[...table.matchAll(/^X\("([\w-]+)"/gm)].map((match) => `errors.name.${match[1]}`),
  ];
  expect(wanted.filter((key) => !english.has(key))).toEqual([]);
});
