import { CircleHelp } from 'lucide-react';
import type { Conversation } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { navigate, useView } from '../state/navigation';
import { displayName } from '../state/peers';
import { Button, ErrorText, useAction } from '../ui/controls';
import { confirm } from '../ui/dialog';
import { isolate } from '../ui/text';
import { toggleBlock } from './actions';
import { whenOnline } from './model';
import { VerifiedNumber } from './PhoneNumber';

async function accept(c: Conversation) {
  if (c.isGroup) await engine.answerInvitation({ group: c.id, accept: true });
  else await engine.setContact({ account: c.id, name: '' });
  if (useView.getState().sidebar === 'requests') navigate({ sidebar: 'chats' });
}

async function discard(c: Conversation) {
  const confirmed = await confirm({
    title: t(c.isGroup ? 'chats.declineTitle' : 'chats.deleteTitle'),
    text: t(c.isGroup ? 'chats.declineText' : 'chats.deleteText'),
    action: t(c.isGroup ? 'chats.decline' : 'chats.delete'),
    danger: true,
  });
  if (!confirmed) return;
  if (c.isGroup) await whenOnline(() => engine.answerInvitation({ group: c.id, accept: false }));
  await engine.deleteConversation({ conversation: c.id });
  navigate({ conversation: null, details: null });
}

function Sender({ number }: { number: string }) {
  return (
    <div className="chats-sender">
      {number ? (
        <VerifiedNumber number={number} />
      ) : (
        <>
          <CircleHelp size={18} aria-hidden />
          {t('chats.noNumber')}
        </>
      )}
    </div>
  );
}

/** Replaces the composer for a message request, a group invitation or a blocked contact. */
export function RequestBar({ conversation: c }: { conversation: Conversation }) {
  const { busy, error, run } = useAction();
  const kind = c.blocked ? 'blocked' : c.isGroup ? 'invitation' : 'request';
  // A disabled button could not get the focus back from the dialog that it opens.
  const start = (action: (c: Conversation) => Promise<void>) => () => busy || run(() => action(c));
  return (
    <section className="chats-request" aria-label={t(`chats.bar.${kind}`)} aria-busy={busy}>
      <strong>{t(`chats.bar.${kind}Title`, { name: isolate(displayName(c)) })}</strong>
      {kind === 'request' && <Sender number={c.number} />}
      <p>{t(`chats.bar.${kind}Text`)}</p>
      <ErrorText error={error} />
      <div className="chats-buttons">
        {kind === 'request' && (
          <Button data-danger onClick={start(toggleBlock)}>
            {t('chats.block')}
          </Button>
        )}
        {(!c.blocked || c.request) && (
          <Button data-danger onClick={start(discard)}>
            {t(c.isGroup ? 'chats.decline' : 'chats.delete')}
          </Button>
        )}
        <Button variant="primary" onClick={start(c.blocked ? toggleBlock : accept)}>
          {t(c.blocked ? 'chats.unblock' : 'chats.accept')}
        </Button>
      </div>
    </section>
  );
}
