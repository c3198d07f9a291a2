/* libquipu: the client library of the Quipu messenger. docs/writing-a-client.md is the tutorial.
 * The headers beside this one cover further topics, such as devices, attachments, polls and calls.
 *
 * A struct quipu is one device of one account. It keeps the keys and the message history in an
 * encrypted database, and does the following without help from the application: reconnecting,
 * renewing its access token, retransmitting, managing encryption sessions, expiring messages,
 * and fetching state that it has missed.
 *
 *   struct quipu *q;
 *   quipu_open(&q, &(struct quipu_options){ .directory = dir, .on_event = on_event }, &error);
 *   quipu_connect(q);
 *   quipu_send(q, bob, &(struct quipu_draft){ .text = "Hello" }, NULL, &error);
 *   while (running)
 *           quipu_poll(q, -1);
 *   quipu_close(q);
 *
 * Conventions
 *
 * Local calls end with a struct quipu_error argument, which may be NULL. They need no network,
 * and return QUIPU_OK or a negative enum quipu_status. Their changes are durable on return,
 * except within a batch (quipu_batch_begin()), and reach the server when it is available.
 *
 * Operations end with a struct quipu_op argument. They need the server, and complete later.
 * Input arguments are copied. Output arguments must stay valid until completion.
 *
 * Any call that uses the database can fail with QUIPU_ERR_STORAGE or QUIPU_ERR_BUSY, and any
 * that needs an account with QUIPU_ERR_NO_ACCOUNT. Any operation can also fail with
 * QUIPU_ERR_NETWORK, QUIPU_ERR_SERVER or QUIPU_ERR_STOPPED. Comments list only other errors.
 *
 * A result that is returned through a pointer to a pointer belongs to the caller, who releases
 * it, with everything that it points to, by one call of quipu_free(). Strings are
 * NUL-terminated UTF-8, and are never NULL in results. Text from other users may contain
 * control characters. Times are Unix times in milliseconds. Account IDs and group IDs share one
 * 64-bit space; a conversation has the ID of the other account or of the group.
 *
 * A struct quipu must be used by one thread at a time. The library aborts if memory runs out.
 *
 * Several processes may open the same directory. All of them can read, send messages and
 * receive message events. One at a time holds the keys and the connection, and hands them over
 * when another needs them; that call then blocks for up to QUIPU_BUSY_MS. The holder hands over
 * only while it polls, so one thread must not open the same directory twice. */
#ifndef QUIPU_CLIENT_QUIPU_H
#define QUIPU_CLIENT_QUIPU_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define QUIPU_TEXT_MAX 32768	 /* bytes in a message */
#define QUIPU_REACTION_MAX 64	 /* bytes in a reaction */
#define QUIPU_NAME_MAX 128	 /* bytes in the name of a contact, profile or group */
#define QUIPU_LABEL_MAX 120	 /* bytes in a label */
#define QUIPU_PICTURE_MAX 12288	 /* bytes in the picture of a profile or group */
#define QUIPU_ATTACHMENTS_MAX 10 /* files in a message */
#define QUIPU_RANGES_MAX 256	 /* formatted ranges and mentions in a message */
#define QUIPU_PAGE_MAX 1000	 /* messages in a page */
#define QUIPU_KEY_MAX 256	 /* bytes in the key of an application value */
#define QUIPU_VALUE_MAX 262144	 /* bytes in an application value */
#define QUIPU_GATEWAYS_MAX 8
#define QUIPU_NUMBER_SIZE 17 /* buffer for a phone number in E.164 format */
#define QUIPU_BUSY_MS 30000  /* longest wait for another process */

struct quipu;

/* Returns the version of the library, such as "0.1.0". */
const char *quipu_version(void);

/* Wipes and frees a result. Accepts NULL. */
void quipu_free(void *result);

/* Returns true if `id` identifies a group rather than an account. */
bool quipu_is_group(uint64_t id);

/* ---- Errors and operations --------------------------------------------------------------- */

enum quipu_status {
	QUIPU_OK = 0,
	QUIPU_ERR_INVALID = -1,	   /* an argument is malformed or exceeds a limit */
	QUIPU_ERR_NOT_FOUND = -2,  /* no such contact, group, message, device or file */
	QUIPU_ERR_EXISTS = -3,	   /* the name, account or file already exists */
	QUIPU_ERR_DENIED = -4,	   /* this account or device is not allowed to do that */
	QUIPU_ERR_BUSY = -5,	   /* another process or operation is in the way; retry later */
	QUIPU_ERR_STORAGE = -6,	   /* a local file cannot be read or written, or the disk is full */
	QUIPU_ERR_VERSION = -7,	   /* a file or code has an unsupported format */
	QUIPU_ERR_PASSPHRASE = -8, /* the passphrase is missing or wrong */
	QUIPU_ERR_NO_ACCOUNT = -9, /* register or link this device first */
	QUIPU_ERR_STOPPED = -10,   /* the device is in QUIPU_STATE_STOPPED */
	QUIPU_ERR_NETWORK = -11,   /* no gateway responded; the outcome is unknown */
	QUIPU_ERR_TIMEOUT = -12,
	QUIPU_ERR_SERVER = -13,	   /* the server rejected the request; see `name` */
	QUIPU_ERR_VERIFY = -14,	   /* a cryptographic check failed */
	QUIPU_ERR_CHALLENGE = -15, /* see quipu_register_start() */
	QUIPU_ERR_PIN = -16,	   /* see quipu_register_finish() */
	QUIPU_ERR_CANCELED = -17,  /* by quipu_cancel() */
};

struct quipu_error {
	int code;	   /* enum quipu_status */
	char name[40];	   /* stable identifier of the cause, such as "not-member" */
	char message[400]; /* English text with the operation, the object and the cause */
};

