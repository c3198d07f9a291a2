// The unread total, in the tab's title and icon and on the icon of the installed app.
import type { Conversation } from '../engine/api';
import { formatNumber } from '../i18n/format';
import { allConversations } from '../state/conversations';
import { folderOf, isMuted, isUnread } from './model';

const TITLE = document.title;
const link = document.querySelector<HTMLLinkElement>('link[rel=icon]')!;
const ICON_URL = link.href;
const ICON_COUNT_MAX = 9;

let shownTotal = -1;
let plainIcon = '';

/** A pinned tab has no title. */
async function showIcon(total: number) {
  if (!total) return void (link.href = ICON_URL);
  plainIcon ||= await fetch(ICON_URL).then((response) => (response.ok ? response.text() : ''));
  if (total !== shownTotal || !plainIcon) return;
  const badge =
    '<circle cx="43" cy="21" r="21" fill="#d92d20"/><text x="43" y="33" fill="#fff" ' +
    'font-family="sans-serif" font-size="34" font-weight="700" text-anchor="middle">' +
    `${total > ICON_COUNT_MAX ? '+' : formatNumber(total)}</text></svg>`;
  link.href = `data:image/svg+xml,${encodeURIComponent(plainIcon.replace('</svg>', badge))}`;
}

export function showTotal(total: number): void {
  // Browsers refuse this unless the app is installed.
  navigator.setAppBadge?.(total).catch(() => {});
  shownTotal = total;
  document.title = total ? `(${formatNumber(total)}) ${TITLE}` : TITLE;
  showIcon(total).catch(() => {});
}

/** A request counts once, so that a stranger cannot run the total up. */
function weightOf(c: Conversation) {
  const folder = isUnread(c) && !isMuted(c) && folderOf(c);
  return folder === 'chats' ? c.unread || 1 : folder === 'requests' ? 1 : 0;
}

export function countUnread(): void {
  const total = allConversations().reduce((sum, c) => sum + weightOf(c), 0);
  if (total !== shownTotal) showTotal(total);
}
