// Requests to join a group, as its admins and the waiting account see them.
import { Check, X } from 'lucide-react';
import { Avatar } from '../avatar/Avatar';
import type { Group, Id } from '../engine/api';
import { engine } from '../engine/client';
import { t } from '../i18n';
import { formatNumber } from '../i18n/format';
import { navigate } from '../state/navigation';
import { useGroup, useName } from '../state/peers';
import { Button, IconButton, Row, Section } from '../ui/controls';
import { isolate } from '../ui/text';
import { changeGroup, checkMayAdmit, ID_DIGITS, isAdmin } from './Members';

function Request({ group, account }: { group: Id; account: Id }) {
  const name = useName(account);
  const answer = (approve: boolean) => (
    <IconButton
      icon={approve ? Check : X}
      label={t(approve ? 'joining.approve' : 'joining.deny', { name: isolate(name) })}
      onClick={() =>
        changeGroup(() => {
          if (approve) checkMayAdmit(group);
          return engine.groupAnswerRequest({ group, account, approve });
        })
      }
    />
  );
  return (
    <Row
      leading={<Avatar id={account} size={40} />}
      title={<bdi>{name}</bdi>}
      // Anyone can choose any name.
      detail={<bdi>{account.slice(-ID_DIGITS)}</bdi>}
      trailing={
        <>
          {answer(false)}
          {answer(true)}
        </>
      }
    />
  );
}

const hasRequests = (group: Group) => isAdmin(group) && group.requests.length > 0;

export const Requests = ({ group }: { group: Group }) =>
  hasRequests(group) && (
    <Section title={t('joining.requests')}>
      {group.requests.map((account) => (
        <Request key={account} group={group.id} account={account} />
      ))}
    </Section>
  );

export function RequestsBar({ id }: { id: Id }) {
  const group = useGroup(id);
  if (!group || !hasRequests(group)) return null;
  return (
    <div className="details-requests" role="status">
      <p>{t('joining.pending', { number: formatNumber(group.requests.length) })}</p>
      <Button variant="text" onClick={() => navigate({ details: 'info' })}>
        {t('joining.review')}
      </Button>
    </div>
  );
}

export const WaitingNotice = ({ group }: { group: Id }) => (
  <div className="composer-notice" role="status">
    <p>{t('joining.waiting')}</p>
    <Button onClick={() => changeGroup(() => engine.groupLeave({ group }))}>
      {t('joining.withdraw')}
    </Button>
  </div>
);
