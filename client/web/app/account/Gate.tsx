// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
import { useSession } from '../state/session';
/** Shows its children once the engine is ready and has an account. */
export const Gate = (p: { children: React.ReactNode }) =>
  useSession((s) => s.status?.account) ? p.children : null;
