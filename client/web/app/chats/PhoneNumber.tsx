// The verified phone number of an account.
import { usePhone } from '../i18n/phone';

export const PhoneNumber = ({ number }: { number: string }) => (
  <bdi className="chats-number" dir="ltr">
    {usePhone(number)}
  </bdi>
);
