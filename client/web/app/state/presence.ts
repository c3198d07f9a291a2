// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
/** The accounts that are typing in a conversation. */
export const useTyping = (_: A.Id): A.Id[] => [];
