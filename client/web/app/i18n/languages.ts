// The languages of the app. CONTRIBUTING.md explains how to add or review one.

interface Language {
  /** In the language itself. */
  name: string;
  /** Emojibase has the names of emoji in it. Otherwise they are in English. */
  emoji?: true;
  /** A native speaker has checked the whole catalogue. Otherwise the app shows a notice. */
  reviewed?: true;
}

/** By the name of the directory in locales/, in the order in which the app lists them. */
export const LANGUAGES: Record<string, Language> = {
  id: { name: 'Bahasa Indonesia' },
  de: { name: 'Deutsch', emoji: true },
  en: { name: 'English', emoji: true, reviewed: true },
  es: { name: 'Español', emoji: true },
  fr: { name: 'Français', emoji: true },
  sw: { name: 'Kiswahili' },
  pt: { name: 'Português', emoji: true },
  tr: { name: 'Türkçe' },
  ru: { name: 'Русский', emoji: true },
  ur: { name: 'اردو' },
  ar: { name: 'العربية' },
  hi: { name: 'हिन्दी', emoji: true },
  bn: { name: 'বাংলা', emoji: true },
  ko: { name: '한국어', emoji: true },
  zh: { name: '中文', emoji: true },
  ja: { name: '日本語', emoji: true },
};
