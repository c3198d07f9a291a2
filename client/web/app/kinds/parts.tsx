// The parts that the entries and the forms of several kinds of messages share.
import type { LucideIcon } from 'lucide-react';
import { useId, type ReactNode } from 'react';
import type { Id } from '../engine/api';
import { t } from '../i18n';
import { Button, ErrorText, Form, useAction } from '../ui/controls';
import { Dialog } from '../ui/dialog';
import './kinds.css';

/** QUIPU_OPTION_MAX is 256 bytes, and a UTF-16 code unit takes up to three. */
export const LINE_MAX = 85;

export interface FormProps {
  destination: { conversation: Id; replyTo?: number };
  close: (sent?: true) => void;
}

interface SendDialogProps extends Pick<FormProps, 'close'> {
  title: string;
  complete: boolean;
  send: () => Promise<unknown>;
  children: ReactNode;
}

export function SendDialog({ title, complete, send, close, children }: SendDialogProps) {
  const { busy, error, run } = useAction();
  const id = useId();
  return (
    <Dialog
      title={title}
      onClose={() => close()}
      actions={
        <>
          <Button onClick={() => close()}>{t('common.cancel')}</Button>
          <Button variant="primary" type="submit" form={id} busy={busy} disabled={!complete}>
            {t('common.send')}
          </Button>
        </>
      }
    >
      <Form
        id={id}
        className="kinds-form"
        onSubmit={() => run(() => send().then(() => close(true)))}
      >
        {children}
        <ErrorText error={error} />
      </Form>
    </Dialog>
  );
}

export function Heading(props: { icon: LucideIcon; title: string; detail: ReactNode }) {
  return (
    <span className="kinds-heading">
      <span className="kinds-icon">
        <props.icon size={20} aria-hidden />
      </span>
      <span>
        <strong>
          <bdi>{props.title}</bdi>
        </strong>
        <span className="muted">{props.detail}</span>
      </span>
    </span>
  );
}
