/* libquipu: polls, locations, contact cards and view-once media. The conventions of quipu.h apply.
 *
 * These messages can be replies, and can be answered, reacted to, deleted and given a timer like a
 * text. They cannot be edited. The calls that send them work like quipu_send(), but ignore the
 * ranges and the flags of the draft. */
#ifndef QUIPU_CLIENT_QUIPU_KINDS_H
#define QUIPU_CLIENT_QUIPU_KINDS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define QUIPU_QUESTION_MAX 1024 /* bytes in the question of a poll */
#define QUIPU_OPTIONS_MAX 12	/* options in a poll */
#define QUIPU_OPTION_MAX 256	/* bytes in an option, a location's label or a card's name */

struct quipu;
struct quipu_draft;
struct quipu_error;
struct quipu_op;
struct quipu_sent;

/* ---- Polls. The text of the message is the question. -------------------------------------- */

struct quipu_tally_option {
	const char *text;
	size_t n_voters;
	const uint64_t *voters; /* accounts, in ascending order */
};
/* Each account's latest vote counts, unless the server has ordered it after the closing of the
 * poll. A change causes QUIPU_EVENT_UPDATED for the poll. */
struct quipu_tally {
	bool multiple; /* an account may choose several options */
	bool closed;
	size_t n_options;
	const struct quipu_tally_option *options;
};

/* Sends a poll with 2 to QUIPU_OPTIONS_MAX options, each of one line. */
int quipu_send_poll(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		    const char *const *options, size_t n, bool multiple, struct quipu_sent *sent,
		    struct quipu_error *error);
/* Replaces this account's vote. Bit i of `choices` selects option i, and 0 retracts the vote.
 * Errors: QUIPU_ERR_NOT_FOUND; QUIPU_ERR_DENIED unless the message is an open poll;
 * QUIPU_ERR_INVALID if the poll does not allow the choices. */
int quipu_vote(struct quipu *q, uint64_t message, uint32_t choices, struct quipu_sent *sent,
	       struct quipu_error *error);
/* Closes this account's poll for good. Errors: QUIPU_ERR_NOT_FOUND, QUIPU_ERR_DENIED. */
int quipu_close_poll(struct quipu *q, uint64_t message, struct quipu_sent *sent,
		     struct quipu_error *error);

/* ---- Locations. The text of the message is the label, and may be empty. ------------------- */

struct quipu_location {
	/* WGS 84, in degrees from -90 to 90 and from -180 to 180. Seven decimals are sent. */
	double latitude, longitude;
	uint32_t accuracy_m; /* radius; 0 if unknown */
};
int quipu_send_location(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
			const struct quipu_location *location, struct quipu_sent *sent,
			struct quipu_error *error);

/* ---- Contact cards. The text of the message is the name. ---------------------------------- */

/* A card is only its sender's claim, and changes no contact. It names no account: pass the number
 * to quipu_find() when the user wants to write to it. */
struct quipu_card {
	const char *number; /* E.164 */
};
/* `number` may have any form that quipu_complete_number() accepts. */
int quipu_send_card(struct quipu *q, uint64_t conversation, const struct quipu_draft *draft,
		    const char *number, struct quipu_sent *sent, struct quipu_error *error);

/* ---- View-once media ----------------------------------------------------------------------
 *
 * To send one, pass one image, video or audio file to quipu_send_files() or quipu_send_data(), with
 * QUIPU_SEND_VIEW_ONCE and no text. It cannot be a note to self. The file's name and previews are
 * not sent. The message lists no attachment, and only quipu_open_once() returns its content. */

enum quipu_media { QUIPU_MEDIA_UNKNOWN, QUIPU_MEDIA_PHOTO, QUIPU_MEDIA_VIDEO, QUIPU_MEDIA_AUDIO };

enum quipu_view_state {
	QUIPU_VIEW_UNOPENED,
	QUIPU_VIEW_OPENED, /* by this account or, if that has sent it, by a recipient */
	/* It came with a history transfer or a backup, which never have the content. */
	QUIPU_VIEW_ELSEWHERE,
};
struct quipu_view_once {
	enum quipu_view_state state;
	enum quipu_media media; /* unknown once the device lacks the content */
	size_t n_opened_by;
	const uint64_t *opened_by; /* the recipients that have opened this account's message */
};

/* Like quipu_read_attachment(), for a view-once message of another account. It downloads and
 * verifies the file, erases the key durably, and only then calls `write`. The call can be repeated
 * after a failure only if the message is still QUIPU_VIEW_UNOPENED. The application must not store
 * the content.
 *
 * The account's other devices erase the message when they next connect. Its sender is told, unless
 * the conversation is a request or blocked. Errors: QUIPU_ERR_NOT_FOUND, with the name "gone" if
 * the server has deleted the file; QUIPU_ERR_DENIED; QUIPU_ERR_VERIFY. */
int quipu_open_once(struct quipu *q, uint64_t message,
		    bool (*write)(void *arg, const void *data, size_t size), void *arg,
		    struct quipu_op *op);

#ifdef __cplusplus
}
#endif

#endif
