// The unsent text of each conversation. It is kept in the engine's encrypted storage.
import { create } from 'zustand';
import { useShallow } from 'zustand/react/shallow';
import { EngineError, type Draft, type Id } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { onSignIn } from './session';
import { useVoiceNotes } from './voiceNotes';

const PREFIX = 'draft/';

export interface ComposerState {
  /** As the user sees it: a mention is "@" and a label. */
  text: string;
  /** The label of each account that was mentioned. */
  labels?: Record<Id, string>;
  replyTo?: number;
  /** Set while a message is edited. `saved` is restored afterwards. */
  edit?: { message: number; disappears: boolean; saved: ComposerState };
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
  useDrafts.setState({ [id]: draft });
  unsaved.add(id);
  unconfirmed.add(id);
  void save();
}

/** Converts the labels of mentions to the account IDs that the engine expects. */
export function toEngineDraft({ text, labels = {}, replyTo }: ComposerState): Draft {
  const mentions: Id[] = [];
  // Longest first, because one name can be the start of another.
  for (const [id, label] of Object.entries(labels).sort((a, b) => b[1].length - a[1].length)) {
    if (!text.includes(`@${label}`)) continue;
    text = text.replaceAll(`@${label}`, `@${id}`);
    mentions.push(id);
  }
  return { text: text.trim().replace(/\0/g, ''), mentions, replyTo };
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
