// Parses the text of a message into links, mentions and formatting. The text is untrusted.
import { find } from 'linkifyjs';
import type { Id, Message } from '../engine/api';

export const MENTION = /@([0-9a-f]{16})/g;
const MENTIONS_MAX = 64;

const CODE = /```\n?([^`]+?)\n?```|`([^`\n]+)`/g;
// A span cannot contain its own marker, which bounds both backtracking and nesting.
const EMPHASIS =
  /(?<![\p{sc=Latin}\p{N}])([*_~])(?=\S)((?:(?!\1).)+)(?<=\S)\1(?![\p{sc=Latin}\p{N}])/gu;
const TAGS = { '*': 'strong', _: 'em', '~': 's' } as const;
const PROTOCOLS = ['http:', 'https:', 'mailto:'];

// The two properties overlap. As alternatives, they would make backtracking exponential.
const PICTOGRAPH =
  '[\\p{Emoji_Presentation}\\p{Extended_Pictographic}]\\ufe0f?\\p{Emoji_Modifier}?';
const EMOJI =
  `(?:\\p{RI}{2}|[#*0-9]\\ufe0f\\u20e3|` +
  `${PICTOGRAPH}(?:\\u200d${PICTOGRAPH})*[\\u{e0020}-\\u{e007f}]*)`;
const FEW_EMOJI = new RegExp(`^(?:${EMOJI} ?){1,3}$`, 'u');

export type Span =
  | string
  | { tag: 'strong' | 'em' | 's' | 'code'; children: Span[] }
  | { href: string; text: string }
  | { mention: Id };

/** A part of the text in which formatting markers have no meaning. */
interface Atom {
  start: number;
  end: number;
  span: Span;
}

/** Returns the accounts named in a text that has lost its list of mentions. */
export const findMentions = (text: string): Id[] =>
  [...text.matchAll(MENTION)].slice(0, MENTIONS_MAX).map((match) => match[1]);

/** The sender can list any number. 0 is not an ID, and the highest bit marks a group. */
export const mentionsOf = ({ forwarded, text, mentions }: Message) =>
  (forwarded ? findMentions(text) : mentions).filter((id) => /^(?!0+$)[0-7]/.test(id));

export const isFewEmoji = (text: string) => text.length <= 48 && FEW_EMOJI.test(text);

export const withoutFormatting = (text: string) =>
  text.replace(CODE, '$1$2').replace(EMPHASIS, '$2');

/** Returns the start of `text`, with at most the given numbers of code units and lines. */
export function clip(text: string, chars: number, lines: number): string {
  const start = text.slice(0, chars).split('\n', lines).join('\n');
  return start.length < text.length ? start.replace(/[\ud800-\udbff]$/, '') : text;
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

function findAtoms(text: string, mentions: Id[], clipped: boolean): Atom[] {
  const atoms: Atom[] = [];
  const add = ({ index, 0: token }: RegExpExecArray, span: Span) =>
    atoms.push({ start: index, end: index + token.length, span });
  for (const m of text.matchAll(CODE)) add(m, { tag: 'code', children: [m[1] ?? m[2]] });
  for (const m of text.matchAll(MENTION)) if (mentions.includes(m[1])) add(m, { mention: m[1] });
  for (const { start, end, href, value } of find(text, { defaultProtocol: 'https' })) {
    const safe = safeHref(href);
    // A part of an address would lead somewhere else.
    const partial = text.endsWith('://', start) || (clipped && !/\s/.test(text.slice(end)));
    if (safe && !partial) atoms.push({ start, end, span: { href: safe, text: value } });
  }
  let end = 0;
  return atoms
    .sort((a, b) => a.start - b.start)
    .filter((atom) => atom.start >= end && (end = atom.end));
}

/** `clipped` states that `text` is only the start of the message. */
export function parse(text: string, mentions: Id[], clipped: boolean): Span[] {
  const atoms = findAtoms(text, mentions, clipped);
  let masked = '';
  for (const { start, end } of atoms)
    masked += text.slice(masked.length, start) + '\ufffc'.repeat(end - start);
  masked += text.slice(masked.length);

  // Ranges are visited from left to right, so that each atom is taken once.
  let next = 0;
  function addPlain(spans: Span[], from: number, to: number) {
    for (; next < atoms.length && atoms[next].start < to; from = atoms[next++].end)
      spans.push(text.slice(from, atoms[next].start), atoms[next].span);
    spans.push(text.slice(from, to));
  }
  function parseRange(from: number, to: number): Span[] {
    const spans: Span[] = [];
    let done = from;
    for (const match of masked.slice(from, to).matchAll(EMPHASIS)) {
      const start = from + match.index;
      addPlain(spans, done, start);
      done = start + match[0].length;
      const tag = TAGS[match[1] as keyof typeof TAGS];
      spans.push({ tag, children: parseRange(start + 1, done - 1) });
    }
    addPlain(spans, done, to);
    return spans;
  }
  return parseRange(0, text.length);
}
