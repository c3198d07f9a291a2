// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
import type { MenuItem } from '../ui/Menu';
/** Pin, mute, archive and so on. */
export const conversationMenu = (_: A.Conversation): (MenuItem | false)[] => [];
