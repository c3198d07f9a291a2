// The list above a text field that completes the word before the caret.
import { useId, useState, type KeyboardEvent, type ReactNode } from 'react';

const SUGGESTIONS_MAX = 6;

export interface Suggestion {
  key: string;
  content: ReactNode;
  pick: () => void;
}

/** Shows the first of `all`. The selection and a dismissal last until `before` changes. */
export function useSuggestions(before: string, label: string, all: Suggestion[]) {
  const id = useId();
  const [state, setState] = useState({ before, index: 0, dismissed: false });
  if (state.before !== before) setState({ before, index: 0, dismissed: false });
  const options = state.dismissed ? [] : all.slice(0, SUGGESTIONS_MAX);
  const open = options.length > 0;
  const index = Math.min(state.index, options.length - 1);

  /** Returns true if the key was for the list. */
  function handleKey({ key }: KeyboardEvent): boolean {
    if (!open) return false;
    const step = key === 'ArrowDown' ? 1 : key === 'ArrowUp' ? options.length - 1 : null;
    if (step !== null) setState({ ...state, index: (index + step) % options.length });
    else if (key === 'Enter' || key === 'Tab') options[index].pick();
    else if (key === 'Escape') setState({ ...state, dismissed: true });
    else return false;
    return true;
  }

  const list = open && (
    <ul id={id} className="menu composer-suggestions" role="listbox" aria-label={label}>
      {options.map(({ key, content, pick }, i) => (
        <li
          key={key}
          id={`${id}-${i}`}
          className="menu-item"
          role="option"
          aria-selected={i === index}
          onMouseDown={(event) => event.preventDefault()}
          onClick={pick}
        >
          {content}
        </li>
      ))}
    </ul>
  );
  const inputProps = open && {
    'aria-autocomplete': 'list' as const,
    'aria-controls': id,
    'aria-activedescendant': `${id}-${index}`,
  };
  return { list, inputProps, handleKey };
}
