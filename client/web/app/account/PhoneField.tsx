// A phone number with a choice of country. Its metadata is large, so import it lazily.
import {
  AsYouType,
  getCountries,
  getCountryCallingCode,
  isSupportedCountry,
  type CountryCode,
} from 'libphonenumber-js/min';
import { ChevronDown } from 'lucide-react';
import { useId, useMemo, useState } from 'react';
import { browserLanguages, locale, t } from '../i18n';

function guessCountry(): CountryCode {
  const region = new Intl.Locale(browserLanguages()[0] ?? 'en').maximize().region ?? '';
  return isSupportedCountry(region) ? region : 'US';
}

function listCountries() {
  const names = new Intl.DisplayNames(locale, { type: 'region' });
  const { compare } = new Intl.Collator(locale);
  return getCountries()
    .map((code) => ({ code, name: names.of(code) ?? code }))
    .sort((a, b) => compare(a.name, b.name));
}

function parse(text: string, country: CountryCode) {
  const parser = new AsYouType(country);
  return { formatted: parser.input(text), number: parser.getNumber() };
}

/** `value` and the argument of `onChange` are in international format, or empty. */
export default function PhoneField(props: {
  value: string;
  error: string;
  onChange: (number: string) => void;
}) {
  const id = useId();
  const countries = useMemo(listCountries, [locale]);
  const [{ country, text }, setInput] = useState(() => {
    const { number } = parse(props.value, 'US');
    return {
      country: number?.country ?? guessCountry(),
      text: number?.formatNational() ?? props.value,
    };
  });

  function update(country: CountryCode, text: string, reformat: boolean) {
    const { formatted, number } = parse(text, country);
    // A complete international number, such as a pasted one, selects its own country.
    if (text.includes('+') && number?.country && number.isValid())
      setInput({ country: number.country, text: number.formatNational() });
    else setInput({ country, text: reformat ? formatted : text });
    props.onChange(number?.formatInternational() ?? '');
  }

  return (
    <>
      <div className="field account-country">
        <label htmlFor={`${id}-country`}>{t('account.number.country')}</label>
        <select
          id={`${id}-country`}
          value={country}
          onChange={(e) => update(e.target.value as CountryCode, text, true)}
        >
          {countries.map(({ code, name }) => (
            <option key={code} value={code}>
              {name}
            </option>
          ))}
        </select>
        <ChevronDown size={18} aria-hidden />
      </div>
      <div className="field">
        <label htmlFor={id}>{t('account.number.label')}</label>
        <div className="account-phone" dir="ltr">
          {!text.includes('+') && <span>+{getCountryCallingCode(country)}</span>}
          <input
            id={id}
            type="tel"
            autoComplete="tel-national"
            autoFocus
            maxLength={40}
            value={text}
            aria-invalid={!!props.error}
            // Formatting would move the cursor, and would restore deleted punctuation.
            onChange={({ target: { value, selectionStart } }) =>
              update(country, value, value.length > text.length && selectionStart === value.length)
            }
          />
        </div>
      </div>
    </>
  );
}
