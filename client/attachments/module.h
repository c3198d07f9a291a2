/* What the parts of the attachments module share. module.c has the hooks that drive them.
 *
 * Every transfer is an operation whose progress is in the database and in its file, so it can be
 * abandoned at any time. The callbacks of a request only move bytes and record the outcome;
 * everything else happens in poll(). */
#ifndef QUIPU_CLIENT_ATTACHMENTS_MODULE_H
#define QUIPU_CLIENT_ATTACHMENTS_MODULE_H

#include "client/timeline/model/rows.h"
#include "client/runtime/runtime.h"

#define MIB (1ull << 20)
#define DAY_MS 86400000ull
/* Bytes that one operation encrypts, decrypts or hashes per runtime_run(), so that messages wait
 * for at most a few milliseconds. */
#define SLICE_BYTES MIB

struct attachments {
	/* The private state of the file with the same name, from its function NAME_new(). Unless
	 * there is a NAME_free(), free() releases it. */
	struct abandoned *abandoned;
	struct downloads *downloads;
	struct limits *limits;
	struct recovery *recovery;
	struct transfers *transfers;
	struct uploads *uploads;
	/* The items of these lists are private to files.c, sending.c and reading.c. */
	struct list files, sendings, readings;
	/* Set by the backup module. Replaces `object`, whose download has failed, with another one
	 * that may have the file, or returns false. With `retry`, that may have failed before. */
	bool (*find_other_copy)(struct quipu *q, const struct attachment *a, bool retry,
				uint8_t object[16]);

	/* attachments_wake() sets these, and each part clears its own. */
	bool collect_due;   /* there may be unused files */
	bool uploads_due;   /* an upload may be ready to start */
	bool downloads_due; /* an automatic download may be ready to start */
	bool recovery_due;  /* there may be queries to send or to answer */
};

/* Makes the module look for work of any kind. */
static inline void attachments_forget_idleness(struct quipu *q)
{
	struct attachments *a = q->attachments;

	a->collect_due = a->uploads_due = a->downloads_due = a->recovery_due = true;
}

static inline void attachments_wake(struct quipu *q)
{
	attachments_forget_idleness(q);
	runtime_wake(q);
}

#endif
