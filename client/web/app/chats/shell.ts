// Behaviour that does not depend on the visible page: the unread total, the focus, shortcuts and
// stray files.
import { useEffect } from 'react';
import { useConversations } from '../state/conversations';
import { useView } from '../state/navigation';
import { watchInviteLinks } from './invite';
import { useClock } from './model';
import { focusList } from './RovingList';
import { handleShortcut } from './shortcuts';
import { countUnread, showTotal } from './tab';

const CONTROLS = 'button:enabled, input, textarea';

const isVisible = (element: Element | null) => !!element?.getClientRects().length;

/** Focuses the main control of a pane. On a touch screen, that would raise the keyboard. */
function focusPane(selector: string): boolean {
  const pane = document.querySelector(selector);
  if (!pane || !isVisible(pane)) return false;
  const field = pane.querySelector<HTMLElement>('[data-initial-focus], textarea');
  if (field && matchMedia('(hover: hover)').matches) field.focus();
  else if (!focusList(pane))
    [...pane.querySelectorAll<HTMLElement>(CONTROLS)].find(isVisible)?.focus();
  return true;
}

/** Keeps the focus in a sensible place when panes open and close. */
function watchFocus(): () => void {
  let detailsOpener: Element | null = null;
  let frame = 0;
  let sidebarChanged = false;
  return useView.subscribe((now, before) => {
    if (now.details && !before.details) detailsOpener = document.activeElement;
    sidebarChanged ||= now.sidebar !== before.sidebar;
    cancelAnimationFrame(frame);
    frame = requestAnimationFrame(() => {
      const inSidebar = sidebarChanged && now.conversation === before.conversation;
      const focused = document.activeElement;
      const lost = focused === document.body || !isVisible(focused);
      sidebarChanged = false;
      if (inSidebar && (lost || document.querySelector('.pane-sidebar [data-initial-focus]')))
        if (focusPane('.pane-sidebar')) return;
      if (!lost) return;
      const closedDetails = before.details && now.conversation === before.conversation;
      if (closedDetails && detailsOpener !== document.body && isVisible(detailsOpener))
        (detailsOpener as HTMLElement).focus();
      else if (!now.conversation) focusPane('.pane-sidebar');
      else if (!focusPane('.pane-details')) focusPane('.pane-main');
    });
  });
}

/** Moves the focus to the composer before the browser inserts a character or pastes. */
function redirectTyping(e: KeyboardEvent) {
  const command = (e.ctrlKey || e.metaKey) && !e.getModifierState('AltGraph');
  // The space bar presses buttons. "Dead" and "Process" begin a composed character.
  const writes = command ? e.code === 'KeyV' : /^(\S|Dead|Process)$/u.test(e.key);
  const keepsKeys = 'input:not([type=range]), textarea, select, [role=menu], [role=dialog], dialog';
  if (!writes || e.defaultPrevented || document.activeElement?.closest(keepsKeys)) return;
  document.querySelector<HTMLElement>('.pane-main textarea')?.focus();
}

/** The browser would replace the app with a file that is dropped outside a chat. */
function refuseFiles(e: DragEvent) {
  if (e.defaultPrevented || !e.dataTransfer?.types.includes('Files')) return;
  e.preventDefault();
  e.dataTransfer.dropEffect = 'none';
}

export function useShell(): void {
  useEffect(() => {
    const subscriptions = [
      useConversations.subscribe(countUnread),
      useClock.subscribe(countUnread),
      watchFocus(),
      watchInviteLinks(),
    ];
    const stop = new AbortController();
    const { signal } = stop;
    addEventListener('keydown', handleShortcut, { signal });
    addEventListener('keydown', redirectTyping, { signal });
    addEventListener('dragover', refuseFiles, { signal });
    addEventListener('drop', refuseFiles, { signal });
    countUnread();
    return () => {
      subscriptions.forEach((unsubscribe) => unsubscribe());
      stop.abort();
      showTotal(0);
    };
  }, []);
}
