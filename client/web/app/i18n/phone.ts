// Formats phone numbers, and matches them against what the user types.
import { useEffect, useState } from 'react';

/** Groups the digits of a number. The metadata is large, so it is loaded on first use. */
export async function formatPhone(number: string): Promise<string> {
  const library = await import('libphonenumber-js/min').catch(() => null);
  return library?.parsePhoneNumberFromString(number)?.formatInternational() ?? number;
}

export function usePhone(number: string): string {
  const [formatted, setFormatted] = useState<Record<string, string>>({});
  useEffect(() => {
    if (number) void formatPhone(number).then((text) => setFormatted({ [number]: text }));
  }, [number]);
  return formatted[number] ?? number;
}

/** Unicode encodes the digits of each script in runs from 0 to 9. */
function digitValue(digit: string): number {
  let value = 0;
  while (/\p{Nd}/u.test(String.fromCodePoint(digit.codePointAt(0)! - value - 1))) value++;
  return value % 10;
}

const MATCH_DIGITS_MIN = 3;

/** Returns the digits to search numbers for, without a leading 0 or 00, or "" for other text. */
export function searchDigits(query: string): string {
  if (/[^\p{Nd}\p{Zs}\p{Pd}\p{Cf}+()./]/u.test(query)) return '';
  const digits = (query.match(/\p{Nd}/gu) ?? []).map(digitValue).join('');
  return digits.length < MATCH_DIGITS_MIN ? '' : digits.replace(/^00?/, '');
}