/* Returns an English explanation of an error name or of quipu_message.problem, or the argument
 * itself if there is none. */
const char *quipu_explain(const char *name);

/* An operation in progress. The caller allocates it and sets the first two fields, and keeps it
 * valid until `finished` is true or quipu_close() is called. Until then, it must not be passed
 * to another function that starts an operation.
 *
 * A function that starts an operation returns QUIPU_OK if it did. Otherwise it sets `finished`
 * and `error` and returns the error code, and `done` is not called. */
struct quipu_op {
	void (*done)(struct quipu_op *op); /* optional; called like an event callback */
	void *arg;
	bool finished;
	struct quipu_error error; /* its code is QUIPU_OK on success */
};

/* Abandons an operation without calling `done`. The server may still carry it out. */
void quipu_cancel(struct quipu *q, struct quipu_op *op);

/* ---- Opening and running ----------------------------------------------------------------- */

struct quipu_event;

struct quipu_options {
	/* Directory of the device's files (docs/reference/disk-format.md). NULL keeps everything
	 * in memory, which is useful in tests. */
	const char *directory;
	/* Create the directory if it holds no device. This requires `gateways`. */
	bool create;
	/* Protects the key of the database. It is fixed when the directory is created. */
	const char *passphrase;
	/* URLs of the server, such as "wss://chat.example.org/quipu". They replace the stored
	 * ones, permanently if `create` is set. The usual proxy environment variables apply. */
	const char *const *gateways;
	unsigned n_gateways;
	const char *ca_file; /* PEM file of a private CA, or NULL; stored like `gateways` */
	const char *agent;   /* name of the application, like an HTTP User-Agent; optional */
	/* Name of a durable position in the history, such as "bot". Each run then receives
	 * QUIPU_EVENT_MESSAGE for every message after that position, which only quipu_acknowledge()
	 * advances. A new name starts at the end of the history, as does NULL. */
	const char *consumer;
	bool send_receipts; /* confirm the delivery of messages from contacts */
	/* Called from quipu_poll(), quipu_wait() or `uv_loop`. The event is valid only during the
	 * call. It may call any function except those two and quipu_close(). */
	void (*on_event)(struct quipu *q, const struct quipu_event *event, void *arg);
	void *arg;
	/* A uv_loop_t that the application runs, or NULL for a private loop. */
	void *uv_loop;
	/* How long to wait for another process to hand the device over; 0 means QUIPU_BUSY_MS. */
	unsigned handover_ms;
	/* If the disk is full or read-only, open the device for reading instead of failing. Until
	 * it is reopened, calls that need to write then fail with QUIPU_ERR_STORAGE. */
	bool allow_read_only;
};

/* Opens a device without connecting. The time and memory needed do not depend on the size of the
 * history. Errors: QUIPU_ERR_NO_ACCOUNT if the directory holds no device and `create` is false,
 * QUIPU_ERR_PASSPHRASE, QUIPU_ERR_VERSION, and QUIPU_ERR_INVALID for a bad URL or CA file. */
int quipu_open(struct quipu **out, const struct quipu_options *options, struct quipu_error *error);

/* Commits, cancels all operations and frees the device. Unsent messages stay queued for the next
 * run. With `uv_loop`, run the loop afterwards to let handles close. Accepts NULL. */
void quipu_close(struct quipu *q);

/* Connects, and stays connected. If already called, skips the reconnection backoff. */
void quipu_connect(struct quipu *q);

/* Reports that the connection may be dead, or the network back: the system has woken up, the
 * network has changed, or the user has returned to the application. The library sends one ping and
 * replaces a dead connection within seconds, or skips the reconnection backoff. It does the same
 * by itself after an unanswered request, and after a resume or an address change that Linux
 * reports. It neither starts connecting nor revives a stopped device. */
void quipu_check_connection(struct quipu *q);

/* Acknowledges the received messages and closes the connection. Completes within 2 seconds. */
int quipu_disconnect(struct quipu *q, struct quipu_op *op);

/* Releases the device until the next poll. Call it just before the process is suspended, because
 * other processes cannot take the device from a suspended one. Returns false if it must be called
 * again later: within a callback or batch, or during an operation that cannot be interrupted. */
bool quipu_release(struct quipu *q);

/* Connects, and completes once all waiting messages are received and decrypted, and the server
 * has accepted or rejected all queued ones. It waits through network outages, but not for a
 * conversation that cannot take messages now (quipu_message.waiting). quipu_pending_count() shows
 * whether any remain. */
int quipu_sync(struct quipu *q, struct quipu_op *op);

/* Waits up to timeout_ms (-1 for no limit) for network activity, processes it and delivers
 * events. It may return earlier without any event. */
void quipu_poll(struct quipu *q, int timeout_ms);

/* Calls quipu_poll() until the operation has finished, and returns its error code. After
 * timeout_ms (-1 for no limit) it cancels the operation with QUIPU_ERR_TIMEOUT. */
int quipu_wait(struct quipu *q, struct quipu_op *op, int timeout_ms);

/* Defers the disk flush of the local calls in between, which makes bulk sending much faster. If
 * quipu_batch_end() fails, assume that none of the calls took effect. Batches nest. Do not poll
 * or wait within one. The calls made in event callbacks are batched automatically. */
void quipu_batch_begin(struct quipu *q);
int quipu_batch_end(struct quipu *q, struct quipu_error *error);

