// Highlights the search query in names and message excerpts.
import { withoutBidiControls } from '../ui/text';

const CONTEXT_CHARS = 24; // kept before the first match
const EXCERPT_CHARS = 240;

/** Matches any word of the query. The longest is tried first, because it may contain another. */
function patternOf(query: string) {
  const words = query.trim().normalize().split(/\s+/);
  const escaped = words
    .sort((a, b) => b.length - a.length)
    .map((word) => word.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&'));
  return new RegExp(`(${escaped.join('|')})`, 'iu');
}

/** Returns one line of `text` that starts shortly before the first word of `query` in it. */
export function excerptAround(text: string, query: string): string {
  const line = withoutBidiControls(text).normalize().replace(/\s+/g, ' ');
  const at = Math.max(0, line.search(patternOf(query)));
  const before = [...line.slice(0, at)];
  const context = before.slice(-CONTEXT_CHARS).join('');
  const start = before.length > CONTEXT_CHARS ? `…${context.replace(/^\S* /, '')}` : context;
  return start + line.slice(at, at + EXCERPT_CHARS);
}

export function Highlight({ text, query = '' }: { text: string; query?: string }) {
  if (!query.trim()) return text;
  return text
    .split(patternOf(query))
    .map((part, i) => (i % 2 ? <mark key={i}>{part}</mark> : part));
}
