// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
/** Replaces the input row of the composer. Starts recording when it is mounted. */
export const VoiceRecorder = (_: {
  conversation: A.Id;
  replyTo?: number;
  onDone: (sent: boolean) => void;
}) => null;
