// The methods of the engine that concern attachments. See api.ts for the conventions.
import type { Attachment, Base64, Draft, Id, Storage, Upload } from './api';

/** QUIPU_ATTACHMENTS_MAX */
export const FILES_PER_MESSAGE = 10;

/** A file whose metadata has been removed, with the description that the recipient sees. */
export interface OutgoingFile extends Omit<Attachment, 'id' | 'object' | 'size' | 'state'> {
  data: Blob;
}

export interface FileType {
  /** Whether the content or the name indicates a format that can hold camera metadata. */
  kind: 'image' | 'video' | 'other';
  contentType: string;
  nameType: string;
}

export interface Transfers {
  /** `header` is the first 4,096 bytes of the file. */
  inspectFile(params: { name: string; header: Base64 }): Promise<FileType>;
  /** Encrypts the files, and resolves once the upload is durably queued. */
  sendFiles(
    params: { conversation: Id; files: OutgoingFile[] } & Draft,
    signal?: AbortSignal,
  ): Promise<void>;
  /** Oldest first. */
  getUploads(): Promise<Upload[]>;
  /** A failed upload is also tried again when the engine starts. */
  retryUpload(params: { upload: string }): Promise<void>;
  cancelUpload(params: { upload: string }): Promise<void>;
  /**
   * Returns the verified content of an attachment, and waits through network outages. The type of
   * the Blob is derived from the content, and is never one that a browser can execute.
   */
  download(params: { attachment: number }, signal?: AbortSignal): Promise<Blob>;
  /** Returns those of the attachments whose message was deleted or has expired. */
  missingAttachments(params: { attachments: number[] }): Promise<number[]>;
  /** The attachments on this device. If `low` is set, automatic downloads have paused. */
  getStorage(): Promise<Storage>;
}