enum quipu_state {
	QUIPU_STATE_NO_ACCOUNT, /* neither registered nor linked */
	QUIPU_STATE_OFFLINE,	/* not connected; after quipu_connect(), waiting to retry */
	QUIPU_STATE_CONNECTING,
	QUIPU_STATE_SYNCING, /* receiving the messages that arrived while offline */
	QUIPU_STATE_ONLINE,
	QUIPU_STATE_STANDBY, /* another process holds the connection on behalf of this one */
	/* The user must act, and sending fails. The error name gives the cause:
	 *   "rollback"        the directory was restored from an older copy (permanent)
	 *   "device-removed"  the device was removed from its account, or the server has lost it
	 *   "device-unknown"  the same, noticed only after its access token had expired
	 *   "keys-displaced"  after a restore, the account has other keys (permanent)
	 *   "token"           the server rejects the device's credentials
	 *   "ahead"           the server has lost messages that this device has received
	 *   "elsewhere"       a copy of this device has connected
	 * quipu_connect() retries unless the cause is permanent. Registering or linking again
	 * recovers from any of them, and keeps the history. */
	QUIPU_STATE_STOPPED,
};

/* Returns the state. `reason`, which may be NULL, receives the cause of QUIPU_STATE_STOPPED or of
 * QUIPU_STATE_OFFLINE, and otherwise QUIPU_OK. */
enum quipu_state quipu_state(struct quipu *q, struct quipu_error *reason);
const char *quipu_state_name(enum quipu_state state);

/* Values are encrypted storage for the application, such as for drafts. They need no account, stay
 * on this device, and are not part of a backup. */
struct quipu_value {
	const char *key, *data;
	size_t size; /* of `data`, which is followed by a NUL */
};
struct quipu_values {
	size_t n;
	const struct quipu_value *items;
};
/* Stores a value, or deletes it if `size` is 0. Error: QUIPU_ERR_INVALID. */
int quipu_set_value(struct quipu *q, const char *key, const void *data, size_t size,
		    struct quipu_error *error);
/* Lists the values whose keys start with `prefix`, in no particular order. It decrypts them all. */
int quipu_get_values(struct quipu *q, const char *prefix, struct quipu_values **values,
		     struct quipu_error *error);

/* ---- Account ----------------------------------------------------------------------------- */

struct quipu_account {
	uint64_t id; /* 0 in QUIPU_STATE_NO_ACCOUNT */
	uint32_t device;
	const char *name;    /* as given when this device was set up */
	const char *gateway; /* the first gateway URL */
	const char *const *gateways;
	unsigned n_gateways;
	const char *ca_file; /* empty if there is none */
	bool operator_token; /* it was set up by quipu_login(), rather than registered or linked */
};
/* Describes this device. The result is borrowed until the next call into the library. */
const struct quipu_account *quipu_account(struct quipu *q);

/* Converts a phone number in international format, however punctuated, to E.164. The server
 * applies the same rules. Error: QUIPU_ERR_INVALID. */
int quipu_normalize_number(const char *number, char e164[QUIPU_NUMBER_SIZE],
			   struct quipu_error *error);

/* Asks the server to send a verification code to `number` by SMS. `language` is the user's BCP 47
 * tag, such as "pt-BR"; NULL or an unknown one means English. Errors: QUIPU_ERR_INVALID;
 * QUIPU_ERR_EXISTS if the device has an account and is not stopped; QUIPU_ERR_CHALLENGE, in which
 * case show the error message and repeat the call with the user's `answer` (otherwise NULL). */
int quipu_register_start(struct quipu *q, const char *number, const char *language,
			 const char *answer, struct quipu_op *op);

/* Creates the account, or takes it over from the number's earlier devices, and publishes this
 * device's keys. `name` becomes the profile name. Errors: QUIPU_ERR_INVALID for a wrong code;
 * QUIPU_ERR_PIN if the number has a registration lock and `pin` is NULL or wrong; QUIPU_ERR_EXISTS
 * with the name "backup-exists" until quipu_register_restore() is called (quipu_backup.h). After
 * each of these, the call may be repeated. */
int quipu_register_finish(struct quipu *q, const char *code, const char *pin, const char *name,
			  struct quipu_op *op);

/* Uses an access token that the server's operator issued, instead of registering, or replaces
 * such a token, in which case `name` may be NULL. Errors: QUIPU_ERR_INVALID for a malformed token,
 * QUIPU_ERR_EXISTS if it is for a different device than this one. */
int quipu_login(struct quipu *q, const char *token, const char *name, struct quipu_error *error);

/* Checks that the token's device was not set up elsewhere, for example by `quipuctl invite`: a
 * token cannot replace that device's keys. It changes nothing on the server, so it can run on an
 * in-memory device before a directory is created. Error: QUIPU_ERR_EXISTS. */
int quipu_check_login(struct quipu *q, struct quipu_op *op);

/* Removes this device from its account and stops it for good; the application can then delete its
 * directory. Queued messages are not sent. Succeeds if the device was removed already. The account
 * and its other devices remain. After the primary device has logged out, no device can link or
 * remove others until the number is registered again. */
int quipu_logout(struct quipu *q, struct quipu_op *op);

/* Erases the account on the server for good, with its backup, and releases its phone number. All
 * its devices stop, and keep their data until the application deletes it. Error: QUIPU_ERR_DENIED
 * unless this is the primary device. */
int quipu_delete_account(struct quipu *q, struct quipu_op *op);

/* Move the account to another phone number, in the same two steps as a registration. Its contacts,
 * groups, keys and backup stay. Errors: as for those steps; QUIPU_ERR_DENIED unless this is the
 * primary device; QUIPU_ERR_EXISTS with the name "number-taken" if another account has it. After
 * "number-unconfirmed", a cancellation or a crash, the device learns the outcome in the background,
 * and completes the change unless its verification has expired. It then reports the security event
 * "number-moved" or "number-kept". */
int quipu_change_number_start(struct quipu *q, const char *number, const char *language,
			      const char *answer, struct quipu_op *op);
int quipu_change_number_finish(struct quipu *q, const char *code, struct quipu_op *op);

