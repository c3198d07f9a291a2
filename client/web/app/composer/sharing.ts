// Text and files that another app has shared with this one (Web Share Target). The service worker
// receives them, and opens the page with "#share".
import { useEffect } from 'react';
import { create } from 'zustand';
import { pickConversations } from '../chats/pickers';
import { t } from '../i18n';
import { EMPTY_DRAFT, getDraft, setDraft } from '../state/drafts';
import { clearFragment, showChat } from '../state/navigation';
import { showError } from '../ui/toast';
import { sendFiles } from './sendFiles';

interface Share {
  text: string;
  files: File[];
}

/** Waits here while the app is locked, signed out or open in another tab. Is null if it was lost. */
const useShare = create<{ share?: Share | null }>(() => ({}));

/** Call it when the page starts: the service worker does not keep a share for long. */
export function receiveShare(): void {
  if (location.hash !== '#share') return;
  clearFragment();
  const { port1, port2 } = new MessageChannel();
  port1.onmessage = ({ data }) => useShare.setState({ share: data });
  navigator.serviceWorker?.controller?.postMessage('take-share', [port2]);
}

/** Any web page can submit a share, so nothing is sent until the user has seen it. */
async function offer(share: Share | null) {
  if (!share) throw new Error(t('composer.share.lost'));
  const { text, files } = share;
  for (const id of (await pickConversations(t('composer.share.title'), t('common.next'))) ?? []) {
    showChat(id);
    if (files.length) {
      await sendFiles(id, files, { ...EMPTY_DRAFT, text });
    } else {
      const draft = getDraft(id);
      const { edit } = draft;
      const unsent = edit?.saved ?? draft;
      const saved = { ...unsent, text: [unsent.text, text].filter(Boolean).join('\n') };
      setDraft(id, edit ? { ...draft, edit: { ...edit, saved } } : saved);
    }
  }
}

/** Asks for the chats of a share. */
export function useSharing(): void {
  const { share } = useShare();
  useEffect(() => {
    if (share === undefined) return;
    useShare.setState({ share: undefined });
    offer(share).catch(showError);
  }, [share]);
}
