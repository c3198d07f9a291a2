// Keyboard handling for the fields in which a message is written.
import type { KeyboardEvent } from 'react';
import { usePreferences } from '../preferences';

export const isTouchDevice = () => matchMedia('(pointer: coarse)').matches;

// Safari ends the composition before the keydown that confirms it, and marks that key with 229.
export const isComposing = ({ nativeEvent }: KeyboardEvent) =>
  nativeEvent.isComposing || nativeEvent.keyCode === 229;

export function isSendKey(event: KeyboardEvent): boolean {
  const { key, shiftKey, altKey, ctrlKey, metaKey } = event;
  if (key !== 'Enter' || isComposing(event)) return false;
  const enterSends = usePreferences.getState().enterSends && !isTouchDevice();
  return ctrlKey || metaKey || (enterSends && !shiftKey && !altKey);
}
