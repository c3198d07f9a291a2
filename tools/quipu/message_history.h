/* The in-memory message history, loaded from the device store. Commands use it to display
 * conversations, and `send --id` uses it to detect duplicates. */
#ifndef QUIPU_TOOLS_QUIPU_MESSAGE_HISTORY_H
#define QUIPU_TOOLS_QUIPU_MESSAGE_HISTORY_H

#include "base/buf.h"
#include "client/content/crdt.h"
#include "client/store/key_rows.h"
#include "tools/lib/plain.h"
#include "tools/quipu/app.h"

/* A decoded message body, in the same form for encrypted and unencrypted messages. */
struct msg_content {
	enum content_kind kind; /* 0 if unknown or malformed */
	bool plain;		/* sent without end-to-end encryption */
	struct span text;
	struct span data;      /* in a group rename, the key of the encrypted title */
	struct span mids;      /* in a receipt, the 16-byte message IDs */
	uint64_t conversation; /* 0 in unencrypted messages */
	/* Author and ID of the message that a reply, edit, reaction or deletion refers to. */
	uint64_t ref_sender;
	uint8_t ref[16];
	bool resent;	    /* this message replaces one that failed to decrypt */
	uint8_t resend[16]; /* ID of the replaced message */
	unsigned n_files;
	struct attachment files[CONTENT_ATTACHMENTS_MAX];
};
/* Decodes a decrypted or unencrypted body. `cls` is its enum message_class. *out points into
 * `body`. */
void msg_content_decode(struct msg_content *out, uint8_t cls, bool plain, const void *body,
			size_t n);

#define RECORD_OWN_COPY 1u	/* record flag: sent by another device of this account */
#define RECORD_REQUEST 2u	/* record flag: a message request from a non-contact */
#define RECORD_CONTENT_GONE 16u /* record flag: the server has deleted the content */

enum msg_state { MSG_PENDING, MSG_ACKED, MSG_REJECTED };

struct reader { /* a group member who sent a receipt */
	uint64_t account;
	bool read; /* false if only delivered */
};

/* One sent or received message. */
struct msg {
	uint64_t peer;		/* the conversation: an account or a group */
	uint64_t from;		/* the author of an incoming message */
	uint64_t lamport;	/* Lamport timestamp, the display order; 0 until acknowledged */
	uint64_t seq;		/* sequence number assigned by the sending device */
	uint64_t n;		/* position in this account's inbox; 0 if it did not arrive there */
	uint64_t time_ms;	/* Unix time; from the local clock until acknowledged */
	uint64_t resend_n;	/* inbox number of the resend that replaced it, or 0 */
	uint64_t expires_ms;	/* Unix time of expiry; 0 if no timer is running */
	uint32_t device;	/* the sending device; 0 if it is this one */
	uint8_t mid[16];	/* message ID, chosen by the sender */
	uint8_t cls;		/* enum message_class */
	enum content_kind kind; /* 0 if unknown or undecryptable */
	bool outgoing, delivered, read; /* one receipt suffices in a group */
	unsigned n_readers;
	struct reader *readers;
	bool plain;	      /* sent without end-to-end encryption */
	bool unreadable;      /* could not be decrypted */
	bool is_group_change; /* the body is a verified group change to display */
	bool request;	      /* a pending message request */
	bool invited;	      /* arrived while its group was a pending invitation */
	/* Author and ID of the message that this reply, edit, reaction or deletion refers to. */
	uint64_t ref_sender;
	uint8_t ref[16];
	const struct msg *reply_to; /* NULL unless the reply's target is in the history */
	/* Effects of later edits, deletions and reactions. */
	bool edited, deleted;
	char own_reaction[CONTENT_REACTION_MAX + 1], peer_reaction[CONTENT_REACTION_MAX + 1];
	enum msg_state state;
	uint32_t len;
	uint8_t *body;			 /* `len` bytes, NUL-terminated */
	unsigned n_files, file_no;	 /* file_no is the first file's number in `quipu get` */
	struct attachment *files;	 /* without thumbnails */
	char problem[STORE_PROBLEM_MAX]; /* the error type if `state` is MSG_REJECTED */
};

