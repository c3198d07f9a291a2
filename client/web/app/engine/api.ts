// The interface between the user interface and libquipu, which runs in a worker. client/quipu.h
// documents the behaviour and the errors of each method; this file documents only the differences.
//
// Times are Unix times in milliseconds. Any string that came from another user is untrusted.
import type { TransferEvent, Transfers } from './attachments-api';

/** An account or group ID as 16 hex digits. A conversation has the ID of its peer. */
export type Id = string;
/** Binary data in standard base64. */
export type Base64 = string;
/** An opaque position in a timeline. */
export type Cursor = string;

/** The lower-case suffix of an `enum quipu_status` value. */
// prettier-ignore
export type ErrorCode =
  | 'invalid' | 'not_found' | 'exists' | 'denied' | 'busy' | 'storage' | 'version' | 'passphrase'
  | 'no_account' | 'stopped' | 'network' | 'timeout' | 'server' | 'verify' | 'challenge' | 'pin'
  | 'canceled';

export interface Problem {
  code: ErrorCode;
  /** Stable identifier of the cause, such as "not-member". */
  name: string;
  /** English text. */
  message: string;
}

/** The rejection value of every method of `Engine`. */
export class EngineError extends Error {
  constructor(readonly problem: Problem) {
    super(problem.message);
  }
}

export type State = 'no_account' | 'offline' | 'connecting' | 'syncing' | 'online' | 'stopped';

export interface Status {
  state: State;
  reason: Problem | null;
  account: Id | null;
  device: number;
}

export interface Privacy {
  receipts: boolean;
  presence: boolean;
  requests: boolean;
  discovery: boolean;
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

export interface Device {
  id: number;
  primary: boolean;
  current: boolean;
}

export interface Link {
  device: number;
  digits: string;
}

export interface SafetyNumber {
  digits: string;
  code: string;
  verified: boolean;
  changed: boolean;
}

export type Role = 'none' | 'member' | 'admin' | 'owner';
export type Rule = 'add' | 'info' | 'send' | 'approval';

export interface Group {
  id: Id;
  title: string;
  /** The actions that are reserved for admins. */
  rules: Rule[];
  timerS: number;
  role: Role;
  hasInvitation: boolean;
  members: { account: Id; role: Role; unapproved: boolean }[];
}

export interface GroupChange {
  // prettier-ignore
  action:
    | 'create' | 'add' | 'remove' | 'leave' | 'role' | 'info' | 'timer' | 'rules' | 'invite'
    | 'join' | 'erased' | 'reregistered' | 'approve';
  value: number;
  targets: Id[];
}

export interface Attachment {
  id: number;
  state: 'remote' | 'downloading' | 'stored' | 'requested' | 'unavailable';
  name: string;
  /** Claimed by the sender. */
  mediaType: string;
  size: number;
  width: number;
  height: number;
  durationMs: number;
  blurhash: string;
  thumbnail: Base64;
}

/** The record of a call. The message's author is the caller. */
export interface CallRecord {
  video: boolean;
  outcome: 'ringing' | 'answered' | 'missed' | 'declined' | 'busy' | 'failed';
  durationMs: number;
}

/** This device's call. See client/quipu_calls.h. */
export interface Call {
  /** The ID of its message. */
  id: number;
  state: 'outgoing' | 'ringing' | 'answering' | 'active' | 'ended';
  peer: Id;
  outgoing: boolean;
  video: boolean;
  outcome: CallRecord['outcome'];
  elsewhere: boolean;
}

// prettier-ignore
export type MessageKind =
  | 'text' | 'group_change' | 'timer' | 'undecryptable' | 'unsupported' | 'corrupt' | 'gap'
  | 'edit' | 'reaction' | 'delete' | 'call' | 'identity_change';
export type Delivery = 'incoming' | 'pending' | 'rejected' | 'sent' | 'delivered' | 'read';

export interface Message {
  id: number;
  conversation: Id;
  author: Id;
  kind: MessageKind;
  delivery: Delivery;
  /** Error name if the message was rejected, or if it was sent but may not have arrived. */
  problem: string;
  /** Why a pending message is not being sent, or "". See quipu_message.waiting. */
  waiting: string;
  /** Sorts the messages of a conversation into timeline order when compared as strings. */
  order: string;
  timeMs: number;
  expiresMs: number;
  timerS: number;
  /** Each mention appears as "@" and an account ID. */
  text: string;
  edited: boolean;
  forwarded: boolean;
  mentionsMe: boolean;
  deletedBy: Id | null;
  /** The message replied to or changed. Its `id` is 0 if it is not on this device. */
  target: { id: number; author: Id; excerpt: string } | null;
  mentions: Id[];
  attachments: Attachment[];
  reactions: { account: Id; emoji: string }[];
  receipts: { account: Id; read: boolean }[];
  change: GroupChange | null;
  call: CallRecord | null;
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

export interface Page {
  /** Oldest first. */
  items: Message[];
  /** Null if there are no more messages in that direction. */
  older: Cursor | null;
  newer: Cursor | null;
}

export interface Conversation extends Omit<Peer, 'picture'> {
  unread: number;
  /** ID of the oldest unread message, or 0. */
  firstUnread: number;
  /** Without thumbnails, and with at most 200 characters of text. */
  last: Message | null;
  request: boolean;
  invitation: boolean;
  /** An invitation that was declined or withdrawn. */
  lapsed: boolean;
  pinned: boolean;
  archived: boolean;
  /** 0 if not muted; at most FOREVER. */
  mutedUntilMs: number;
  timerS: number;
}

export const FOREVER = Number.MAX_SAFE_INTEGER;

export type EngineEvent =
  | TransferEvent
  | { type: 'state'; status: Status }
  /** Messages that are new, and messages that changed. Excludes control messages. */
  | { type: 'messages'; added: Message[]; updated: Message[] }
  /** The timeline of a conversation, or of all if `id` is null, changed in bulk: read it again. */
  | { type: 'timeline'; id: Id | null }
  /** These conversations, or any if `ids` is null, changed for any reason, even a local call. */
  | { type: 'conversations'; ids: Id[] | null }
  /** The result of getPeer() or getGroup() changed. */
  | { type: 'peer'; id: Id }
  | { type: 'presence'; id: Id; online: boolean; lastSeenMs: number }
  | { type: 'typing'; conversation: Id; id: Id; untilMs: number }
  | { type: 'security'; id: Id; problem: Problem }
  | { type: 'call'; call: Call }
  | { type: 'callData'; id: number; text: string }
  | { type: 'warning'; problem: Problem }
  | { type: 'history'; device: number; done: number; complete: boolean };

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
  getPrivacy: Remote<void, Privacy>;
  setPrivacy: Remote<Privacy>;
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
  getRelay: Remote<void, { urls: string[]; username: string; credential: string }>;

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
