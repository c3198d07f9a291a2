// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const SharedMedia = (_: { conversation: A.Id }) => null;
