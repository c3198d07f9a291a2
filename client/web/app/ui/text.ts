// Defences against misleading text from other users.

// The embedding, override and isolate controls of Unicode Standard Annex #9.
const BIDI_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;

/** Removes the characters that can reverse text, as in "photo\u202egpj.exe". */
export const withoutBidiControls = (text: string): string => text.replace(BIDI_CONTROLS, '');

/** Makes a name safe to show on one line. */
export const plainName = (name: string): string =>
  withoutMarkFloods(withoutBidiControls(name))
    .replace(/[\p{Cc}\s]+/gu, ' ')
    .trim();

/** Keeps the direction of a name from affecting the sentence that it is inserted into. */
export const isolate = (name: string): string => `\u2068${plainName(name)}\u2069`;

/** Shortens runs of combining marks, which are slow to lay out and spill over other text. */
export const withoutMarkFloods = (text: string): string =>
  text.replace(/([\p{M}\p{Cf}]{8})[\p{M}\p{Cf}]+/gu, '$1');
