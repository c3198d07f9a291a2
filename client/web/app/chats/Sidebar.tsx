// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const Sidebar = (_: { page: string }) => null;
