// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
/** Asks for an image file and scales it down for a profile or a group. */
export const choosePicture = async (): Promise<A.Base64 | undefined> => undefined;
