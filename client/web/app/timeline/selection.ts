// The messages that the user has selected in each conversation, in their current form.
import { create } from 'zustand';
import type { Id, Message } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { byOrder } from '../messages/window';
import { showToast } from '../ui/toast';

const SELECTED_MAX = 100;

/** Oldest first. A conversation without a selection has no entry. */
export const useSelection = create<Record<Id, Message[] | undefined>>(() => ({}));

export function setSelection(conversation: Id, messages: Message[]): void {
  useSelection.setState({ [conversation]: messages.length ? messages.sort(byOrder) : undefined });
}

/** Replaces a selected message, or deselects it. */
function replace({ conversation, id }: Message, next: Message | null): boolean {
  const selected = useSelection.getState()[conversation] ?? [];
  const others = selected.filter((message) => message.id !== id);
  if (others.length === selected.length) return false;
  setSelection(conversation, next ? [...others, next] : others);
  return true;
}

export function toggleSelected(message: Message): void {
  if (replace(message, null)) return;
  const selected = useSelection.getState()[message.conversation] ?? [];
  if (selected.length < SELECTED_MAX) setSelection(message.conversation, [...selected, message]);
  else showToast(t('timeline.selection.limit', { number: formatNumber(SELECTED_MAX) }));
}

onEvent('messages', ({ updated }) => updated.forEach((message) => replace(message, message)));
// A message that has disappeared must not be copied.
onEvent('timeline', () => {
  for (const message of Object.values(useSelection.getState()).flatMap((list) => list ?? []))
    engine.getMessage({ message: message.id }).then(
      (current) => replace(message, current),
      () => replace(message, null),
    );
});
