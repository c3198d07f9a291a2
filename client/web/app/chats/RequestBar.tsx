// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
/** Replaces the composer for a message request, a group invitation or a blocked contact. */
export const RequestBar = (_: { conversation: A.Conversation }) => null;