/* Obtains an access token for the application's own requests to the REST API. */
int quipu_access_token(struct quipu *q, char **token, struct quipu_op *op);

/* Sets the registration lock PIN, 4 to 64 printable ASCII characters, or removes it if `pin` is
 * NULL. Errors: QUIPU_ERR_INVALID; QUIPU_ERR_DENIED unless this is the primary device. */
int quipu_set_registration_lock(struct quipu *q, const char *pin, struct quipu_op *op);

/* Privacy settings. They apply to all devices of the account. */
struct quipu_settings {
	bool receipts;	/* send read receipts, and see new ones */
	bool presence;	/* share and see online status and typing */
	bool requests;	/* treat messages from non-contacts as requests */
	bool discovery; /* be found by phone number, and show it in one-to-one messages */
};
/* Fetches the settings. `receipts` is the value that the account's devices have exchanged, and the
 * server's only as long as this device has received none. */
int quipu_get_settings(struct quipu *q, struct quipu_settings *settings, struct quipu_op *op);

enum quipu_setting {
	QUIPU_SETTING_RECEIPTS,
	QUIPU_SETTING_PRESENCE,
	QUIPU_SETTING_REQUESTS,
	QUIPU_SETTING_DISCOVERY,
};
/* Changes one setting, and keeps what other devices have set for the rest. Takes the device lock.
 * The other devices learn `receipts` from a message, so this one must connect afterwards. */
int quipu_set_setting(struct quipu *q, enum quipu_setting setting, bool on, struct quipu_op *op);

/* A small image, usually WebP. See quipu_make_picture(). */
struct quipu_picture {
	const uint8_t *data;
	size_t size; /* 0 if there is no picture; at most QUIPU_PICTURE_MAX */
};

/* How an account presents itself. Only those who receive its messages can decrypt this. */
struct quipu_profile {
	const char *name; /* chosen by the account itself, so it proves nothing */
	struct quipu_picture picture;
};
/* Returns the latest profile received for an account, which may be this one. Error:
 * QUIPU_ERR_NOT_FOUND. */
int quipu_get_profile(struct quipu *q, uint64_t account, struct quipu_profile **profile,
		      struct quipu_error *error);
/* Fetches an account's profile now. That otherwise happens when a message announces a change. */
int quipu_refresh_profile(struct quipu *q, uint64_t account, struct quipu_op *op);
/* Publishes this account's profile. A NULL argument keeps that part. Error: QUIPU_ERR_INVALID. */
int quipu_set_profile(struct quipu *q, const char *name, const struct quipu_picture *picture,
		      struct quipu_op *op);

/* ---- Contacts ---------------------------------------------------------------------------- */

struct quipu_contact {
	uint64_t account;
	const char *name; /* chosen by this user and shared by the user's devices; may be empty */
	bool saved;	  /* by quipu_set_contact() */
	bool blocked;
};
struct quipu_contacts {
	size_t n;
	const struct quipu_contact *items;
};
/* Lists the accounts that are saved or blocked, sorted by name. */
int quipu_get_contacts(struct quipu *q, struct quipu_contacts **contacts,
		       struct quipu_error *error);
/* Fetches the block list, which another device may have changed. */
int quipu_refresh_contacts(struct quipu *q, struct quipu_op *op);

/* Saves an account as a contact, or removes it if `name` is NULL. The name may be empty, and need
 * not be unique. The server is told to accept a contact's messages unless it is blocked, so this
 * also accepts a message request. Error: QUIPU_ERR_INVALID. */
int quipu_set_contact(struct quipu *q, uint64_t account, const char *name,
		      struct quipu_error *error);

/* Blocks an account, or unblocks it. Error: QUIPU_ERR_INVALID for a group or this account. */
int quipu_block(struct quipu *q, uint64_t account, bool blocked, struct quipu_op *op);

/* Returns the name of a contact or group, "me" for this account, or else the ID as 16 hex digits.
 * The results are unique: contacts with the same name become "NAME (ID)", and a group whose title
 * is taken, or was chosen by a non-contact, gets the suffix "-group". They can therefore change, so
 * store IDs rather than names. The result stays valid during the next seven calls of this
 * function. */
const char *quipu_name(struct quipu *q, uint64_t id);
/* The inverse of quipu_name() and of quipu_get_number(). Errors: QUIPU_ERR_NOT_FOUND;
 * QUIPU_ERR_INVALID if several contacts have the name. */
int quipu_resolve(struct quipu *q, const char *name, uint64_t *id, struct quipu_error *error);

/* ---- Messages ---------------------------------------------------------------------------- */

enum quipu_message_kind {
	QUIPU_MESSAGE_TEXT,	    /* text, attachments or both */
	QUIPU_MESSAGE_GROUP_CHANGE, /* see `change` */
	QUIPU_MESSAGE_TIMER,	    /* the author set the conversation's timer to `timer_s` */
	/* Decryption failed. The sender was asked to resend it, which updates this message. */
	QUIPU_MESSAGE_UNDECRYPTABLE,
	/* It was decrypted, but is malformed or needs a newer version of the library. That version
	 * decodes it, and causes QUIPU_EVENT_UPDATED. */
	QUIPU_MESSAGE_UNSUPPORTED,
	QUIPU_MESSAGE_CORRUPT, /* its copy in the local database is damaged */
	/* The server deleted inbox records `inbox_number` to `gap_end` before this device fetched
	 * them, and some may have been messages. Their senders are unknown, so the conversation
	 * is 0. */
	QUIPU_MESSAGE_GAP,
	/* Control messages, which are applied to their `target`. See QUIPU_QUERY_CONTROL. */
	QUIPU_MESSAGE_EDIT,
	QUIPU_MESSAGE_REACTION,
	QUIPU_MESSAGE_DELETE,
	/* The author's safety number changed. Each device records this when it notices. */
	QUIPU_MESSAGE_IDENTITY_CHANGE,
	QUIPU_MESSAGE_CALL,	   /* see `call` */
	QUIPU_MESSAGE_CALL_STATUS, /* a control message that updates a call */
	QUIPU_MESSAGE_PIN,	   /* control messages; see quipu_pin_message() */
	QUIPU_MESSAGE_UNPIN,
	/* quipu_kinds.h describes the rest. The last three are control messages. */
	QUIPU_MESSAGE_POLL,
	QUIPU_MESSAGE_LOCATION,
	QUIPU_MESSAGE_CARD,
	QUIPU_MESSAGE_VIEW_ONCE,
	QUIPU_MESSAGE_VOTE,
	QUIPU_MESSAGE_POLL_CLOSE,
	QUIPU_MESSAGE_OPENED,
};

