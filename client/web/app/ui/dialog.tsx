// Modal dialogs. The browser's <dialog> traps and restores the focus, and handles Escape.
import { X } from 'lucide-react';
import { useId, useLayoutEffect, useRef, type ReactNode } from 'react';
import { create } from 'zustand';
import { useRuntime } from '../engine/client';
import { t } from '../i18n';
import { Boundary } from './Boundary';
import { Button, IconButton } from './controls';
import { useLayer } from './layers';
import { showError } from './toast';

interface DialogProps {
  title: string;
  onClose: () => void;
  actions?: ReactNode;
  className?: string;
  children?: ReactNode;
}

/** Returns the ref for a <dialog> that is open while its component is mounted. */
export function useModal() {
  const ref = useRef<HTMLDialogElement>(null);
  useLayoutEffect(() => {
    const dialog = ref.current!;
    dialog.showModal();
    return () => dialog.close();
  }, []);
  // The back button has the effect of Escape.
  useLayer(true, () => ref.current?.dispatchEvent(new Event('cancel')));
  return ref;
}

/** Is open while it is mounted. An element with data-autofocus receives the focus. */
export function Dialog({ title, onClose, actions, className = '', children }: DialogProps) {
  const ref = useModal();
  const id = useId();
  useLayoutEffect(() => {
    const find = (selector: string) => ref.current!.querySelector<HTMLElement>(selector);
    (find('[data-autofocus]') ?? find('input, textarea'))?.focus();
  }, []);
  return (
    <dialog
      ref={ref}
      className={`dialog ${className}`}
      aria-labelledby={id}
      onCancel={(e) => e.target === ref.current && onClose()}
      onMouseDown={(e) => e.target === ref.current && onClose()}
    >
      <div className="dialog-header">
        <h2 id={id}>{title}</h2>
        <IconButton icon={X} label={t('common.close')} onClick={onClose} />
      </div>
      <div className="dialog-body">{children}</div>
      {actions && <div className="dialog-actions">{actions}</div>}
    </dialog>
  );
}

interface OpenDialog {
  key: number;
  node: ReactNode;
  close: () => void;
}

const useDialogs = create<{ open: OpenDialog[] }>(() => ({ open: [] }));
let nextKey = 0;

// Without the engine a dialog cannot act, and would keep showing a message after its deletion.
useRuntime.subscribe(({ phase }, before) => {
  if (phase === before.phase || phase === 'ready' || phase === 'starting') return;
  for (const dialog of useDialogs.getState().open) dialog.close();
});

/** Shows the dialog that `render` returns, and resolves to the value that it passes to `close`. */
export function showDialog<T = void>(render: (close: (value?: T) => void) => ReactNode) {
  return new Promise<T | undefined>((resolve) => {
    const key = nextKey++;
    const close = (value?: T) => {
      useDialogs.setState((s) => ({ open: s.open.filter((dialog) => dialog.key !== key) }));
      resolve(value);
    };
    const node = render(close);
    useDialogs.setState((s) => ({ open: [...s.open, { key, node, close }] }));
  });
}

export async function confirm(options: {
  title: string;
  text: string;
  action: string;
  /** Replaces "Cancel". */
  decline?: string;
  danger?: boolean;
}) {
  const confirmed = await showDialog<boolean>((close) => (
    <Dialog
      title={options.title}
      onClose={() => close()}
      actions={
        <>
          <Button onClick={() => close()} data-autofocus>
            {options.decline ?? t('common.cancel')}
          </Button>
          <Button variant={options.danger ? 'danger' : 'primary'} onClick={() => close(true)}>
            {options.action}
          </Button>
        </>
      }
    >
      <p>{options.text}</p>
    </Dialog>
  ));
  return confirmed === true;
}

export function Dialogs() {
  return useDialogs((s) => s.open).map(({ key, node, close }) => (
    <Boundary key={key} onError={(error) => (close(), showError(error))}>
      {node}
    </Boundary>
  ));
}
