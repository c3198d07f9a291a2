// Keys that belong to an input method.
import type { KeyboardEvent } from 'react';

// Safari ends the composition before the keydown that confirms it, and marks that key with 229.
export const isComposing = ({ nativeEvent }: KeyboardEvent) =>
  nativeEvent.isComposing || nativeEvent.keyCode === 229;
