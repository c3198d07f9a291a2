// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const CallButtons = (_: { conversation: A.Conversation }) => null;
/** The content of the bubble of a call record. */
export const CallEntry = (_: { message: A.Message }) => null;
export const describeCall = (_: A.Message): string => '';
