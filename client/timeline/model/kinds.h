/* How the timeline treats each kind of message. kinds.tbl has the values. Code that concerns
 * several kinds tests a property instead of listing them, so that it also covers a new kind. */
#ifndef QUIPU_CLIENT_TIMELINE_MODEL_KINDS_H
#define QUIPU_CLIENT_TIMELINE_MODEL_KINDS_H

#include "client/content/content.h"
#include "client/quipu.h"

/* What a control message does to its target. The numbers are stored, and 0 appears in SQL text. */
enum row_effect {
	EFFECT_NONE = 0,
	EFFECT_EDIT = 1,
	EFFECT_REACTION = 2,
	EFFECT_DELETE = 3,
	EFFECT_CALL_STATUS = 4,
	EFFECT_PIN = 5,
	EFFECT_VOTE = 6,
	EFFECT_POLL_CLOSE = 7,
	EFFECT_OPENED = 8,
};
/* One bit for each effect that needs no authority over the target. */
#define EFFECTS_OF_ANYONE \
	(1u << EFFECT_REACTION | 1u << EFFECT_VOTE | 1u << EFFECT_OPENED | 1u << EFFECT_PIN)
/* The reversible effects whose content is only a reference and a number. */
#define EFFECTS_WITHOUT_TEXT (1u << EFFECT_VOTE | 1u << EFFECT_POLL_CLOSE | 1u << EFFECT_PIN)

struct message_kind {
	const char *name; /* in JSON; NULL for a number that is not a kind */
	bool has_content; /* its body is content that this version can decode */
	/* Its conversation counts it as a message, which is unread when it arrives. Its content
	 * must have CLASS_MESSAGE. */
	bool unread;
	bool notice; /* see quipu_message.notice */
	/* A user wrote it. Recipients send receipts for it, and it can be answered, reacted to,
	 * and deleted for everyone. */
	bool composed;
	bool expires;		/* it disappears when its timer ends */
	bool exported;		/* backups and history transfers include it */
	bool searchable;	/* a query can match its text and its attachments */
	bool in_groups;		/* it is valid in a group, and not only between two accounts */
	enum row_effect effect; /* EFFECT_NONE unless it is a control message */
};

/* Returns the properties of a kind, or all zeros for any other number. */
struct message_kind message_kind(enum quipu_message_kind kind);

/* Finds the kind of message that stores this content. Returns false, with
 * QUIPU_MESSAGE_UNSUPPORTED, if the timeline does not store it. */
bool message_kind_of_content(enum content_kind content, enum quipu_message_kind *kind);

#endif
