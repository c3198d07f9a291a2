// Dialogs that ask for one value. If `submit` fails, they stay open and show the error until the
// value changes.
import { useId, useState, type ReactNode } from 'react';
import { t } from '../i18n';
import { Button, ChoiceRow, ErrorText, Field, Form, useAction } from './controls';
import { Dialog, showDialog } from './dialog';

interface Question<T> {
  title: string;
  text?: string;
  action?: string;
  initial: T;
  /** An empty text can be submitted. */
  optional?: boolean;
  submit: (value: T) => Promise<unknown>;
}
type Control<T> = (value: T, set: (value: T) => void) => ReactNode;

function FormDialog<T>(
  props: Question<T> & { control: Control<T>; close: (saved?: true) => void },
) {
  const { title, text, action = t('common.save'), initial, submit, control, close } = props;
  const [value, setValue] = useState(initial);
  const { busy, error, run, clearError } = useAction();
  const id = useId();
  function change(next: T) {
    setValue(next);
    clearError();
  }
  return (
    <Dialog
      title={title}
      onClose={() => close()}
      actions={
        <>
          <Button onClick={() => close()}>{t('common.cancel')}</Button>
          <Button
            variant="primary"
            type="submit"
            form={id}
            busy={busy}
            disabled={value === '' && !props.optional}
          >
            {action}
          </Button>
        </>
      }
    >
      {text && <p className="dialog-note">{text}</p>}
      <Form id={id} onSubmit={() => run(() => submit(value).then(() => close(true)))}>
        {control(value, change)}
        <ErrorText error={error} />
      </Form>
    </Dialog>
  );
}

const showForm = <T,>(form: Question<T>, control: Control<T>) =>
  showDialog<true>((close) => <FormDialog {...form} control={control} close={close} />);

/** Resolves to true if the form was submitted, as does chooseOption(). */
export const askText = ({ label, ...form }: Question<string> & { label: string }) =>
  showForm(form, (value, set) => (
    <Field
      label={label}
      value={value}
      dir="auto"
      autoComplete="off"
      onFocus={(e) => e.target.select()}
      onChange={(e) => set(e.target.value)}
    />
  ));

/** Like askText(), for a text of several lines. */
export const askLines = ({ label, ...form }: Question<string> & { label: string }) =>
  showForm(form, (value, set) => (
    <div className="field">
      <textarea
        autoComplete="off"
        aria-label={label}
        rows={6}
        value={value}
        dir="auto"
        onChange={(e) => set(e.target.value)}
      />
    </div>
  ));

/** The value is a local date such as "2030-01-31", and at most `initial`. */
export const askDate = ({ label, ...form }: Question<string> & { label: string }) =>
  showForm(form, (value, set) => (
    <Field
      type="date"
      label={label}
      value={value}
      max={form.initial}
      onChange={(e) => set(e.target.value)}
    />
  ));

export const chooseOption = (
  form: Question<number> & { options: { value: number; label: string }[] },
) =>
  showForm(form, (value, set) => (
    <div role="radiogroup" aria-label={form.title} className="dialog-flush">
      {form.options.map((option) => (
        <ChoiceRow
          key={option.value}
          type="radio"
          name="option"
          title={option.label}
          checked={option.value === value}
          onChange={() => set(option.value)}
        />
      ))}
    </div>
  ));
