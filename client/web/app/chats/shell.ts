// Behaviour that does not depend on the visible page: the unread total, the focus and shortcuts.
import { useEffect } from 'react';
import { formatNumber } from '../i18n/format';
import { useConversations } from '../state/conversations';
import { useView } from '../state/navigation';
import { watchInviteLinks } from './invite';
import { allConversations, folderOf, isMuted, useClock } from './model';
import { focusList } from './RovingList';
import { handleShortcut } from './shortcuts';

const TITLE = document.title;
const CONTROLS = 'button:enabled, input, textarea';

let shownTotal = -1;

function showTotal(total: number) {
  if (total === shownTotal) return;
  shownTotal = total;
  document.title = total ? `(${formatNumber(total)}) ${TITLE}` : TITLE;
  // Browsers refuse this unless the app is installed.
  navigator.setAppBadge?.(total).catch(() => {});
}

function countUnread() {
  const audible = allConversations().filter((c) => folderOf(c) === 'chats' && !isMuted(c));
  showTotal(audible.reduce((sum, c) => sum + (c.unread || +c.markedUnread), 0));
}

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

export function useShell(): void {
  useEffect(() => {
    const subscriptions = [
      useConversations.subscribe(countUnread),
      useClock.subscribe(countUnread),
      watchFocus(),
      watchInviteLinks(),
    ];
    addEventListener('keydown', handleShortcut);
    countUnread();
    return () => {
      subscriptions.forEach((unsubscribe) => unsubscribe());
      removeEventListener('keydown', handleShortcut);
      showTotal(0);
    };
  }, []);
}
