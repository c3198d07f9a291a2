// Translation. The key "common.today" is the entry "today" in locales/LANGUAGE/common.json.
// Plural forms have the suffixes of Intl.PluralRules, such as "_one" and "_other".
import i18next from 'i18next';
import { initReactI18next } from 'react-i18next';
import { usePreferences } from '../preferences';
import { LANGUAGES } from './languages';

const catalogues = import.meta.glob<object>('../locales/*/*.json', { import: 'default' });

async function load(language: string) {
  const paths = Object.keys(catalogues).filter((path) => path.split('/')[2] === language);
  const parts = paths.map(async (path) => [path.split(/[/.]/).at(-2), await catalogues[path]()]);
  i18next.addResourceBundle(language, 'translation', Object.fromEntries(await Promise.all(parts)));
}

/** The BCP 47 tag for Intl: the language of the app, with the browser's region if it has one. */
export let locale = 'en';

/** WebKitGTK passes on the name of the system's locale, such as "C", which Intl rejects. */
export const browserLanguages = () =>
  navigator.languages.filter((tag) => {
    try {
      return new Intl.Locale(tag);
    } catch {
      return false;
    }
  });

/** The user's first choice, even if the app has no catalogue for it. */
export const userLanguage = (): string | undefined => {
  const { language } = usePreferences.getState();
  return Object.hasOwn(LANGUAGES, language) ? language : browserLanguages()[0];
};

/** Applies the most preferred language whose catalogue loads. Offline, not all may be cached. */
async function applyLanguage() {
  const base = (tag: string) => tag.split('-')[0];
  const chosen = usePreferences.getState().language;
  const names = [chosen, ...browserLanguages(), 'en'].map(base);
  for (const language of new Set(names.filter((name) => Object.hasOwn(LANGUAGES, name)))) {
    try {
      await load(language);
    } catch {
      continue;
    }
    // A later choice may have loaded sooner.
    if (chosen !== usePreferences.getState().language) return;
    locale = browserLanguages().find((tag) => base(tag) === language) ?? language;
    document.documentElement.lang = language;
    document.documentElement.dir = i18next.dir(language);
    return void (await i18next.changeLanguage(language));
  }
}

export async function startTranslation(): Promise<void> {
  // React escapes text, and a test checks that every catalogue is complete.
  await i18next.use(initReactI18next).init({
    resources: {},
    fallbackLng: false,
    // i18next would replace a placeholder inside a value, such as the name "{{targets}}".
    interpolation: { escape: (value) => value.replace(/{(?={)/g, '{\u2060') },
  });
  usePreferences.subscribe((now, before) => now.language !== before.language && applyLanguage());
  addEventListener('languagechange', applyLanguage);
  await applyLanguage();
}

/** Components may call this directly, because a change of language remounts the panes. */
export const t = (key: string, values: Record<string, unknown> = {}): string =>
  i18next.t(key, values);
export const hasTranslation = (key: string): boolean => i18next.exists(key);

/** Returns the notice that the current translation needs, if any. */
export const translationNotice = () =>
  LANGUAGES[i18next.language].reviewed ? undefined : t('settings.unreviewed');
