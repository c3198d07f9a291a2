// Highlights the search query in names and message excerpts.
import { withoutBidiControls } from '../ui/text';
import { fold } from './model';

const CONTEXT_CHARS = 24; // kept before the first match
const EXCERPT_CHARS = 240;

/** Yields the start and the end of each part of `text` that matches a word of the query. */
function* matchesOf(text: string, query: string) {
  // The longest word is tried first, because it may contain another.
  const words = (fold(query).match(/\S+/g) ?? [])
    .sort((a, b) => b.length - a.length)
    .map((word) => word.replace(/[\\^$.*+?()[\]{}|/]/g, '\\$&'));
  if (!words.length) return;
  const known = new Map<string, string>();
  /** For each code unit of `folded`, the character with its marks that it comes from. */
  const sources: RegExpExecArray[] = [];
  let folded = '';
  for (const source of text.matchAll(/.\p{M}*/gsu)) {
    if (!known.has(source[0])) known.set(source[0], fold(source[0]));
    folded += known.get(source[0]);
    while (sources.length < folded.length) sources.push(source);
  }
  for (const { index, 0: word } of folded.matchAll(new RegExp(words.join('|'), 'g'))) {
    const last = sources[index + word.length - 1];
    yield [sources[index].index, last.index + last[0].length];
  }
}

/** Returns one line of `text` that starts shortly before the first word of `query` in it. */
export function excerptAround(text: string, query: string): string {
  const line = withoutBidiControls(text).normalize().replace(/\s+/g, ' ');
  const [[at] = [0]] = matchesOf(line, query);
  const before = [...line.slice(0, at)];
  const context = before.slice(-CONTEXT_CHARS).join('');
  const start = before.length > CONTEXT_CHARS ? `…${context.replace(/^\S* /, '')}` : context;
  return start + line.slice(at, at + EXCERPT_CHARS);
}

export function Highlight({ text, query = '' }: { text: string; query?: string }) {
  const parts = [];
  let done = 0;
  for (const [start, end] of matchesOf(text, query)) {
    if (start < done) continue;
    parts.push(text.slice(done, start), <mark key={start}>{text.slice(start, end)}</mark>);
    done = end;
  }
  return [...parts, text.slice(done)];
}
