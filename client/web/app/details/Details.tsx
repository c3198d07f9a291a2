// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const Details = (_: { id: A.Id; page: string }) => null;
