// The interface between the user interface and libquipu, which runs in a worker. client/quipu.h
// documents the behaviour and the errors of each method; the bridge documents only the differences.
//
// Times are Unix times in milliseconds. Any string that came from another user is untrusted.
import type {
  Attachment,
  Base64,
  BridgeMethods,
  Conversation as LibraryConversation,
  Device,
  Id,
  LibraryEvent,
  Message,
  Problem,
  State,
  TextRange,
  Upload,
} from '../../../../build/web-types';

// The build generates the types of the library's values from the tables in client/api/.
export type * from '../../../../build/web-types';

/** The rejection value of every method of `Engine`. */
export class EngineError extends Error {
  constructor(readonly problem: Problem) {
    super(problem.message);
  }
}

export interface Status {
  state: Exclude<State, 'standby'>;
  reason: Problem | null;
  account: Id | null;
  device: number;
}

/** The display data of an account or group. Unknown parts are empty. */
export interface Peer {
  id: Id;
  isGroup: boolean;
  /** The user has saved the account, with or without a name. */
  isContact: boolean;
  /** The phone number, if the key log has confirmed it. */
  number: string;
  /** The name that this user gave the account. */
  contactName: string;
  /** The account's own profile name, or the title of the group. */
  profileName: string;
  blocked: boolean;
  /** This account is no longer a member of the group. */
  left: boolean;
  picture: Base64;
}

export interface Draft {
  text: string;
  replyTo?: number;
  ranges?: TextRange[];
  /** QUIPU_SEND_MARKUP */
  markup?: boolean;
}

export type Query = Parameters<Engine['getMessages']>[0];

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

export type Conversation = LibraryConversation & Omit<Peer, 'picture'>;

/** The highest value of `mutedUntilMs`. */
export const FOREVER = Number.MAX_SAFE_INTEGER;

export type EngineEvent =
  | Extract<LibraryEvent, { type: 'presence' | 'typing' | 'security' | 'warning' }>
  | Extract<LibraryEvent, { type: 'progress' | 'history' | 'backup' | 'call' | 'callData' }>
  | { type: 'state'; status: Status }
  /** Messages that are new, and messages that changed. Excludes control messages. */
  | { type: 'messages'; added: Message[]; updated: Message[] }
  /** The timeline of a conversation, or of all if `id` is null, changed in bulk: read it again. */
  | { type: 'timeline'; id: Id | null }
  /** These conversations, or any if `ids` is null, changed for any reason, even a local call. */
  | { type: 'conversations'; ids: Id[] | null }
  /** Another account has reacted to a message of this one. See `reaction` of conversation `id`. */
  | { type: 'reaction'; id: Id }
  /** The result of getPeer() or getGroup() changed. */
  | { type: 'peer'; id: Id }
  /** The result of getUploads() changed. */
  | { type: 'uploads'; uploads: Upload[] };

/** The results that the bridge builds itself. */
interface Results {
  getStatus: Status;
  getValues: Record<string, string>;
  getDevices: Device[];
  exportHistory: Base64;
  importHistory: number;
  getPeer: Peer;
  getContacts: Omit<Peer, 'picture'>[];
  find: (Id | null)[];
  groupParseInvite: { group: Id; title: string };
  send: number;
  forward: number;
  pendingCount: number;
  getConversations: Conversation[];
  getConversation: Conversation;
  inspectFile: FileType;
  getUploads: Upload[];
  missingAttachments: number[];
  removeLocalCopies: number;
}

/**
 * The methods in the tables of client/web/bridge/, of which the worker wraps three. Each takes at most
 * one object. An AbortSignal makes one that needs the server fail with the code "canceled".
 */
export interface Engine extends Omit<
  BridgeMethods<Results>,
  'sendData' | 'readAttachment' | 'readOnce'
> {
  /** Encrypts the files, and resolves once the upload is durably queued. */
  sendFiles(
    params: { conversation: Id; files: OutgoingFile[]; viewOnce?: boolean } & Draft,
    signal?: AbortSignal,
  ): Promise<void>;
  /**
   * Returns the verified content of an attachment, and waits through network outages. The type of
   * the Blob is derived from the content, and is never one that a browser can execute.
   */
  download(params: { attachment: number }, signal?: AbortSignal): Promise<Blob>;
  /** Like download(), for a view-once message. The message is erased before this resolves. */
  openOnce(params: { message: number }, signal?: AbortSignal): Promise<Blob>;
  /**
   * Replaces the passphrase that encrypts the database key. An empty one means no app lock. Fails
   * with the code "passphrase" if `current` is wrong.
   */
  setAppLock(params: { current: string; passphrase: string }): Promise<void>;
}