enum quipu_delivery {
	QUIPU_DELIVERY_INCOMING, /* sent by another account */
	QUIPU_DELIVERY_PENDING,	 /* queued on this device */
	QUIPU_DELIVERY_REJECTED, /* without effect, unless `problem` is "outcome-unknown" */
	QUIPU_DELIVERY_SENT,	 /* stored durably by the server */
	QUIPU_DELIVERY_DELIVERED,
	QUIPU_DELIVERY_READ, /* in a group, by at least one member; see `receipts` */
};

/* The values of `action` are those of the group change format (docs/reference/protocol.md). A
 * join, leave, approve or remove with `value` 1 makes, withdraws, grants or denies a request. */
enum quipu_group_action {
	QUIPU_GROUP_CREATE = 1,
	QUIPU_GROUP_ADD,
	QUIPU_GROUP_REMOVE,
	QUIPU_GROUP_LEAVE,
	QUIPU_GROUP_ROLE,   /* `value` is the enum quipu_role of the targets */
	QUIPU_GROUP_INFO,   /* the title, the picture or the description */
	QUIPU_GROUP_TIMER,  /* `value` is in seconds */
	QUIPU_GROUP_RULES,  /* `value` has the enum quipu_rule bits */
	QUIPU_GROUP_INVITE, /* `value` is 1 if a code was created and 0 if it was revoked */
	QUIPU_GROUP_JOIN,
	/* The next two are unproven statements of the server about the message's author. */
	QUIPU_GROUP_EVICTED = 12, /* it was removed, as after an erasure */
	QUIPU_GROUP_REREGISTERED,
	QUIPU_GROUP_APPROVE,
};
/* A verified change to a group, which the message's author has signed unless it is a statement. */
struct quipu_group_change {
	enum quipu_group_action action;
	uint32_t epoch, value;
	/* Signed with another identity key than that of the author's safety number, or by a device
	 * that had been removed. Show this. */
	bool other_key;
	size_t n_targets;
	const uint64_t *targets;
};

enum quipu_attachment_state {
	QUIPU_ATTACHMENT_REMOTE,      /* not on this device, and not downloaded automatically now */
	QUIPU_ATTACHMENT_DOWNLOADING, /* or waiting for its turn, or for a connection */
	QUIPU_ATTACHMENT_STORED,      /* on this device, until its message is deleted or expires */
	QUIPU_ATTACHMENT_REQUESTED,   /* gone from the server; other devices were asked for it */
	QUIPU_ATTACHMENT_UNAVAILABLE, /* no device has supplied it; reading it tries again */
};
const char *quipu_attachment_state_name(enum quipu_attachment_state state);

struct quipu_attachment {
	uint64_t id; /* local and stable, from 1; see quipu_attachments.h */
	enum quipu_attachment_state state;
	const char *name, *media_type;
	uint64_t size;			     /* bytes */
	uint32_t width, height, duration_ms; /* 0 if not applicable */
	const char *blurhash;
	struct quipu_picture thumbnail;
	uint8_t object[16]; /* ID of the encrypted object when it was sent */
};

struct quipu_reaction {
	uint64_t account;
	const char *emoji;
};
struct quipu_receipt {
	uint64_t account;
	bool read; /* false if only delivered */
};

/* The values are those of the content format. */
enum quipu_style {
	QUIPU_STYLE_MENTION = 1,
	QUIPU_STYLE_BOLD,
	QUIPU_STYLE_ITALIC,
	QUIPU_STYLE_STRIKETHROUGH,
	QUIPU_STYLE_CODE,
};
/* A part of a text that is formatted, or mentions an account.
 *
 * The ranges of a message are sorted by start, and consist of whole characters. Two of one style
 * never overlap, and none starts or ends inside a mention. The text of a mention is "@" and the
 * account ID in 16 hex digits; show the reader's name for the account instead. */
struct quipu_range {
	enum quipu_style style;
	uint32_t start, length; /* in bytes */
	uint64_t account;	/* of a mention; otherwise 0 */
};

