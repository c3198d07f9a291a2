// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
/** One line that summarizes any kind of message. */
export const MessagePreview = (_: { message: A.Message }) => null;
export const Ticks = (_: { message: A.Message }) => null;
