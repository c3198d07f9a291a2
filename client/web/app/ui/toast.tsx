// Short messages at the bottom of the window.
import { useEffect, useRef } from 'react';
import { create } from 'zustand';
import { EngineError } from '../engine/api';
import { describeError } from '../i18n/format';

const TOAST_MS = 4000;
const ERROR_MS = 8000;

const useToast = create<{ toast: { text: string; error: boolean } | null }>(() => ({
  toast: null,
}));

export const showToast = (text: string) => useToast.setState({ toast: { text, error: false } });

/** Reports a failure, as in `engine.send(draft).catch(showError)`. Ignores cancellation. */
export function showError(error: unknown): void {
  if (error instanceof EngineError && error.problem.code === 'canceled') return;
  useToast.setState({ toast: { text: describeError(error), error: true } });
}

export function Toasts() {
  const { toast } = useToast();
  const ref = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (!toast) return;
    // Showing the popover again raises it above any dialog that was opened since.
    ref.current?.hidePopover();
    ref.current?.showPopover();
    const timer = setTimeout(
      () => useToast.setState({ toast: null }),
      toast.error ? ERROR_MS : TOAST_MS,
    );
    return () => clearTimeout(timer);
  }, [toast]);
  return (
    <div ref={ref} popover="manual" className="toasts">
      {toast && (
        <div className="toast" role="alert" data-error={toast.error}>
          {toast.text}
        </div>
      )}
    </div>
  );
}
