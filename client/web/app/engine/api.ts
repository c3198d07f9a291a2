// The interface between the user interface and libquipu, which runs in a worker. client/quipu.h
// documents the behaviour and the errors of each method; this file documents only the differences.
//
// Times are Unix times in milliseconds. Any string that came from another user is untrusted.
import type {
  Base64,
  Conversation as LibraryConversation,
  Cursor,
  Device,
  Group,
  Id,
  LibraryEvent,
  Link,
  Message,
  Page,
  Problem,
  Relay,
  Role,
  Rule,
  SafetyNumber,
  Settings,
  State,
  Upload,
} from '../../../../build/web-types';
import type { Transfers } from './attachments-api';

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
  mentions?: Id[];
}

export interface Query {
  conversation?: Id;
  before?: Cursor;
  after?: Cursor;
  /** A message ID. The page has that message, and up to limit / 2 messages on each side. */
  around?: number;
  search?: string;
  attachmentsOnly?: boolean;
  limit?: number;
  textBudget?: number;
}

export type Conversation = LibraryConversation & Omit<Peer, 'picture'>;

/** The highest value of `mutedUntilMs`. */
export const FOREVER = Number.MAX_SAFE_INTEGER;

export type EngineEvent =
  | Extract<LibraryEvent, { type: 'presence' | 'typing' | 'security' | 'warning' }>
  | Extract<LibraryEvent, { type: 'progress' | 'history' | 'call' | 'callData' }>
  | { type: 'state'; status: Status }
  /** Messages that are new, and messages that changed. Excludes control messages. */
  | { type: 'messages'; added: Message[]; updated: Message[] }
  /** The timeline of a conversation, or of all if `id` is null, changed in bulk: read it again. */
  | { type: 'timeline'; id: Id | null }
  /** These conversations, or any if `ids` is null, changed for any reason, even a local call. */
  | { type: 'conversations'; ids: Id[] | null }
  /** The result of getPeer() or getGroup() changed. */
  | { type: 'peer'; id: Id }
  /** The result of getUploads() changed. */
  | { type: 'uploads'; uploads: Upload[] };

/**
 * Each method takes at most one object, which reaches client/web/bridge/ as JSON. Methods that need
 * the server also accept an AbortSignal, after which they fail with the code "canceled".
 */
type Local<P, R = void> = (params: P) => Promise<R>;
type Remote<P, R = void> = (params: P, signal?: AbortSignal) => Promise<R>;

export interface Engine extends Transfers {
  getStatus: Local<void, Status>;
  /** Connects, or skips the reconnection backoff. */
  connect: Local<void>;
  /** Encrypted storage for the application, local to this device. An empty value is deleted. */
  setValue: Local<{ key: string; value: string }>;
  getValues: Local<{ prefix: string }, Record<string, string>>;

  normalizeNumber: Local<{ number: string }, string>;
  registerStart: Remote<{ number: string; answer?: string }>;
  registerFinish: Remote<{ code: string; pin?: string; name: string }>;
  /** Ends this device's access on the server. The caller then wipes the local storage. */
  logout: Remote<void>;
  accessToken: Remote<void, string>;
  setRegistrationLock: Remote<{ pin: string | null }>;
  getPrivacy: Remote<void, Settings>;
  setPrivacy: Remote<Settings>;
  /** An absent field keeps that part, and an empty picture removes it. */
  setProfile: Remote<{ name?: string; picture?: Base64 }>;

  getDevices: Local<void, Device[]>;
  refreshDevices: Remote<void>;
  removeDevice: Remote<{ device: number }>;
  linkInvitation: Local<void, string>;
  linkRequest: Remote<{ invitation: string; name: string }, string>;
  linkAwait: Remote<void, Link>;
  linkApprove: Remote<{ code: string }, Link>;

  getPeer: Local<{ id: Id }, Peer>;
  getContacts: Local<void, Omit<Peer, 'picture'>[]>;
  refreshContacts: Remote<void>;
  refreshProfile: Remote<{ account: Id }>;
  setContact: Local<{ account: Id; name: string | null }>;
  block: Remote<{ account: Id; blocked: boolean }>;
  find: Remote<{ numbers: string[] }, (Id | null)[]>;
  refreshKeys: Remote<{ account: Id }>;
  getSafetyNumber: Local<{ account: Id }, SafetyNumber>;
  verify: Local<{ account: Id; code?: string }>;

  getGroup: Local<{ group: Id }, Group>;
  groupCreate: Remote<{ title: string; picture?: Base64; members: Id[] }, Id>;
  groupAdd: Remote<{ group: Id; accounts: Id[] }>;
  groupRemove: Remote<{ group: Id; accounts: Id[] }>;
  groupLeave: Remote<{ group: Id }>;
  groupSetRole: Remote<{ group: Id; account: Id; role: Role }>;
  groupSetRule: Remote<{ group: Id; rule: Rule; adminsOnly: boolean }>;
  groupSetTimer: Remote<{ group: Id; seconds: number }>;
  groupSetInfo: Remote<{ group: Id; title?: string; picture?: Base64 }>;
  groupApprove: Remote<{ group: Id; account: Id }>;
  groupInvite: Remote<{ group: Id; replace: boolean }, string>;
  groupRevokeInvite: Remote<{ group: Id }>;
  /** The title is claimed by the author of the code. Only groupJoin() checks that it works. */
  groupParseInvite: Local<{ code: string }, { group: Id; title: string }>;
  groupJoin: Remote<{ code: string }, Id>;
  answerInvitation: Remote<{ group: Id; accept: boolean }>;

  /** Returns the ID of the message, once it is durably queued. */
  send: Local<{ conversation: Id } & Draft, number>;
  forward: Local<{ message: number; conversation: Id }, number>;
  edit: Local<{ message: number } & Draft>;
  react: Local<{ message: number; emoji: string }>;
  /** This and the next cancel a message that is still pending. */
  deleteForEveryone: Local<{ message: number }>;
  deleteLocally: Local<{ message: number }>;
  /** Deletes the messages of a conversation from this device, except for queued ones. */
  clearConversation: Local<{ conversation: Id }>;
  pendingCount: Local<void, number>;
  getMessages: Local<Query, Page>;
  getMessage: Local<{ message: number }, Message>;

  startCall: Local<{ account: Id; video: boolean }>;
  answerCall: Local<{ id: number }>;
  endCall: Local<{ id: number; failed?: boolean }>;
  sendCallData: Local<{ id: number; text: string }>;
  getRelay: Remote<void, Relay>;

  getConversations: Local<void, Conversation[]>;
  /** Returns an empty conversation if there is none with this ID yet. */
  getConversation: Local<{ conversation: Id }, Conversation>;
  /** See quipu_mark_read(). Sends read receipts if the privacy settings allow it. */
  markRead: Local<{ conversation: Id; seen?: number[] }>;
  setMuted: Local<{ conversation: Id; untilMs: number }>;
  setPinned: Local<{ conversation: Id; on: boolean }>;
  setArchived: Local<{ conversation: Id; on: boolean }>;
  setTimer: Local<{ account: Id; seconds: number }>;
  watchPresence: Local<{ accounts: Id[] }>;
  setForeground: Local<{ foreground: boolean }>;
  typing: Local<{ conversation: Id }>;
}
