// The verified phone number of an account.
import { BadgeCheck } from 'lucide-react';
import { t } from '../i18n';
import { usePhone } from '../i18n/phone';

export const PhoneNumber = ({ number }: { number: string }) => (
  <bdi className="chats-number" dir="ltr">
    {usePhone(number)}
  </bdi>
);

/** With a mark that the text of a stranger's name or message cannot imitate. */
export const VerifiedNumber = ({ number }: { number: string }) => (
  <span className="chats-verified">
    <BadgeCheck size="1.15em" role="img" aria-label={t('chats.verifiedNumber')} />
    <PhoneNumber number={number} />
  </span>
);
