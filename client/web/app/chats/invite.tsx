// Group invite links: the app's URL with "#join=CODE". Browsers do not send the fragment to the
// server, which must not learn the code.
import { Users } from 'lucide-react';
import { EngineError, type Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { clearFragment, showChat } from '../state/navigation';
import { Button, EmptyState, ErrorText, useAction } from '../ui/controls';
import { Dialog, showDialog } from '../ui/dialog';
import { isolate, plainName } from '../ui/text';
import { showError } from '../ui/toast';
import { askText } from '../ui/forms';
import { whenOnline } from './model';

const FRAGMENT = '#join=';
const CODE = /quipu:group\/\d+\/[\w-]+/;

export const inviteLink = (code: string) => location.origin + location.pathname + FRAGMENT + code;

interface Invite {
  code: string;
  group: Id;
  /** Claimed by the author of the link. */
  title: string;
}

/** Finds the code in an invite link, which another app may have percent-encoded, or by itself. */
export const findInviteCode = (text: string): string | undefined =>
  CODE.exec(text.replace(/%3A|%2F/gi, decodeURIComponent))?.[0];

async function readInvite(text: string): Promise<Invite> {
  const code = findInviteCode(text) ?? '';
  return { code, ...(await engine.groupParseInvite({ code })) };
}

async function join({ code, group }: Invite) {
  try {
    await whenOnline(() => engine.groupJoin({ code }));
  } catch (error) {
    if (!(error instanceof EngineError && error.problem.name === 'member')) throw error;
  }
  showChat(group);
}

function JoinDialog({ invite, close }: { invite: Invite; close: () => void }) {
  const { busy, error, run } = useAction();
  return (
    <Dialog
      title={t('chats.join.title')}
      className="chats-join"
      onClose={close}
      actions={
        <>
          <Button onClick={close} data-autofocus>
            {t('common.cancel')}
          </Button>
          <Button variant="primary" busy={busy} onClick={() => run(() => join(invite).then(close))}>
            {t('chats.join.action')}
          </Button>
        </>
      }
    >
      <EmptyState
        icon={Users}
        title={isolate(plainName(invite.title) || t('common.unnamedGroup'))}
        text={t('chats.join.text')}
      >
        <ErrorText error={error} />
      </EmptyState>
    </Dialog>
  );
}

function showJoinDialog(invite: Invite) {
  void showDialog((close) => <JoinDialog invite={invite} close={() => close()} />);
}

export function confirmJoin(text: string): void {
  readInvite(text).then(showJoinDialog, showError);
}

export async function askForInvite(): Promise<void> {
  let invite: Invite | undefined;
  const submitted = await askText({
    title: t('chats.join.withLink'),
    label: t('chats.join.label'),
    action: t('common.next'),
    initial: '',
    submit: async (text) => (invite = await readInvite(text)),
  });
  if (submitted) showJoinDialog(invite!);
}

/**
 * Handles the invite links in the address bar and in messages, and returns a function that stops
 * doing so. Until it is called, a link stays in the address bar, and so survives signing in.
 */
export function watchInviteLinks(): () => void {
  const readAddress = () => {
    const { hash } = location;
    if (!hash.startsWith(FRAGMENT)) return;
    clearFragment();
    confirmJoin(hash);
  };
  // A new tab could not use the engine, which this tab owns.
  const onClick = (e: MouseEvent) => {
    const link = e.target instanceof Element && e.target.closest('a');
    if (!link || link.origin !== location.origin || !link.hash.startsWith(FRAGMENT)) return;
    e.preventDefault();
    confirmJoin(link.hash);
  };
  const stop = new AbortController();
  addEventListener('hashchange', readAddress, { signal: stop.signal });
  addEventListener('click', onClick, { signal: stop.signal });
  readAddress();
  return () => stop.abort();
}
