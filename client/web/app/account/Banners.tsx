// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const Banners = () => null;