/* A message in its current form, with all edits, reactions and deletions applied. */
struct quipu_message {
	uint64_t id; /* local and stable; increases in the order of storing */
	uint64_t conversation, author;
	uint32_t device; /* of the author */
	uint8_t mid[16]; /* identifies the message on all devices, together with the author */
	enum quipu_message_kind kind;
	enum quipu_delivery delivery;
	/* Why it was rejected, or stays undecryptable; see quipu_explain(). A text from this device
	 * gets "unconfirmed" if it has no receipt after 30 days, when the server has dropped it,
	 * or as soon as its recipient registers again. So does a removed device's text that a
	 * restore of the server may have lost.
	 * A sent message gets "not-resent" if a recipient may lack it and it cannot be resent. */
	const char *problem;
	/* Why a pending message waits, or ""; see quipu_explain(). A change causes
	 * QUIPU_EVENT_TIMELINE, and QUIPU_EVENT_UPDATED for the oldest such message. The wait
	 * behind the conversation's lost messages ("restoring") causes no event of its own. */
	const char *waiting;
	uint64_t lamport;    /* Lamport timestamp, which orders the timeline; 0 while pending */
	uint64_t position;   /* the timeline is sorted by (position, author, id) */
	uint64_t time_ms;    /* by the server's clock, or the local one while pending */
	uint64_t expires_ms; /* when it disappears; 0 if no timer is running */
	uint32_t timer_s;
	const char *text; /* to be shown with its `ranges`; it has no formatting markers */
	size_t text_size; /* in bytes; the text may contain NUL */
	bool edited, forwarded;
	bool control;	  /* only QUIPU_QUERY_CONTROL lists it, whatever its kind */
	bool notice;	  /* it reports an event, such as a group change, and is never unread */
	bool composed;	  /* a user wrote it, so it can be answered, reacted to and deleted */
	bool resent;	  /* it was undecryptable, until its author sent it again */
	bool request;	  /* from a non-contact, and not yet accepted by saving or answering it */
	bool played;	  /* see quipu_mark_played() */
	bool starred;	  /* see quipu_star_message() */
	bool invitation;  /* arrived while its group was a pending invitation */
	bool mentions_me; /* a range mentions this account, and it is not forwarded */
	uint64_t deleted_by; /* the author or a group admin; 0 unless deleted for everyone */
	uint64_t pinned_by;  /* 0 unless it is pinned; see quipu_pin_message() */
	struct {
		uint64_t author; /* 0 if there is no target */
		uint8_t mid[16];
		uint64_t id;	     /* 0 if the target is not on this device */
		const char *excerpt; /* the start of its text, or its first file name */
		size_t n_ranges;
		const struct quipu_range *ranges; /* of the excerpt */
	} target;				  /* of a reply or a control message */
	size_t n_ranges, n_attachments, n_reactions, n_receipts;
	const struct quipu_range *ranges;
	const struct quipu_attachment *attachments;
	const struct quipu_reaction *reactions; /* at most one per account */
	const struct quipu_receipt *receipts;	/* of an outgoing group message */
	const struct quipu_group_change *change;
	const struct quipu_call_record *call; /* see quipu_calls.h */
	const struct quipu_tally *poll;	      /* this and the next three: see quipu_kinds.h */
	const struct quipu_location *location;
	const struct quipu_card *card;
	const struct quipu_view_once *view_once;
	/* Positions in the server's logs, for auditing; 0 if unknown. */
	uint64_t inbox_number, gap_end; /* in this account's inbox */
	uint64_t seq;			/* among the messages of the author's device */
	uint64_t offset;		/* of a sent message, in the log of `shard` */
	uint32_t shard;
};

enum quipu_send_flags {
	QUIPU_SEND_ORIGINAL = 1, /* see quipu_send_files() */
	QUIPU_SEND_DETACHED = 2, /* likewise */
	/* Turns *bold*, _italic_, ~strikethrough~, `code` and ```blocks``` into ranges. A marker
	 * counts only at the edge of a word, and not after a backslash. Without this flag, the text
	 * arrives as it is. */
	QUIPU_SEND_MARKUP = 4,
	QUIPU_SEND_VIEW_ONCE = 8, /* see quipu_kinds.h */
};

struct quipu_draft {
	const char *text;
	size_t text_size;  /* 0 means strlen(text) */
	uint64_t reply_to; /* ID of a message in the same conversation, or 0 */
	/* In any order. A mention may cover any text, such as "@Ann". That text is replaced and not
	 * sent, so the name that this user has for the account stays private. */
	const struct quipu_range *ranges;
	size_t n_ranges;
	/* Makes the message disappear this long after it is sent, at most 30 days. With 0 the
	 * conversation's timer applies. */
	uint32_t ttl_s;
	/* Nothing is sent if this device has used the key in this conversation. Cancelling frees
	 * it, except before the outcome (QUIPU_ERR_BUSY) or without one (QUIPU_ERR_EXISTS). */
	const char *idempotency_key;
	unsigned flags; /* enum quipu_send_flags */
};

struct quipu_sent {
	uint64_t id;	/* of the message */
	bool duplicate; /* it was created earlier, with the same idempotency key */
};

/* Queues a message. It is delivered exactly once and in order, across crashes and outages, and
 * QUIPU_EVENT_SETTLED reports the outcome. `sent` may be NULL. Errors: QUIPU_ERR_INVALID if the
 * text is empty, too long or not UTF-8, or a range does not fit it; QUIPU_ERR_NOT_FOUND for
 * `reply_to`; QUIPU_ERR_STOPPED. A message to an unknown account is queued and then rejected. One
 * to this account is a note to self, which reaches its other devices.
 *
 * A group message can settle before the keys that decrypt it are sent. A program that exits after
 * sending should therefore wait for quipu_sync(). */
int quipu_send(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
	       struct quipu_sent *sent, struct quipu_error *error);

/* The next four calls queue a message like quipu_send(). They return QUIPU_ERR_NOT_FOUND if
 * `message` does not exist or was deleted, and QUIPU_ERR_DENIED if it does not allow the action. */

/* Sends a copy of a text, location or card, marked as forwarded. Copying a rejected one or poll to
 * its own conversation is a retry, which adds no mark and keeps the reply and the TTL. Attachments
 * that the server has deleted are uploaded again afterwards, which quipu_sync() waits for. */
int quipu_forward(struct quipu *q, uint64_t message, uint64_t conversation, struct quipu_sent *sent,
		  struct quipu_error *error);
/* Replaces the text and ranges of this account's message, within 24 hours of sending it. */
int quipu_edit(struct quipu *q, uint64_t message, const struct quipu_draft *draft,
	       struct quipu_sent *sent, struct quipu_error *error);
