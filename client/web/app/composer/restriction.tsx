// The reasons why a user cannot write in a conversation.
import type { ReactElement } from 'react';
import { RequestBar } from '../chats/RequestBar';
import { WaitingNotice } from '../details/Requests';
import { showSafetyNumber, useSafetyNumber } from '../details/SafetyNumber';
import type { Conversation } from '../engine/api';
import { t } from '../i18n';
import { displayName, useGroup } from '../state/peers';
import { useMe } from '../state/session';
import { Button } from '../ui/controls';
import { isolate } from '../ui/text';

/** Returns the element that replaces the composer, or null if the user may write. */
export function useRestriction(conversation: Conversation): ReactElement | null {
  const { id, isGroup, request, invitation, blocked } = conversation;
  const me = useMe();
  const group = useGroup(isGroup ? id : null);
  const safety = useSafetyNumber(id);
  const notice = (key: string, action?: ReactElement) => (
    <div className="composer-notice" role="status">
      <p>{t(`composer.${key}`, { name: isolate(displayName(conversation)) })}</p>
      {action}
    </div>
  );
  if (group?.waiting) return <WaitingNotice group={id} />;
  if (conversation.left || group?.role === 'none') return notice('left');
  if (request || invitation || blocked) return <RequestBar conversation={conversation} />;
  if (group?.members.some((m) => m.account === me && m.unapproved)) return notice('unapproved');
  if (group?.role === 'member' && group.rules.includes('send')) return notice('adminsOnly');
  if (!safety?.verified || !safety.changed) return null;
  return notice(
    'keyChanged',
    <Button variant="primary" onClick={() => showSafetyNumber(id)}>
      {t('timeline.verify')}
    </Button>,
  );
}
