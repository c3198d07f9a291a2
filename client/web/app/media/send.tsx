// PLACEHOLDER
import type * as A from '../engine/api';
export type _ = A.Id;
/** Previews files and asks for a caption. Resolves to true once they are durably queued. */
export const sendFiles = async (_c: A.Id, _files: File[], _draft: A.Draft): Promise<boolean> =>
  false;
