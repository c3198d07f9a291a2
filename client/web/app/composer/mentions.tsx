// Completion of "@name" in groups.
import { Avatar } from '../avatar/Avatar';
import { fold } from '../chats/model';
import type { Id } from '../engine/api';
import { useGroup, useNames } from '../state/peers';
import { useMe } from '../state/session';
import type { Suggestion } from './suggestions';

// A Japanese input method types the full-width sign.
const QUERY = /(?<![\p{sc=Latin}\p{N}])[@＠]([^\s@＠]{0,40})$/u;

/**
 * `before` is the text before the caret. `onPick` receives the member, and the length of the end
 * of `before` that the mention replaces.
 */
export function useMentions(
  group: Id | null,
  before: string,
  onPick: (account: Id, name: string, length: number) => void,
): Suggestion[] {
  const me = useMe();
  const match = QUERY.exec(before.slice(-50));
  const members = useGroup(group)?.members ?? [];
  const accounts = match ? members.map((m) => m.account).filter((id) => id !== me) : [];
  const query = fold(match?.[1] ?? '');
  return useNames(accounts)
    .map((name, i) => ({ name, account: accounts[i], at: fold(name).indexOf(query) }))
    .filter(({ name, at }) => name && at >= 0)
    .sort((a, b) => a.at - b.at || a.name.localeCompare(b.name))
    .map(({ account, name }) => ({
      key: account,
      content: (
        <>
          <Avatar id={account} size={28} />
          <bdi className="truncate">{name}</bdi>
        </>
      ),
      pick: () => onPick(account, name, match![0].length),
    }));
}
