// The two ways to open the emoji picker, and the completion of ":name". Each loads it on first use.
import * as Popover from '@radix-ui/react-popover';
import type { EmojiDetails } from 'frimousse';
import { Smile } from 'lucide-react';
import { useEffect, useMemo, useState } from 'react';
import { fold } from '../chats/model';
import { t } from '../i18n';
import { IconButton, Spinner } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { useLayer } from '../ui/layers';
import { focusComposer } from './actions';
import { rememberEmoji } from './recentEmoji';
import type { Suggestion } from './suggestions';

// Neither a time such as 10:30 nor a face such as :D starts a completion.
const QUERY = /(?<!\S):(\p{L}[\p{L}_]{1,30}|\p{sc=Han})$/u;

type OnPick = (emoji: string) => void;

function LazyPicker({ onPick }: { onPick: OnPick }) {
  const [module, setModule] = useState<typeof import('./EmojiPicker') | null>();
  useEffect(() => void import('./EmojiPicker').then(setModule, () => setModule(null)), []);
  const failed = () => setModule(null);
  return (
    <div className="composer-emoji">
      {module ? (
        <module.Picker onPick={onPick} onError={failed} />
      ) : (
        <p className="composer-emoji-state" role="status">
          {module === null ? t('composer.emoji.failed') : <Spinner />}
        </p>
      )}
    </div>
  );
}

export const pickEmoji = () =>
  showDialog<string>((close) => (
    <Dialog
      title={t('timeline.action.react')}
      className="composer-emoji-dialog"
      onClose={() => close()}
    >
      <LazyPicker onPick={close} />
    </Dialog>
  ));

export function EmojiButton({ onPick }: { onPick: OnPick }) {
  const [open, setOpen] = useState(false);
  useLayer(open, () => setOpen(false));
  return (
    <Popover.Root open={open} onOpenChange={setOpen}>
      <Popover.Trigger asChild>
        <IconButton icon={Smile} label={t('composer.emoji.title')} />
      </Popover.Trigger>
      <Popover.Portal>
        <Popover.Content
          className="menu composer-emoji-popover"
          aria-label={t('composer.emoji.title')}
          side="top"
          align="start"
          sideOffset={12}
          collisionPadding={8}
          onCloseAutoFocus={(event) => {
            event.preventDefault();
            focusComposer();
          }}
        >
          <LazyPicker
            onPick={(emoji) => {
              setOpen(false);
              onPick(emoji);
            }}
          />
        </Popover.Content>
      </Popover.Portal>
    </Popover.Root>
  );
}

/** `onPick` receives the emoji, and the length of the end of `before` that it replaces. */
export function useEmojiCompletion(
  before: string,
  onPick: (emoji: string, length: number) => void,
): Suggestion[] {
  const match = QUERY.exec(before.slice(-40));
  const [all, setAll] = useState<EmojiDetails[]>();
  const missing = !!match && !all;
  useEffect(() => {
    if (missing)
      import('./EmojiPicker').then((module) => module.loadEmoji()).then(setAll, () => {});
  }, [missing]);
  // A space precedes each word, so that a query matches only the start of one.
  const index = useMemo(
    () => (all ?? []).map((e) => ({ ...e, words: fold(` ${e.label} ${e.tags.join(' ')}`) })),
    [all],
  );
  if (!match) return [];
  const query = ` ${fold(match[1]).replaceAll('_', ' ')}`;
  return index
    .filter(({ words }) => words.includes(query))
    .sort((a, b) => a.words.indexOf(query) - b.words.indexOf(query))
    .map(({ emoji, label }) => ({
      key: emoji,
      content: (
        <>
          <span className="composer-suggested-emoji">{emoji}</span>
          <bdi className="truncate">{label}</bdi>
        </>
      ),
      pick: () => (rememberEmoji(emoji), onPick(emoji, match[0].length)),
    }));
}
