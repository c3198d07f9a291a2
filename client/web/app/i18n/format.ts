// Dates, numbers and lists in the user's locale.
import { create } from 'zustand';
import { EngineError, type Problem } from '../engine/api';
import { hasTranslation, locale, t } from '.';

const DAY_MS = 86_400_000;

// Constructing a formatter takes far longer than using one.
const dateFormats = new Map<string, Intl.DateTimeFormat>();
function formatDate(ms: number, options: Intl.DateTimeFormatOptions): string {
  const key = locale + JSON.stringify(options);
  if (!dateFormats.has(key)) dateFormats.set(key, new Intl.DateTimeFormat(locale, options));
  return Number.isNaN(new Date(ms).getTime()) ? '' : dateFormats.get(key)!.format(ms);
}

const readTimeZone = () => new Intl.DateTimeFormat().resolvedOptions().timeZone;
/** The zone in which times are formatted. It changes only in checkTimeZone(). */
export const useTimeZone = create<string>(readTimeZone);

/** A formatter keeps the zone in which it was constructed, and no event reports a new one. */
export function checkTimeZone(): void {
  const zone = readTimeZone();
  if (zone === useTimeZone.getState()) return;
  dateFormats.clear();
  useTimeZone.setState(zone, true);
}

export const startOfDay = (ms: number): number => new Date(ms).setHours(0, 0, 0, 0);
const daysAgo = (ms: number) => Math.round((startOfDay(Date.now()) - startOfDay(ms)) / DAY_MS);

export const formatTime = (ms: number) => formatDate(ms, { timeStyle: 'short' });
export const formatFullDate = (ms: number) => formatDate(ms, { dateStyle: 'medium' });
export const formatDateTime = (ms: number) =>
  formatDate(ms, { dateStyle: 'medium', timeStyle: 'short' });

export const formatMonth = (ms: number) => formatDate(ms, { month: 'long', year: 'numeric' });

/** Returns "Today", "Yesterday", a weekday or a date. */
export function formatDay(ms: number, dateStyle: 'long' | 'short' = 'long'): string {
  const days = daysAgo(ms);
  if (days === 0) return t('common.today');
  if (days === 1) return t('common.yesterday');
  return formatDate(ms, days > 1 && days < 7 ? { weekday: 'long' } : { dateStyle });
}

/** Returns the time if it is today, and otherwise the day. */
export const formatRecent = (ms: number) => (daysAgo(ms) ? formatDay(ms, 'short') : formatTime(ms));

const numberFormats: Record<string, Intl.NumberFormat> = {};
export const formatNumber = (n: number) =>
  (numberFormats[locale] ??= new Intl.NumberFormat(locale)).format(n);
export const formatList = (items: string[]) => new Intl.ListFormat(locale).format(items);

/** Returns a length of time as on a stopwatch, such as "1:05". */
export function formatClock(ms: number): string {
  const s = Math.floor(ms / 1000);
  const parts = [Math.floor(s / 3600), Math.floor(s / 60) % 60, s % 60].slice(s < 3600 ? 1 : 0);
  return parts
    .map((n, i) => n.toLocaleString(locale, { minimumIntegerDigits: i ? 2 : 1 }))
    .join(':');
}

/** Returns a period in the largest unit that divides it, such as "8 hours". */
export function formatPeriod(seconds: number): string {
  const units = Object.entries({ week: 604800, day: 86400, hour: 3600, minute: 60 });
  const [unit, size] = units.find(([, n]) => seconds % n === 0) ?? ['second', 1];
  return (seconds / size).toLocaleString(locale, { style: 'unit', unit, unitDisplay: 'long' });
}

export function formatSize(bytes: number): string {
  const power = Math.min(3, Math.floor(Math.log10(Math.max(bytes, 1)) / 3));
  return (bytes / 1000 ** power).toLocaleString(locale, {
    style: 'unit',
    unit: ['byte', 'kilobyte', 'megabyte', 'gigabyte'][power],
    unitDisplay: power ? 'short' : 'long',
    maximumFractionDigits: 1,
  });
}

/** Translates a problem by its name, or else by its code. */
export function describeProblem(problem: Problem): string {
  const key = `errors.name.${problem.name}`;
  return t(hasTranslation(key) ? key : `errors.code.${problem.code}`, { detail: problem.message });
}

export function describeError(error: unknown): string {
  if (error instanceof EngineError) return describeProblem(error.problem);
  return error instanceof Error ? error.message : String(error);
}
