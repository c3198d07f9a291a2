// Keyboard handling for the fields in which a message is written.
import type { KeyboardEvent } from 'react';
import { usePreferences } from '../preferences';
import { isComposing } from '../ui/ime';

export const isTouchDevice = () => matchMedia('(pointer: coarse)').matches;

export function isSendKey(event: KeyboardEvent): boolean {
  const { key, shiftKey, altKey, ctrlKey, metaKey } = event;
  if (key !== 'Enter' || isComposing(event)) return false;
  const enterSends = usePreferences.getState().enterSends && !isTouchDevice();
  return ctrlKey || metaKey || (enterSends && !shiftKey && !altKey);
}
