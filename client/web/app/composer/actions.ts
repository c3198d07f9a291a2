// Changes to the draft of a conversation, and sending it.
import type { Id, Message } from '../engine/api';
import { engine } from '../engine/client';
import { canEdit, nameOf } from '../messages/actions';
import { NEWEST } from '../messages/window';
import {
  EMPTY_DRAFT,
  getDraft,
  setDraft,
  splice,
  spliceMention,
  toEngineDraft,
  type ComposerState,
} from '../state/drafts';
import { useJump } from '../state/navigation';
import { showError } from '../ui/toast';
import { sendFiles } from './sendFiles';

export const INPUT_ID = 'composer-input';
export const focusComposer = () => document.getElementById(INPUT_ID)?.focus();

export const showNewest = (conversation: Id) =>
  useJump.setState({ to: { conversation, message: NEWEST } });

/** Returns the draft of a new message, which is set aside during an edit. */
const ordinaryDraft = (id: Id) => getDraft(id).edit?.saved ?? getDraft(id);

export function startReply({ conversation, id }: Message): void {
  setDraft(conversation, { ...ordinaryDraft(conversation), replyTo: id });
  focusComposer();
}

export async function startEdit(message: Message): Promise<void> {
  const { conversation, id } = message;
  const stored = await engine.getEditDraft({ message: id }).catch(showError);
  if (!stored) return;
  let draft: ComposerState = { text: stored.text, ranges: stored.ranges, verbatim: !stored.markup };
  for (const { start, length, account } of stored.ranges.toReversed())
    if (account)
      draft = spliceMention(draft, start, start + length, account, await nameOf(account));
  const edit = {
    message: id,
    disappears: message.timerS > 0 || message.expiresMs > 0,
    isCaption: message.attachments.length > 0,
    saved: ordinaryDraft(conversation),
  };
  setDraft(conversation, { ...draft, edit });
  focusComposer();
}

export async function editLast(conversation: Id): Promise<void> {
  const last = (await engine.getMessages({ conversation })).items.findLast(canEdit);
  if (last && !getDraft(conversation).text) await startEdit(last);
}

/** Leaves an edit, or else a reply. */
export function cancelContext(id: Id): void {
  const draft = getDraft(id);
  setDraft(id, draft.edit?.saved ?? { ...draft, replyTo: undefined });
}

/** Clears the input at once, so that typing can continue, and restores the text on failure. */
export async function submit(conversation: Id): Promise<void> {
  const draft = getDraft(conversation);
  const content = toEngineDraft(draft);
  // The engine runs calls in order, so it stores the message before it deletes the draft.
  const stored = draft.edit
    ? engine.edit({ message: draft.edit.message, ...content })
    : engine.send({ conversation, ...content });
  setDraft(conversation, draft.edit?.saved ?? EMPTY_DRAFT);
  if (!draft.edit) showNewest(conversation);
  try {
    await stored;
  } catch (error) {
    const since = getDraft(conversation);
    const failed = since.text ? `${draft.text}\n` : draft.text;
    const { text, ranges } = splice(since, 0, 0, failed);
    const restored = draft.edit
      ? { ...draft, edit: { ...draft.edit, saved: since } }
      : { ...draft, text, ranges: [...(draft.ranges ?? []), ...ranges] };
    setDraft(conversation, restored);
    showError(error);
  }
}

/** Updates the composer after a message that has used only the draft's reply. */
export function finishReply(conversation: Id): void {
  setDraft(conversation, { ...getDraft(conversation), replyTo: undefined });
  showNewest(conversation);
}

/** Offers the draft as the caption of `files`. */
export async function attachFiles(conversation: Id, files: File[]): Promise<void> {
  if (!files.length) return;
  const draft = getDraft(conversation);
  const caption = draft.edit ? EMPTY_DRAFT : draft;
  const queued = await sendFiles(conversation, files, caption).catch(showError);
  if (!queued) return;
  // The field can report its unchanged text when the dialog takes the focus.
  const now = getDraft(conversation);
  if (!draft.edit && !now.edit && now.text === draft.text)
    setDraft(conversation, queued.viewOnce ? { ...draft, replyTo: undefined } : EMPTY_DRAFT);
  showNewest(conversation);
}
