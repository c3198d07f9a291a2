// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
export const Attachments = (_: { message: A.Message }) => null;
/** Such as "Photo" or a file name. */
export const describeAttachments = (_: A.Attachment[]): string => '';
