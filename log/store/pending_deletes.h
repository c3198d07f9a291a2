/* The segment files that wait to be deleted. Private to log/store/.
 *
 * An obsolete file is first recorded as a pending delete. It is unlinked only after a checkpoint
 * has made that durable, because the previous checkpoint still refers to it, and never during a
 * store_hold(). */
#ifndef QUIPU_LOG_STORE_PENDING_DELETES_H
#define QUIPU_LOG_STORE_PENDING_DELETES_H

#include "log/store/store.h"

struct pending_delete {
	uint64_t base, bytes; /* The segment's base, and the bytes that deletion frees. */
	uint32_t gen;	      /* The generation of the file. */
};

void pending_deletes_init(struct store *s);
/* Also sets s->next_number. Returns 0, ERR_CORRUPT or a disk error. */
int pending_deletes_load(struct store *s, struct err *e);
void pending_deletes_close(struct store *s);

/* Records that a generation of a segment is obsolete. */
void pending_delete_add(struct store *s, uint64_t base, uint32_t gen, uint64_t bytes);

/* Returns store_pending_deletes() entries, which are valid until the next change. */
const struct pending_delete *pending_deletes_list(const struct store *s);

/* Reports that a checkpoint has unlinked the files of n entries, and not those of n_failed. */
void pending_deletes_complete(struct store *s, const struct pending_delete *done, uint32_t n,
			      uint32_t n_failed);

/* Returns true if a file with records before the offset `end` has yet to be deleted. */
bool pending_deletes_before(const struct store *s, uint64_t end);

#endif
