// The two ways to open the emoji picker, which is loaded on first use.
import * as Popover from '@radix-ui/react-popover';
import { Smile } from 'lucide-react';
import { useEffect, useState } from 'react';
import { t } from '../i18n';
import { IconButton, Spinner } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { focusComposer } from './actions';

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
