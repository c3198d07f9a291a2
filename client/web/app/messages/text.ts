// Prepares the text of a message for display, with links, mentions and formatting. The text is
// untrusted, but the engine has validated its ranges.
import { find } from 'linkifyjs';
import type { Id, Message, Style, TextRange } from '../engine/api';
import { withoutBidiControls, withoutMarkFloods } from '../ui/text';

const PROTOCOLS = ['http:', 'https:', 'mailto:'];

// The two properties overlap. As alternatives, they would make backtracking exponential.
const PICTOGRAPH =
  '[\\p{Emoji_Presentation}\\p{Extended_Pictographic}]\\ufe0f?\\p{Emoji_Modifier}?';
const EMOJI =
  `(?:\\p{RI}{2}|[#*0-9]\\ufe0f\\u20e3|` +
  `${PICTOGRAPH}(?:\\u200d${PICTOGRAPH})*[\\u{e0020}-\\u{e007f}]*)`;
const FEW_EMOJI = new RegExp(`^(?:${EMOJI} ?){1,3}$`, 'u');

/** Code units that can hold the longest run of marks that withoutMarkFloods() permits. */
const MARKS_CONTEXT = 16;

export interface RichText {
  text: string;
  ranges: TextRange[];
}

/** A part of a text that looks the same throughout. */
export interface Span {
  text: string;
  styles: Style[];
  account?: Id;
  href?: string;
}

interface Extent {
  start: number;
  length: number;
}
const endOf = ({ start, length }: Extent) => start + length;

/** Returns the start of the message that a reply or a reaction refers to. */
export const excerptOf = ({ target }: Message): RichText => ({
  text: target!.excerpt,
  ranges: target!.ranges,
});

export const mentionsOf = ({ ranges }: RichText): Id[] => ranges.flatMap((r) => r.account ?? []);

/** Returns the text without formatting, and with names for its mentions. */
export function plainText({ text, ranges }: RichText, nameOf: (account: Id) => string): string {
  for (const range of ranges.toReversed())
    if (range.account)
      text = `${text.slice(0, range.start)}@${nameOf(range.account)}${text.slice(endOf(range))}`;
  return text;
}

export const isFewEmoji = (text: string) => text.length <= 48 && FEW_EMOJI.test(text);

/** Returns the start of a text, with at most the given numbers of code units and lines. */
export function clip({ text, ranges }: RichText, chars: number, lines?: number): RichText {
  let end = text.slice(0, chars).split('\n', lines).join('\n').length;
  if (end === text.length) return { text, ranges };
  if (/[\ud800-\udbff]/.test(text[end - 1])) end--;
  end = ranges.find((r) => r.account && r.start < end && end < endOf(r))?.start ?? end;
  return {
    text: text.slice(0, end),
    ranges: ranges
      .filter((r) => r.start < end)
      .map((r) => ({ ...r, length: Math.min(r.length, end - r.start) })),
  };
}

/** Returns null for other protocols, and for addresses such as "https://bank.com@evil.com". */
function safeHref(href: string): string | null {
  try {
    const url = new URL(href);
    return PROTOCOLS.includes(url.protocol) && !url.username && !url.password ? url.href : null;
  } catch {
    return null;
  }
}

/** Returns the offsets at which any of the extents starts or ends, and those of the text itself. */
const edgesOf = (text: string, extents: Extent[]) =>
  [...new Set([0, text.length, ...extents.flatMap((e) => [e.start, endOf(e)])])].sort(
    (a, b) => a - b,
  );

/** Removes bidirectional overrides and floods of marks, also those that span several ranges. */
function sanitize({ text, ranges }: RichText): RichText {
  const moved = new Map<number, number>();
  let [safe, done] = ['', 0];
  for (const edge of edgesOf(text, ranges)) {
    const context = safe.slice(-MARKS_CONTEXT);
    const part = withoutBidiControls(text.slice(done, edge));
    safe += withoutMarkFloods(context + part).slice(context.length);
    moved.set((done = edge), safe.length);
  }
  const move = (r: TextRange) => {
    const start = moved.get(r.start)!;
    return { ...r, start, length: moved.get(endOf(r))! - start };
  };
  return { text: safe, ranges: ranges.map(move) };
}

function findLinks({ text, ranges }: RichText, clipped: boolean) {
  const opaque = ranges.filter((r) => r.account || r.style === 'code');
  return find(text, { defaultProtocol: 'https' }).flatMap(({ start, end, href }) => {
    const safe = safeHref(href);
    // A part of an address would lead somewhere else.
    const partial = text.endsWith('://', start) || (clipped && !/\s/.test(text.slice(end)));
    const hidden = opaque.some((r) => r.start < end && start < endOf(r));
    return safe && !partial && !hidden ? { start, length: end - start, href: safe } : [];
  });
}

/** `clipped` states that `shown` is only the start of the message. */
export function toSpans(shown: RichText, clipped: boolean): Span[] {
  const { text, ranges } = sanitize(shown);
  const links = findLinks({ text, ranges }, clipped);
  const edges = edgesOf(text, [...ranges, ...links]);
  return edges.slice(0, -1).map((start, i) => {
    const covers = (extent: Extent) => extent.start <= start && start < endOf(extent);
    const active = ranges.filter(covers);
    return {
      text: text.slice(start, edges[i + 1]),
      styles: active.map((r) => r.style),
      account: active.find((r) => r.account)?.account ?? undefined,
      href: links.find(covers)?.href,
    };
  });
}
