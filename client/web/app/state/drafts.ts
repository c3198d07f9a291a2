// The unsent text of each conversation. It is kept in the engine's encrypted storage.
import { create } from 'zustand';
import { useShallow } from 'zustand/react/shallow';
import { EngineError, type Draft, type Id, type TextRange } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { onSignIn } from './session';
import { useVoiceNotes } from './voiceNotes';

const PREFIX = 'draft/';

export interface ComposerState {
  /** As the user sees it: a mention is "@" and a name. */
  text: string;
  /** The mentions that were picked. Change the text with splice() or withText(), which move them. */
  ranges?: TextRange[];
  /** Markers have no effect, and `ranges` has the formatting of the message that is edited. */
  verbatim?: boolean;
  replyTo?: number;
  /** Set while a message is edited. `saved` is restored afterwards. */
  edit?: { message: number; disappears: boolean; isCaption: boolean; saved: ComposerState };
}

export const EMPTY_DRAFT: ComposerState = { text: '' };

const useDrafts = create<Record<Id, ComposerState | undefined>>(() => ({}));

export const getDraft = (id: Id) => useDrafts.getState()[id] ?? EMPTY_DRAFT;
export const useDraft = (id: Id) => useDrafts((drafts) => drafts[id] ?? EMPTY_DRAFT);

/** Returns the conversations that have unsent text. */
export const useDraftIds = (): Id[] =>
  useDrafts(useShallow((all) => Object.keys(all).filter((id) => all[id]?.text.trim())));

/** Describes the unsent text or voice note of a conversation, for the chat list. */
export function useDraftText(id: Id): string {
  const text = useDrafts((all) => (all[id]?.edit?.saved ?? all[id])?.text.trim().slice(0, 200));
  const hasNote = useVoiceNotes((notes) => !!notes[id]);
  return hasNote ? t('media.kind.voice') : (text ?? '');
}

const unsaved = new Set<Id>();
/** The conversations whose current draft the engine has not confirmed. */
const unconfirmed = new Set<Id>();
let saving = false;

// A page cannot wait for its worker while it unloads, so every change is written without delay.
// One write runs at a time, which coalesces fast typing.
async function save() {
  if (saving) return;
  saving = true;
  for (const id of unsaved) {
    unsaved.delete(id);
    const draft = getDraft(id);
    const value = draft.text || draft.replyTo || draft.edit ? JSON.stringify(draft) : '';
    // After a failure the draft stays in memory, and the next change writes it again.
    await engine.setValue({ key: PREFIX + id, value }).then(
      () => unsaved.has(id) || unconfirmed.delete(id),
      () => {},
    );
  }
  saving = false;
}

export function setDraft(id: Id, draft: ComposerState): void {
  // A text field has only line feeds, and its offsets must be those of the draft.
  for (const { index } of [...draft.text.matchAll(/\r\n?/g)].reverse())
    draft = splice(draft, index, index + 1, draft.text[index + 1] === '\n' ? '' : '\n');
  useDrafts.setState({ [id]: draft });
  unsaved.add(id);
  unconfirmed.add(id);
  void save();
}

/** Replaces the text from `from` to `to`. A mention whose own text changes becomes plain text. */
export function splice(draft: ComposerState, from: number, to: number, inserted: string) {
  const after = (offset: number) => from + inserted.length + Math.max(0, offset - to);
  const ranges = (draft.ranges ?? []).flatMap((range) => {
    const end = range.start + range.length;
    if (end <= from) return range;
    if (range.account && range.start < to) return [];
    const start = range.start <= from && range.start < to ? range.start : after(range.start);
    const length = (end >= to ? after(end) : from) - start;
    return length > 0 ? { ...range, start, length } : [];
  });
  return { ...draft, text: draft.text.slice(0, from) + inserted + draft.text.slice(to), ranges };
}

/** Replaces the text from `from` to `to` with a mention. */
export function spliceMention(
  draft: ComposerState,
  from: number,
  to: number,
  account: Id,
  name: string,
) {
  const next = splice(draft, from, to, `@${name}`);
  next.ranges.push({ style: 'mention', start: from, length: name.length + 1, account });
  return next;
}

/**
 * Adopts the new value of a field. The caret is at the end of the change, which tells where text
 * was typed or deleted if it resembles its surroundings.
 */
export function withText(draft: ComposerState, field: HTMLTextAreaElement) {
  const [old, now] = [draft.text, field.value];
  const shorter = Math.min(old.length, now.length);
  const suffixMax = Math.min(shorter, now.length - field.selectionEnd);
  let [prefix, suffix] = [0, 0];
  while (suffix < suffixMax && old.at(-1 - suffix) === now.at(-1 - suffix)) suffix++;
  while (prefix < shorter - suffix && old[prefix] === now[prefix]) prefix++;
  // An undo can leave the caret elsewhere.
  while (suffix < shorter - prefix && old.at(-1 - suffix) === now.at(-1 - suffix)) suffix++;
  // Two emoji can have one of their two code units in common.
  if (/[\ud800-\udbff]/.test(now.charAt(prefix - 1))) prefix--;
  if (/[\udc00-\udfff]/.test(now.charAt(now.length - suffix))) suffix--;
  return splice(draft, prefix, old.length - suffix, now.slice(prefix, now.length - suffix));
}

/** Removes surrounding white space, and NUL, which the engine does not accept. */
export function toEngineDraft(draft: ComposerState): Draft {
  draft = splice(draft, draft.text.trimEnd().length, draft.text.length, '');
  draft = splice(draft, 0, draft.text.length - draft.text.trimStart().length, '');
  for (const { index, 0: run } of [...draft.text.matchAll(/\0+/g)].reverse())
    draft = splice(draft, index, index + run.length, '');
  const { text, ranges, replyTo, verbatim } = draft;
  return { text, ranges, replyTo, markup: !verbatim };
}

/** An edit holds a copy of its message, which must not outlive a disappearing one. */
function dropOrphanedEdits() {
  for (const [id, draft] of Object.entries(useDrafts.getState())) {
    if (!draft?.edit?.disappears) continue;
    const { message } = draft.edit;
    engine.getMessage({ message }).catch((error) => {
      const { edit } = getDraft(id);
      const gone = error instanceof EngineError && error.problem.code === 'not_found';
      if (gone && edit?.message === message) setDraft(id, edit.saved);
    });
  }
}

/** Replaces the drafts in memory, because another tab may have changed or sent them. */
async function load() {
  const values = await engine.getValues({ prefix: PREFIX });
  const stored = Object.entries(values).map(([key, value]) => [key.slice(-16), JSON.parse(value)]);
  const kept = [...unconfirmed].map((id) => [id, getDraft(id)]);
  useDrafts.setState(Object.fromEntries([...stored, ...kept]), true);
  dropOrphanedEdits();
}

onEvent('timeline', dropOrphanedEdits);
onSignIn(() => void load().catch(() => {}));