struct history {
	const struct vault *vault; /* decrypts stored messages; may be NULL */
	struct msg **msg;	   /* owned; in store order until history_sort() */
	size_t n, cap;
	unsigned n_files;
	struct map by_mid;	  /* first 8 bytes of an outgoing ID -> struct msg_link */
	struct map read_receipts; /* first 8 bytes of each ID that we sent a read receipt for */
	struct map groups;	  /* group -> hash of its last verified change (owned) */
	/* The set of messages erased from the store. The key is 2 * n for a received message and
	 * 2 * seq + 1 for a sent one. */
	struct map purged;
	bool has_expired;	   /* the store still contains expired messages */
	struct key_rows rows;	   /* store rows for the account state and expiry times */
	struct crdt account_state; /* state shared by the user's devices, as of loading */
	const uint8_t *only_mid;   /* if not NULL, load only the message with this ID */
	struct buf transferred;	   /* length-prefixed chunks (history_transfer.h) */
};

/* Initializes an empty history. `vault` must outlive it. */
void history_init(struct history *history, const struct vault *vault);
void history_release(struct history *history);

/* Loads the profile and the sorted history for a read-only command. With --sync, first receives
 * new messages. Returns an APP_* exit status. On success the caller must call history_release()
 * and app_release(). */
int history_open(struct app *a, const struct options *o, struct history *history);

/* Loads the store without locking it, omitting expired messages. A missing store counts as
 * empty. Returns 0 or an ERR_* code. */
int history_load(struct history *history, const struct profile *p, struct err *e);

/* Applies one store operation, decrypting its body if necessary. */
void history_add(struct history *history, const struct store_op *op);

/* Adds a record that the engine has just delivered and decrypted. */
void history_add_record(struct history *history, const struct client_record *r);

/* Adds a message that was just appended to the outbox. */
void history_add_outgoing(struct history *history, const uint8_t mid[16], uint64_t to, uint64_t seq,
			  const struct msg_content *content);

/* Returns the outgoing message with this ID, or NULL. */
struct msg *history_find_outgoing(const struct history *history, const uint8_t mid[16]);

/* Returns true if this account has sent a message to `peer`. The peer then counts as a contact,
 * even if the server flagged a very fast reply as a message request. */
bool history_has_sent_to(const struct history *history, uint64_t peer);

/* Returns true if a message is a disappearing one. Pass the inbox number `n` of a received
 * message, or n = 0 and the `seq` of a sent one. *end_ms receives the expiry time as defined in
 * client/messenger/expiry.h, which is in the past for a deleted message. */
bool history_find_expiry(const struct history *history, uint64_t n, uint64_t seq, uint64_t *end_ms);

/* Sets m->reply_to for a reply that arrived after history_sort(). `self` is our account. */
void history_link_reply(const struct history *history, struct msg *m, uint64_t self);

/* Returns true if this device has sent a read receipt for the message. */
bool history_read_receipt_sent(const struct history *history, const uint8_t mid[16]);

/* Returns the attachment with this number and stores its message in *message. Returns NULL if
 * there is none. */
const struct attachment *history_find_file(const struct history *history, unsigned number,
					   const struct msg **message);

/* Sorts by (Lamport timestamp, author, device), with unacknowledged messages last. Then applies
 * edits, reactions and deletions in that order, so that all devices converge, and clears the
 * flag of accepted message requests. `self` is our account. */
void history_sort(struct history *history, uint64_t self);

/* Replaces the text and attachments of `m` with copies of those of `source`. */
void msg_copy_content(struct msg *m, const struct msg *source);

/* Returns the number of group members who have read the message. */
unsigned msg_read_count(const struct msg *m);

/* Returns the delivery status of an outgoing message: "…" (pending), "✓" (sent), "✓✓"
 * (delivered), "✓✓ read" or "✗" (rejected). For a group it has the form "✓✓ delivered to 3,
 * read by 1". The result is valid until the next call. */
const char *msg_delivery_status(const struct msg *m);

#endif
