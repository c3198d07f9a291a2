/* libquipu: the list of conversations, their settings, and presence. The conventions of quipu.h
 * apply. */
#ifndef QUIPU_CLIENT_QUIPU_CONVERSATIONS_H
#define QUIPU_CLIENT_QUIPU_CONVERSATIONS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

struct quipu;
struct quipu_error;
struct quipu_message;
struct quipu_sent;

#define QUIPU_FOREVER UINT64_MAX
#define QUIPU_STARS_MAX 10000 /* messages that an account has ever starred */
#define QUIPU_PINS_MAX 10     /* pinned messages per conversation */

struct quipu_conversation {
	uint64_t id;
	const char *name; /* as from quipu_name() */
	uint64_t n_received, n_sent, n_pending, n_unread;
	uint64_t first_unread;		  /* ID of the oldest unread message, or 0 */
	const struct quipu_message *last; /* NULL if there are no messages */
	/* The latest reaction of another account to a message of this one, if it follows `last`. */
	const struct quipu_message *reaction;
	bool mentioned;		  /* an unread message mentions this account */
	bool marked_unread;	  /* see quipu_set_unread() */
	unsigned n_join_requests; /* that this account can answer as an admin */
	bool hidden; /* it does not belong in a list of chats: it was deleted, or has not begun */
	bool request, invitation;		/* as in struct quipu_message */
	bool blocked, pinned, archived, lapsed; /* lapsed: a declined or withdrawn invitation */
	uint64_t muted_until_ms;		/* 0 if not muted; may be QUIPU_FOREVER */
	uint32_t timer_s;
	size_t n_labels;
	const char *const *labels;
};
struct quipu_conversations {
	size_t n;
	const struct quipu_conversation *items;
};
/* Lists all contacts, groups and other conversations: pinned ones first, then the most recent. */
int quipu_get_conversations(struct quipu *q, struct quipu_conversations **list,
			    struct quipu_error *error);
int quipu_get_conversation(struct quipu *q, uint64_t id, struct quipu_conversation **conversation,
			   struct quipu_error *error);

/* The following settings reach all devices of this account. */

/* Marks the n messages in `seen`, which were visible to the user, as read, and starts their timers.
 * The messages that the user has skipped to reach them become read too, except disappearing ones
 * and any that was stored after all of `seen`. IDs that are not in the conversation are ignored.
 *
 * If `seen` is NULL, all messages become read; use that only at the user's explicit request. With
 * `send_receipts`, contacts and trusted groups are informed. */
int quipu_mark_read(struct quipu *q, uint64_t conversation, const uint64_t *seen, size_t n,
		    bool send_receipts, struct quipu_error *error);
/* Marks a conversation as unread, until the next quipu_mark_read(). Other accounts cannot tell. */
int quipu_set_unread(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error);
/* Records that the user has played the voice note in a message, which also becomes read. Its author
 * is not told. This account's own messages and imported history count as played from the start.
 * Error: QUIPU_ERR_NOT_FOUND, also for a view-once message. */
int quipu_mark_played(struct quipu *q, uint64_t message, bool send_receipts,
		      struct quipu_error *error);
int quipu_set_muted(struct quipu *q, uint64_t conversation, uint64_t until_ms,
		    struct quipu_error *error);
int quipu_set_pinned(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error);
int quipu_set_archived(struct quipu *q, uint64_t conversation, bool on, struct quipu_error *error);
/* Error: QUIPU_ERR_INVALID. */
int quipu_set_label(struct quipu *q, uint64_t conversation, const char *label, bool on,
		    struct quipu_error *error);

/* Stars a message, or removes its star. Other accounts cannot tell. Errors: QUIPU_ERR_NOT_FOUND;
 * QUIPU_ERR_DENIED with the name "stars-full". */
int quipu_star_message(struct quipu *q, uint64_t message, bool on, struct quipu_error *error);

/* Queues a message like quipu_send(), which pins `message` for everyone in its conversation, or
 * unpins it. Only the latest QUIPU_PINS_MAX pins count. While a group has QUIPU_RULE_INFO or
 * QUIPU_RULE_SEND, only the pins of its present admins count. Errors: QUIPU_ERR_NOT_FOUND;
 * QUIPU_ERR_DENIED. */
int quipu_pin_message(struct quipu *q, uint64_t message, bool on, struct quipu_sent *sent,
		      struct quipu_error *error);

/* Makes the future messages of both parties disappear `seconds` after they are read; 0 keeps them.
 * Error: QUIPU_ERR_INVALID for a group, which uses quipu_group_set_timer(). */
int quipu_set_timer(struct quipu *q, uint64_t account, uint32_t seconds, struct quipu_sent *sent,
		    struct quipu_error *error);

/* Presence and typing are best effort, and work only in the process that holds the connection. */

/* Subscribes to the presence of up to 200 accounts, replacing the previous list. */
void quipu_watch_presence(struct quipu *q, const uint64_t *accounts, size_t n);
/* Sets whether contacts see this account as online. */
void quipu_set_foreground(struct quipu *q, bool foreground);
/* Call it on each keystroke. It is rate-limited, respects the privacy settings, and does nothing
 * in groups of more than 16 members. The server forwards it only to this account's contacts. */
void quipu_typing(struct quipu *q, uint64_t conversation);

#ifdef __cplusplus
}
#endif

#endif
