// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const QrCode = (_: { text: string; label: string }) => null;
/** Opens a dialog that scans a code with the camera or accepts a pasted one. */
export const scanCode = async (_title: string): Promise<string | undefined> => undefined;
