// The reasons why a user cannot write in a conversation.
import { useEffect, useState, type ReactElement } from 'react';
import { RequestBar } from '../chats/RequestBar';
import { showSafetyNumber } from '../details/SafetyNumber';
import type { Conversation, Id } from '../engine/api';
import { engine, onEvent } from '../engine/client';
import { t } from '../i18n';
import { displayName, useGroup } from '../state/peers';
import { useMe } from '../state/session';
import { Button } from '../ui/controls';
import { isolate } from '../ui/text';

/** Whether the identity key of a verified contact has changed, which blocks sending. */
function useKeyChanged(account: Id | null): boolean {
  const [changed, setChanged] = useState(false);
  useEffect(() => {
    if (!account) return;
    const read = ({ id }: { id: Id }) =>
      id === account &&
      engine.getSafetyNumber({ account }).then(
        (number) => setChanged(number.verified && number.changed),
        () => setChanged(false), // The keys are not known yet.
      );
    void read({ id: account });
    const subscriptions = [onEvent('security', read), onEvent('peer', read)];
    return () => subscriptions.forEach((unsubscribe) => unsubscribe());
  }, [account]);
  return changed;
}

/** Returns the element that replaces the composer, or null if the user may write. */
export function useRestriction(conversation: Conversation): ReactElement | null {
  const { id, isGroup, request, invitation, blocked } = conversation;
  const me = useMe();
  const group = useGroup(isGroup ? id : null);
  const keyChanged = useKeyChanged(isGroup ? null : id);
  const notice = (key: string, action?: ReactElement) => (
    <div className="composer-notice" role="status">
      <p>{t(`composer.${key}`, { name: isolate(displayName(conversation)) })}</p>
      {action}
    </div>
  );
  if (conversation.left || group?.role === 'none') return notice('left');
  if (request || invitation || blocked) return <RequestBar conversation={conversation} />;
  if (group?.members.some((m) => m.account === me && m.unapproved)) return notice('unapproved');
  if (group?.role === 'member' && group.rules.includes('send')) return notice('adminsOnly');
  if (!keyChanged) return null;
  return notice(
    'keyChanged',
    <Button variant="primary" onClick={() => showSafetyNumber(id)}>
      {t('timeline.verify')}
    </Button>,
  );
}