/* Sets this account's reaction to a message, or removes it if `emoji` is NULL or empty. */
int quipu_react(struct quipu *q, uint64_t message, const char *emoji, struct quipu_sent *sent,
		struct quipu_error *error);
/* Deletes a message for everyone. Its author may do so, and so may the admins of its group. A
 * pending message is cancelled instead, and `sent` then identifies that message itself. */
int quipu_delete(struct quipu *q, uint64_t message, struct quipu_sent *sent,
		 struct quipu_error *error);

/* Returns the draft with which a user starts to edit a message. Passing it to quipu_edit() changes
 * nothing. It has QUIPU_SEND_MARKUP and only the ranges of mentions, unless markers cannot express
 * the formatting. Error: QUIPU_ERR_NOT_FOUND. */
int quipu_get_edit_draft(struct quipu *q, uint64_t message, struct quipu_draft **draft,
			 struct quipu_error *error);

/* Cancels a pending message, with its edits and reactions. A text leaves the timeline at once.
 *
 * QUIPU_EVENT_SETTLED reports the outcome. If that is a rejection with the problem "cancelled", no
 * other device ever receives the message, unless a restore has lost its delivery; the text is then
 * deleted there. If the server had stored it already, and only the
 * acknowledgement was missing, it is settled as sent, and a text is then deleted for everyone.
 * Errors: QUIPU_ERR_NOT_FOUND; QUIPU_ERR_DENIED unless it is pending. */
int quipu_cancel_message(struct quipu *q, uint64_t message, struct quipu_error *error);

/* Deletes a message from this device only, or cancels it if it is a pending text. Errors:
 * QUIPU_ERR_NOT_FOUND; QUIPU_ERR_BUSY for other pending messages. */
int quipu_delete_locally(struct quipu *q, uint64_t message, struct quipu_error *error);
/* Does the same for all messages of a conversation, except the pending ones. */
int quipu_clear_conversation(struct quipu *q, uint64_t conversation, struct quipu_error *error);
/* Does that on all devices of this account, for the messages up to the newest one on this device,
 * and unpins and hides the conversation until its next message. A contact stays a contact, and a
 * member of a group stays a member. */
int quipu_delete_conversation(struct quipu *q, uint64_t conversation, struct quipu_error *error);

/* Returns the number of queued messages whose outcome is not known yet, including those whose
 * attachments are still being uploaded. */
uint64_t quipu_pending_count(struct quipu *q);

enum quipu_query_flags {
	QUIPU_QUERY_CONTROL = 1,     /* include control messages */
	QUIPU_QUERY_ATTACHMENTS = 2, /* only messages with attachments */
	QUIPU_QUERY_INCOMING = 4,    /* only messages of other accounts */
	QUIPU_QUERY_OUTGOING = 8,
	QUIPU_QUERY_OLDEST = 16, /* without `before` and `after`, start at the oldest message */
	QUIPU_QUERY_GAPS = 32,	 /* include gaps, as a query of all conversations always does */
	QUIPU_QUERY_CALLS = 64,	 /* only the records of calls; see quipu_calls.h */
	QUIPU_QUERY_STARRED = 128,
	QUIPU_QUERY_PINNED = 256, /* finds nothing without a conversation */
	/* For copies that leave the device: omit disappearing messages, and quotations of them. */
	QUIPU_QUERY_LASTING = 512,
};

/* Selects one page of the timeline. By default that is its newest messages. */
struct quipu_query {
	uint64_t conversation; /* 0 for all */
	uint64_t before;       /* a page's `older`: continue with the messages before that page */
	uint64_t after;	       /* a page's `newer` */
	/* Only messages whose text or file names contain each of these words, in any order and also
	 * inside longer words, ignoring case and Unicode normalization. NULL for all. */
	const char *search;
	unsigned limit; /* at most QUIPU_PAGE_MAX; 0 means 50 */
	unsigned flags; /* enum quipu_query_flags */
	/* Instead of a cursor, the ID of a message to return with up to limit / 2 on each side. */
	uint64_t around;
	/* Each side of the page also ends once its texts have this many bytes; 0 for no limit. */
	size_t text_budget;
	/* Without a cursor, start at the first message of this Unix time or later; 0 for none. */
	uint64_t since_ms;
};
struct quipu_page {
	size_t n;
	const struct quipu_message *items; /* oldest first; pending messages come last */
	uint64_t older, newer;		   /* cursors for quipu_query; 0 if the page is empty */
	bool has_older, has_newer;	   /* more messages match in that direction */
};
/* Reads a page. All devices show the same order. Error: QUIPU_ERR_INVALID. */
int quipu_get_messages(struct quipu *q, const struct quipu_query *query, struct quipu_page **page,
		       struct quipu_error *error);
/* Completes the search index, which takes seconds after a large import. A connected device does
 * that in the background, so only a program that exits within seconds needs this call. A search
 * finds the same messages without it, but has to decrypt those that the index lacks. */
int quipu_update_search_index(struct quipu *q, struct quipu_error *error);
/* Error: QUIPU_ERR_NOT_FOUND. */
int quipu_get_message(struct quipu *q, uint64_t id, struct quipu_message **message,
		      struct quipu_error *error);

/* Fetches the server's signed proof that its log contains a message, as text that `quipu-audit
 * check-proof` verifies. Errors: QUIPU_ERR_NOT_FOUND; QUIPU_ERR_DENIED unless this device sent it;
 * QUIPU_ERR_SERVER, named "deleted" if the server no longer stores it or "not-signed" to retry. */
int quipu_get_proof(struct quipu *q, uint64_t message, char **proof, struct quipu_op *op);

