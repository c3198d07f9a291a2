// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const pickConversations = async (
  _title: string,
  _action: string,
): Promise<A.Id[] | undefined> => undefined;
