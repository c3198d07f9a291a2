// Inputs that both registration and the settings use.
import { Camera, User } from 'lucide-react';
import { useState, type ComponentProps } from 'react';
import type { Base64 } from '../engine/api';
import { pictureUrl } from '../files/images';
import { choosePicture } from '../files/picture';
import { t } from '../i18n';
import { Button, ErrorText, Field, useAction } from '../ui/controls';
import { setPin } from './pin';

const NAME_MAX = 128; // QUIPU_NAME_MAX, in bytes
const PIN_PATTERN = /^[!-~]{4,64}$/;

/** Converts the digits of Arabic and Chinese keyboards, which codes and PINs cannot contain. */
export const toAsciiDigits = (text: string) =>
  text.replace(/[٠-٩۰-۹０-９]/g, (digit) => String(digit.charCodeAt(0) % 16));

const nameTooLong = (name: string) => new TextEncoder().encode(name.trim()).length > NAME_MAX;
export const isValidName = (name: string) => !!name.trim() && !nameTooLong(name);

export function NameField(props: {
  value: string;
  onChange: (name: string) => void;
  autoFocus?: boolean;
}) {
  return (
    <Field
      {...props}
      label={t('account.profile.name')}
      hint={t('account.profile.hint')}
      error={nameTooLong(props.value) ? t('account.profile.tooLong') : ''}
      dir="auto"
      autoComplete="name"
      onChange={(e) => props.onChange(e.target.value)}
    />
  );
}

export function PictureButton(props: { picture: Base64; onChange: (picture: Base64) => unknown }) {
  const label = t(props.picture ? 'account.profile.changePicture' : 'account.profile.addPicture');
  return (
    <button
      type="button"
      className="account-picture"
      aria-label={label}
      title={label}
      onClick={() => choosePicture().then((picture) => picture && props.onChange(picture))}
    >
      {props.picture ? (
        <img src={pictureUrl(props.picture)} alt="" />
      ) : (
        <User size={44} aria-hidden />
      )}
      <span>
        <Camera size={17} aria-hidden />
      </span>
    </button>
  );
}

type PinFieldProps = Omit<ComponentProps<typeof Field>, 'onChange'>;
export function PinField(props: PinFieldProps & { onChange: (pin: string) => void }) {
  return (
    <Field
      type="password"
      dir="ltr"
      autoComplete="new-password"
      {...props}
      onChange={(e) => props.onChange(toAsciiDigits(e.target.value))}
    />
  );
}

/** Returns the contents and the submit handler of a form that sets the registration lock. */
export function useNewPin(onSaved: () => void) {
  const [pin, setEntered] = useState('');
  const [repeated, setRepeated] = useState('');
  const { busy, error, run } = useAction();
  const submit = () =>
    run(async () => {
      if (!PIN_PATTERN.test(pin)) throw new Error(t('account.pin.invalid'));
      if (pin !== repeated) throw new Error(t('account.pin.mismatch'));
      await setPin(pin);
      setEntered('');
      setRepeated('');
      onSaved();
    });
  const fields = (
    <>
      <PinField
        label={t('account.pin.new')}
        hint={t('account.pin.rule')}
        value={pin}
        onChange={setEntered}
      />
      <PinField label={t('account.pin.repeat')} value={repeated} onChange={setRepeated} />
      <ErrorText error={error} />
      <Button type="submit" variant="primary" busy={busy} disabled={!pin || !repeated}>
        {t('account.pin.save')}
      </Button>
    </>
  );
  return { fields, submit };
}
