// The keyboard shortcuts that work everywhere, and the dialog that lists them.
import { flushSync } from 'react-dom';
import { t } from '../i18n';
import { allConversations } from '../state/conversations';
import { closePage, navigate, openConversation, useView } from '../state/navigation';
import { Dialog, showDialog } from '../ui/dialog';
import { folderOf, sortChats } from './model';

const APPLE = /Mac|iPhone|iPad/.test(navigator.userAgent);
const KEY_LABELS: Record<string, string> = {
  Mod: APPLE ? '⌘' : 'Ctrl',
  Alt: APPLE ? '⌥' : 'Alt',
  ArrowUp: '↑',
  ArrowDown: '↓',
  Escape: 'Esc',
};

function focusSearch() {
  const covered = !document.querySelector('.pane-sidebar')?.clientWidth;
  flushSync(() => navigate({ sidebar: 'chats', ...(covered && { conversation: null }) }));
  const field = document.querySelector<HTMLInputElement>('#chats-search');
  field?.focus();
  field?.select();
}

function openAdjacent(step: number) {
  const { sidebar, conversation } = useView.getState();
  const folder = sidebar === 'archive' || sidebar === 'requests' ? sidebar : 'chats';
  const chats = sortChats(allConversations()).filter((c) => folderOf(c) === folder);
  const at = chats.findIndex((c) => c.id === conversation);
  const next = at < 0 ? chats[0] : chats[at + step];
  if (!next) return;
  // The composer does not take the focus from another text field.
  (document.activeElement as HTMLElement | null)?.blur();
  openConversation(next.id);
}

function openDetails(page: string) {
  if (useView.getState().conversation) navigate({ details: page });
}

/** Closes the sidebar's page if it has the focus, and otherwise the last open pane. */
function goBack() {
  const { sidebar, conversation, details } = useView.getState();
  if (sidebar !== 'chats' && (!conversation || document.activeElement?.closest('.pane-sidebar')))
    closePage('sidebar');
  else closePage(details ? 'details' : 'conversation');
}

/** Entries without `run` are handled by the component that has the focus. */
const SHORTCUTS: { name: string; keys: string; run?: () => void }[] = [
  { name: 'search', keys: 'Mod+K', run: focusSearch },
  { name: 'newChat', keys: 'Mod+Alt+N', run: () => navigate({ sidebar: 'new-chat' }) },
  { name: 'next', keys: 'Alt+ArrowDown', run: () => openAdjacent(1) },
  { name: 'previous', keys: 'Alt+ArrowUp', run: () => openAdjacent(-1) },
  { name: 'searchChat', keys: 'Mod+Shift+F', run: () => openDetails('search') },
  { name: 'info', keys: 'Mod+I', run: () => openDetails('info') },
  { name: 'options', keys: 'Shift+F10' },
  { name: 'newLine', keys: 'Shift+Enter' },
  { name: 'back', keys: 'Escape', run: goBack },
  { name: 'title', keys: 'Mod+/', run: showShortcuts },
];

function keysOf(e: KeyboardEvent): string {
  // With a layout that has no Latin letters, the position of the key identifies it.
  const latin = /^[ -~]$/.test(e.key);
  const key = latin ? e.key.toUpperCase() : e.code.replace(/^Key/, '').replace('Slash', '/');
  // Some layouts need Shift to type a slash.
  const shift = e.shiftKey && key !== '/';
  return [(APPLE ? e.metaKey : e.ctrlKey) && 'Mod', e.altKey && 'Alt', shift && 'Shift', key]
    .filter(Boolean)
    .join('+');
}

export function handleShortcut(e: KeyboardEvent): void {
  // Autofill dispatches "keydown" events that have no key.
  if (!e.key || e.defaultPrevented || e.isComposing || e.getModifierState('AltGraph')) return;
  const keys = e.key === 'Escape' ? e.key : keysOf(e);
  const run = SHORTCUTS.find((shortcut) => shortcut.keys === keys)?.run;
  if (!run || document.querySelector(':modal')) return;
  e.preventDefault();
  run();
}

export function showShortcuts(): void {
  void showDialog((close) => (
    <Dialog title={t('chats.keys.title')} onClose={() => close()}>
      <dl className="chats-keys">
        {SHORTCUTS.map(({ name, keys }) => (
          <div key={name}>
            <dt>{t(`chats.keys.${name}`)}</dt>
            <dd dir="ltr">
              {keys.split('+').map((key) => (
                <kbd key={key}>{KEY_LABELS[key] ?? key}</kbd>
              ))}
            </dd>
          </div>
        ))}
      </dl>
    </Dialog>
  ));
}
