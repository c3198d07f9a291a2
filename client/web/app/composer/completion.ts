// Completion of mentions and emoji in a text field: the composer, or a caption.
import { useState, type RefObject, type SyntheticEvent } from 'react';
import type { Id } from '../engine/api';
import { t } from '../i18n';
import { splice, spliceMention, withText, type ComposerState } from '../state/drafts';
import { usePeer } from '../state/peers';
import { useEmojiCompletion } from './emoji';
import { useMentions } from './mentions';
import { useSuggestions } from './suggestions';

type FieldEvent = SyntheticEvent<HTMLTextAreaElement>;

/** `input` shows `text`. `update` applies a change to the draft that the text belongs to. */
export function useCompletion(
  conversation: Id,
  input: RefObject<HTMLTextAreaElement | null>,
  text: string,
  update: (change: (draft: ComposerState) => ComposerState) => void,
) {
  const [caret, setCaret] = useState(0);
  const before = text.slice(0, caret);

  /** Replaces the selection, and the `length` code units before it. */
  function insert(added: string, length = 0, mark = (draft: ComposerState, _at: number) => draft) {
    const field = input.current!;
    const [from, to] = [field.selectionStart - length, field.selectionEnd];
    field.setRangeText(added, from, to, 'end');
    update((draft) => mark(splice(draft, from, to, added), from));
    setCaret(field.selectionEnd);
  }
  const insertMention = (account: Id, name: string, length: number) =>
    insert(`@${name} `, length, (draft, at) =>
      spliceMention(draft, at, at + name.length + 1, account, name),
    );
  function onChange({ currentTarget }: FieldEvent) {
    update((draft) => withText(draft, currentTarget));
    setCaret(currentTarget.selectionEnd);
  }
  const onSelect = (event: FieldEvent) => setCaret(event.currentTarget.selectionEnd);

  const group = usePeer(conversation)?.isGroup ? conversation : null;
  const mentions = useMentions(group, before, insertMention);
  const emoji = useEmojiCompletion(before, insert);
  const label = t(emoji.length ? 'composer.emoji.title' : 'composer.mentions');
  return { ...useSuggestions(before, label, [...emoji, ...mentions]), insert, onChange, onSelect };
}