/* Lists the newest incoming messages that the server still stores, up to 100,000, to check
 * retention. Those that this device has not stored have ID 0. Only `conversation`, `limit` and
 * QUIPU_QUERY_CONTROL apply. */
int quipu_get_server_messages(struct quipu *q, const struct quipu_query *query,
			      struct quipu_page **page, struct quipu_op *op);

/* ---- Export and import ------------------------------------------------------------------- */

/* Writes the history, contact names and conversation settings to a new file, encrypted with a key
 * derived from `passphrase`. Encryption keys, attachments and disappearing messages are not
 * included. `messages` may be NULL. Errors: QUIPU_ERR_EXISTS; QUIPU_ERR_PASSPHRASE if it is
 * empty. */
int quipu_export(struct quipu *q, const char *path, const char *passphrase, uint64_t *messages,
		 struct quipu_error *error);
/* Merges an export of the same account into this device, and counts the messages that were new.
 * Errors: QUIPU_ERR_PASSPHRASE; QUIPU_ERR_VERIFY for a damaged file; QUIPU_ERR_VERSION;
 * QUIPU_ERR_DENIED for another account's file. */
int quipu_import(struct quipu *q, const char *path, const char *passphrase, uint64_t *messages,
		 struct quipu_error *error);

/* ---- Events ------------------------------------------------------------------------------ */

/* Each comment names the fields of struct quipu_event that are set. Ignore unknown types. */
enum quipu_event_type {
	QUIPU_EVENT_STATE, /* `state` changed; `error` as from quipu_state() */
	/* `message` is new: received, sent by any process or device of this account, or a control
	 * message. Transferred and restored history causes no such events. An undecryptable
	 * message causes another one, with the same ID and `resent`, when it becomes readable. */
	QUIPU_EVENT_MESSAGE,
	QUIPU_EVENT_SETTLED, /* `message`, queued on this device, is now sent or rejected */
	/* `message` was edited, deleted, pinned, unpinned or reacted to, or has a new receipt. */
	QUIPU_EVENT_UPDATED,
	QUIPU_EVENT_EXPIRED,  /* messages of conversation `id` expired or were deleted locally */
	QUIPU_EVENT_PROFILE,  /* the profile, number or verification of `id` changed */
	QUIPU_EVENT_PRESENCE, /* account `id` is `online`, or was last seen at `time_ms` (or 0) */
	QUIPU_EVENT_TYPING,   /* account `id` is typing in `conversation`, until `time_ms` */
	/* The user should know about account or group `id`. `error` has the text, and one of the
	 * names "identity-changed", "devices-changed", "alarm", "group-conflict", "number-changed",
	 * "number-moved", "number-kept", "server-restored", "keys-withdrawn", "not-linked",
	 * "unreadable" and "approval". Every open process receives all of them except
	 * "devices-changed" and the last three. If none has an event callback, they wait for the
	 * next one that does. */
	QUIPU_EVENT_SECURITY,
	/* Background work failed with `error`. It is retried unless the name is "upload-failed". */
	QUIPU_EVENT_WARNING, /* `id` is the message whose file could not be forwarded, or 0 */
	/* `op`, or background work if that is NULL, has `done` of `total` bytes through `phase`,
	 * and is at file `name`. In a download, `id` is the attachment. */
	QUIPU_EVENT_PROGRESS,
	QUIPU_EVENT_STAGED, /* the `total` files of `op` are saved; the sources may be deleted */
	/* `done` messages of a history transfer were sent to, or received by, device `id`. It has
	 * ended if `complete` is set. */
	QUIPU_EVENT_HISTORY,
	/* The next two concern conversation `id`, or any if that is 0. Only the process that made
	 * or received the change gets them. */
	QUIPU_EVENT_CONVERSATION, /* its name, settings, block or read marker changed */
	QUIPU_EVENT_TIMELINE,	  /* messages were imported, starred, or moved without an event */
	QUIPU_EVENT_CALL,	  /* the state of call `id` changed; see quipu_calls.h */
	QUIPU_EVENT_CALL_DATA,	  /* `name` is text from the other device of call `id` */
	/* The state of an attachment of message `id`, or of any if that is 0, may have changed.
	 * Only the process that made the change gets this event. */
	QUIPU_EVENT_ATTACHMENT,
	QUIPU_EVENT_BACKUP, /* the result of quipu_get_backup() changed, in this process */
};

enum quipu_phase { QUIPU_PHASE_ENCRYPT, QUIPU_PHASE_UPLOAD, QUIPU_PHASE_DOWNLOAD };

struct quipu_event {
	enum quipu_event_type type;
	enum quipu_state state;
	const struct quipu_error *error;
	const struct quipu_message *message;
	uint64_t id, conversation, time_ms;
	bool online, complete;
	const struct quipu_op *op;
	const char *name;
	enum quipu_phase phase;
	uint64_t done, total;
	uint64_t cursor; /* for quipu_acknowledge(); set whenever `message` is */
};

/* Records that the consumer has handled the event with this cursor and all earlier ones, so that
 * later runs do not receive them. Within a callback, it commits together with the callback's other
 * calls. It may also be called later, or by another process with the same consumer name. A cursor
 * before the position has no effect. Errors: QUIPU_ERR_INVALID without a consumer name, or for a
 * cursor of no event; QUIPU_ERR_NOT_FOUND for a name that was never opened with `on_event`. */
int quipu_acknowledge(struct quipu *q, uint64_t cursor, struct quipu_error *error);

/* Call it while handling QUIPU_EVENT_MESSAGE if the application cannot take the message now.
 * That event and all later ones about messages then wait for quipu_resume_messages(). The device
 * keeps receiving and sending meanwhile. */
void quipu_defer_messages(struct quipu *q);
void quipu_resume_messages(struct quipu *q);

#ifdef __cplusplus
}
#endif

#endif
