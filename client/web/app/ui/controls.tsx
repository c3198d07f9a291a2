// Buttons, fields and the other small parts that all screens share.
import { ArrowLeft, LoaderCircle, Search, X, type LucideIcon } from 'lucide-react';
import { useId, useState, type ComponentProps, type ReactNode } from 'react';
import { t } from '../i18n';
import { describeError } from '../i18n/format';

export function Spinner({ size = 20 }: { size?: number }) {
  return (
    <LoaderCircle className="spinner" size={size} role="img" aria-label={t('common.loading')} />
  );
}

type ButtonProps = ComponentProps<'button'> & {
  variant?: 'primary' | 'secondary' | 'danger' | 'text';
  busy?: boolean;
};
export function Button({
  variant = 'secondary',
  busy,
  disabled,
  children,
  className = '',
  ...rest
}: ButtonProps) {
  return (
    <button
      type="button"
      className={`button ${className}`}
      data-variant={variant}
      disabled={disabled || busy}
      {...rest}
    >
      {busy && <Spinner size={16} />}
      {children}
    </button>
  );
}

type IconButtonProps = ComponentProps<'button'> & { icon: LucideIcon; label: string };
/** The class "directional" mirrors the icon in right-to-left languages. */
export function IconButton({ icon: Icon, label, className = '', ...rest }: IconButtonProps) {
  return (
    <button
      type="button"
      className={`icon-button ${className}`}
      aria-label={label}
      title={label}
      {...rest}
    >
      <Icon size={20} aria-hidden />
    </button>
  );
}

export const BackButton = ({ className = '', ...rest }: ComponentProps<'button'>) => (
  <IconButton
    icon={ArrowLeft}
    label={t('common.back')}
    className={`directional ${className}`}
    {...rest}
  />
);

/** A form that the browser does not send anywhere. */
export const Form = ({ onSubmit, ...rest }: ComponentProps<'form'> & { onSubmit?: () => void }) => (
  <form
    {...rest}
    onSubmit={(e) => {
      e.preventDefault();
      onSubmit?.();
    }}
  />
);

export const ErrorText = ({ error }: { error: string }) =>
  error && (
    <p className="error-text" role="alert">
      {error}
    </p>
  );

type FieldProps = ComponentProps<'input'> & { label: string; hint?: string; error?: string };
/** Without autoComplete="off", browsers save the text of a field to disk, unencrypted. */
export function Field({ label, hint, error, ...rest }: FieldProps) {
  const id = useId();
  return (
    <div className="field">
      <label htmlFor={id}>{label}</label>
      <input
        id={id}
        autoComplete="off"
        aria-invalid={!!error}
        aria-describedby={`${id}-note`}
        {...rest}
      />
      <p
        id={`${id}-note`}
        className={error ? 'error-text' : 'muted'}
        role={error ? 'alert' : undefined}
      >
        {error || hint}
      </p>
    </div>
  );
}

export function SearchField({ label, ...rest }: ComponentProps<'input'> & { label: string }) {
  return (
    <label className="search-field">
      <Search size={17} aria-hidden />
      <input
        type="search"
        aria-label={label}
        placeholder={label}
        autoComplete="off"
        // A right-to-left field would reverse the groups of a phone number.
        dir={rest.value ? 'auto' : undefined}
        {...rest}
      />
    </label>
  );
}

interface RowProps {
  icon?: LucideIcon;
  /** Replaces the icon, for example with an avatar. */
  leading?: ReactNode;
  title: ReactNode;
  detail?: ReactNode;
  trailing?: ReactNode;
  danger?: boolean;
  onClick?: () => void;
}
function RowContent({ icon: Icon, leading, title, detail, trailing }: RowProps) {
  return (
    <>
      {Icon ? <Icon size={20} aria-hidden /> : leading}
      <span className="row-text">
        <span>{title}</span>
        {detail && <span className="muted">{detail}</span>}
      </span>
      {trailing}
    </>
  );
}

/** One line of a settings or details page. With `onClick` it is a button. */
export function Row(props: RowProps) {
  const Tag = props.onClick ? 'button' : 'div';
  return (
    <Tag
      className="row"
      type={props.onClick && 'button'}
      data-danger={props.danger}
      onClick={props.onClick}
    >
      <RowContent {...props} />
    </Tag>
  );
}

type ChoiceProps = RowProps & {
  type?: 'switch' | 'checkbox' | 'radio';
  name?: string;
  checked: boolean;
  disabled?: boolean;
  onChange: (checked: boolean) => void;
};
export function ChoiceRow({
  type = 'switch',
  name,
  checked,
  disabled,
  onChange,
  ...row
}: ChoiceProps) {
  const kind = type === 'switch' ? { type: 'checkbox', role: 'switch' } : { type };
  const input = (
    <input
      {...kind}
      {...{ name, checked, disabled }}
      onChange={(e) => onChange(e.target.checked)}
    />
  );
  return (
    <label className="row">
      <RowContent {...row} trailing={input} />
    </label>
  );
}

export function Section({ title, children }: { title?: string; children: ReactNode }) {
  return (
    <section className="section">
      {title && <h3>{title}</h3>}
      {children}
    </section>
  );
}

interface PageProps {
  title: string;
  onBack?: () => void;
  onClose?: () => void;
  actions?: ReactNode;
  children: ReactNode;
}
/** A page of a side pane: a header and a scrolling body. */
export function Page({ title, onBack, onClose, actions, children }: PageProps) {
  return (
    <>
      <header className="pane-header">
        {onBack && <BackButton onClick={onBack} autoFocus />}
        {onClose && <IconButton icon={X} label={t('common.close')} onClick={onClose} autoFocus />}
        <h2>{title}</h2>
        {actions}
      </header>
      <div className="pane-body">{children}</div>
    </>
  );
}

export function EmptyState({
  icon: Icon,
  title,
  text,
  children,
}: {
  icon: LucideIcon;
  title: string;
  text?: string;
  children?: ReactNode;
}) {
  return (
    <div className="empty-state">
      <span className="empty-icon">
        <Icon size={30} aria-hidden />
      </span>
      <h2>{title}</h2>
      {text && <p>{text}</p>}
      {children}
    </div>
  );
}

/** Tracks the progress and the error of a form's asynchronous action. */
export function useAction() {
  const [state, setState] = useState({ busy: false, error: '' });
  async function run(action: () => Promise<unknown>) {
    setState({ busy: true, error: '' });
    try {
      await action();
      setState({ busy: false, error: '' });
    } catch (error) {
      setState({ busy: false, error: describeError(error) });
    }
  }
  const clearError = () => setState(({ busy }) => ({ busy, error: '' }));
  return { ...state, run, clearError };
}
