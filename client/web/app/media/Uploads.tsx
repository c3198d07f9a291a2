// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
/** The bubbles of the uploads in progress, which follow the last message. */
export const Uploads = (_: { conversation: A.Id }) => null;
