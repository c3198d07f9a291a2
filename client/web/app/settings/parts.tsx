// Parts that several settings pages share.
import type { LucideIcon } from 'lucide-react';
import { useEffect, useState, type ReactNode } from 'react';
import { onEvent } from '../engine/client';
import { t } from '../i18n';
import { describeError } from '../i18n/format';
import { useMe } from '../state/session';
import { Button, Spinner } from '../ui/controls';

/** Calls `load` when the page opens. `fallback` is the spinner or the error, if any. */
export function useLoaded<T>(load: () => Promise<T>) {
  const [value, setValue] = useState<T>();
  const [error, setError] = useState('');
  const reload = () => {
    setError('');
    return load().then(setValue, (error) => setError(describeError(error)));
  };
  useEffect(() => void reload(), []);
  const fallback = value === undefined && (
    <div className="settings-fallback">
      {error ? (
        <>
          <p role="alert">{error}</p>
          <Button onClick={reload}>{t('common.retry')}</Button>
        </>
      ) : (
        <Spinner />
      )}
    </div>
  );
  return { value, setValue, reload, fallback };
}

/** Like useLoaded(), and loads again when the account's devices or their roles change. */
export function useLoadedWithDevices<T>(load: () => Promise<T>) {
  const me = useMe();
  const loaded = useLoaded(load);
  useEffect(() => onEvent('security', ({ id }) => id === me && loaded.reload()), [me]);
  useEffect(() => onEvent('peer', ({ id }) => id === me && loaded.reload()), [me]);
  return loaded;
}

/** The illustration and the explanation at the top of a page. */
export function Intro(props: {
  icon: LucideIcon;
  title?: string;
  text: string;
  children?: ReactNode;
}) {
  return (
    <div className="section settings-intro">
      <span className="empty-icon">
        <props.icon size={30} aria-hidden />
      </span>
      {props.title && <strong>{props.title}</strong>}
      <p>{props.text}</p>
      {props.children}
    </div>
  );
}

export const Hint = ({ children }: { children: string }) => (
  <p className="settings-hint muted">{children}</p>
);
