// Prints test cases from Google's libphonenumber as JSON: [text, E.164 number, is mobile].
// The numbers are valid variations of each region's examples, written in the ways that people do.
const { PhoneNumberUtil, PhoneNumberFormat: Format, PhoneNumberType: Type } =
  require('google-libphonenumber');

const util = PhoneNumberUtil.getInstance();
const VARIATIONS = 150;
let seed = 1;
const random = (n) => (seed = seed * 48271 % 2147483647) % n;

function parse(text) {
  try {
    const number = util.parse(text, 'ZZ');
    return util.isValidNumber(number) ? number : null;
  } catch {
    return null;
  }
}

// Replaces, inserts or deletes a digit.
function vary(digits) {
  const at = random(digits.length), kind = random(6);
  return digits.slice(0, at) + (kind === 0 ? '' : random(10)) + digits.slice(at + (kind !== 1));
}

function* spellings(number, region) {
  const code = number.getCountryCode(), digits = util.getNationalSignificantNumber(number);
  const prefix = util.getNddPrefixForRegion(region, true);
  for (const format of [Format.E164, Format.INTERNATIONAL, Format.RFC3966]) {
    yield util.format(number, format);
  }
  yield `+${code} ${util.format(number, Format.NATIONAL)}`;
  yield `+${code} ${util.formatNationalNumberWithCarrierCode(number, '15')}`;
  if (prefix) yield* [`+${code} (${prefix})${digits}`, `+${code}${prefix}${digits}`];
  for (const zero of [0x660, 0x6f0, 0xff10]) {
    yield `+${code}${digits}`.replace(/\d/g, (d) => String.fromCodePoint(zero + Number(d)));
  }
}

const cases = [];
for (const region of util.getSupportedRegions()) {
  for (const type of Object.values(Type)) {
    let number = util.getExampleNumberForType(region, type);
    const mobile = type === Type.MOBILE;
    for (let i = 0; number && i < (mobile ? VARIATIONS : VARIATIONS / 10); i++) {
      const next = i ? parse(`+${number.getCountryCode()}` +
                             vary(util.getNationalSignificantNumber(number))) : number;
      if (!next) continue;
      number = next;
      for (const text of spellings(number, region)) {
        const parsed = parse(text);
        if (parsed?.equals(number)) {
          cases.push([text, util.format(number, Format.E164),
            util.getNumberType(number) === Type.MOBILE]);
        }
      }
    }
  }
}
console.log(JSON.stringify(cases));
