// Completion of "@name" in groups.
import { useState, type KeyboardEvent } from 'react';
import { Avatar } from '../avatar/Avatar';
import { fold } from '../chats/model';
import type { Id } from '../engine/api';
import { t } from '../i18n';
import { useGroup, useNames } from '../state/peers';
import { useMe } from '../state/session';

const SUGGESTIONS_MAX = 6;
const LIST_ID = 'composer-mentions';
const QUERY = /(?<![\p{sc=Latin}\p{N}])@([^\s@]{0,40})$/u;

/**
 * `before` is the text before the caret. `onPick` receives the member, and the length of the end
 * of `before` that the mention replaces.
 */
export function useMentions(
  group: Id | null,
  before: string,
  onPick: (account: Id, name: string, length: number) => void,
) {
  const me = useMe();
  const [state, setState] = useState({ before, index: 0, dismissed: false });
  if (state.before !== before) setState({ before, index: 0, dismissed: false });
  const match = state.dismissed ? null : QUERY.exec(before.slice(-50));
  const members = useGroup(group)?.members ?? [];
  const accounts = match ? members.map((m) => m.account).filter((id) => id !== me) : [];
  const query = fold(match?.[1] ?? '');
  const options = useNames(accounts)
    .map((name, i) => ({ name, account: accounts[i], at: fold(name).indexOf(query) }))
    .filter(({ name, at }) => name && at >= 0)
    .sort((a, b) => a.at - b.at || a.name.localeCompare(b.name))
    .slice(0, SUGGESTIONS_MAX);
  const open = options.length > 0;
  const index = Math.min(state.index, options.length - 1);
  const pick = (i: number) => onPick(options[i].account, options[i].name, match![0].length);

  /** Returns true if the key was for the list. */
  function handleKey({ key }: KeyboardEvent): boolean {
    if (!open) return false;
    const step = key === 'ArrowDown' ? 1 : key === 'ArrowUp' ? options.length - 1 : null;
    if (step !== null) setState({ ...state, index: (index + step) % options.length });
    else if (key === 'Enter' || key === 'Tab') pick(index);
    else if (key === 'Escape') setState({ ...state, dismissed: true });
    else return false;
    return true;
  }

  const list = open && (
    <ul
      id={LIST_ID}
      className="menu composer-mentions"
      role="listbox"
      aria-label={t('composer.mentions')}
    >
      {options.map(({ account, name }, i) => (
        <li
          key={account}
          id={`${LIST_ID}-${i}`}
          className="menu-item"
          role="option"
          aria-selected={i === index}
          onMouseDown={(event) => event.preventDefault()}
          onClick={() => pick(i)}
        >
          <Avatar id={account} size={28} />
          <bdi className="truncate">{name}</bdi>
        </li>
      ))}
    </ul>
  );
  const inputProps = open && {
    'aria-autocomplete': 'list' as const,
    'aria-controls': LIST_ID,
    'aria-activedescendant': `${LIST_ID}-${index}`,
  };
  return { list, inputProps, handleKey };
}
