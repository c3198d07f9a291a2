/* What all devices of an account share beside messages: read markers, drafts, labels.
 * Each device writes alone, and all come to the same document, whatever order and however
 * often the pieces arrive: merging is a maximum, entry by entry.
 *
 *	type  value                             the greater one wins
 *	MAX   number                            number
 *	LAST  lamport, device, bytes            lamport, then device: who wrote last
 *	SET   tags that added it, tags removed  an element is in it while one of its tags
 *	                                        is not removed (observed-remove set)
 *	GROW  there                             never taken back
 *
 * A change is a document too: drawn up by the functions under "changes", sent as a
 * CONTENT_STATE, and merged by every device, the writer too, with what the shard gave
 * that send (crdt_apply).  So a tag is the mid of its send, and a removal names the tags
 * that its writer saw: an element that was added elsewhere at the same time stays.
 *
 * Deterministic CBOR, hence equal documents are equal bytes:
 *
 *	{0 version u 1, state u: {key b: value}}
 *	value  MAX u | LAST [lamport u, device u, bytes b] | SET {tag b16: true, or false
 *	       when removed} | GROW true
 *
 * In a change lamport, device and the tag of what is added are zeros.  The type shows in
 * the value, so a state that came after this program is merged and kept as well. */
#ifndef QUIPU_CLIENT_E2EE_CRDT_H
#define QUIPU_CLIENT_E2EE_CRDT_H

#include "base/err.h"
#include "client/e2ee/blob.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	CRDT_TAG = 16,
	CRDT_KEY_MAX = 128,
	CRDT_VALUE_MAX = 32768, /* a draft */
	CRDT_STATES_MAX = 24,
	CRDT_MAX = BLOB_MAX /* of a document, encoded: the server keeps it sealed */
};

enum crdt_type { CRDT_TYPE_MAX, CRDT_TYPE_LAST, CRDT_TYPE_SET, CRDT_TYPE_GROW };
enum crdt_state { /* CRDT_READ = 1 ... */
#define X(num, NAME, type, key, deleted) CRDT_##NAME = num,
#include "client/e2ee/crdt.tbl"
		  CRDT_STATES
};

/* One entry; of a set, one tag of an element.  Spans are the document's. */
struct crdt_entry {
	uint8_t state, type;
	bool removed;	       /* SET */
	uint32_t device;       /* LAST */
	uint64_t number;       /* MAX: the value; LAST: lamport */
	uint8_t tag[CRDT_TAG]; /* SET */
	struct span key, value;
};

/* Sorted by state, length of the key, key, tag. */
struct crdt {
	struct crdt_entry **entries;
	size_t n, cap;
};

void crdt_init(struct crdt *d);
void crdt_release(struct crdt *d);

/* ---- keys */

static inline struct span crdt_conversation(uint8_t key[8], uint64_t id)
{
	put_be64(key, id);
	return span_of(key, 8);
}
static inline struct span crdt_message(uint8_t key[24], uint64_t sender,
				       const uint8_t mid[CRDT_TAG])
{
	put_be64(key, sender);
	memcpy(key + 8, mid, CRDT_TAG);
	return span_of(key, 24);
}

/* ---- reading */

/* The value of MAX, LAST and GROW; NULL when there is none. */
const struct crdt_entry *crdt_find(const struct crdt *d, enum crdt_state state, struct span key);
/* Is this in the set, SET or GROW? */
bool crdt_has(const struct crdt *d, enum crdt_state state, struct span key);
/* The first entry of a state, or where it would stand: for walking over
 * d->entries[i] while i < d->n and the state is still that one.  Skip removed tags. */
size_t crdt_first(const struct crdt *d, enum crdt_state state);
/* The greatest Lamport number that something was written with; 0: none. */
uint64_t crdt_clock(const struct crdt *d);

/* ---- changes: `d` is a document that starts empty and will be sent */

void crdt_raise(struct crdt *d, enum crdt_state state, struct span key, uint64_t number);
void crdt_write(struct crdt *d, enum crdt_state state, struct span key, struct span value);
void crdt_add(struct crdt *d, enum crdt_state state, struct span key); /* SET, GROW */
/* Take an element out of a SET: as `seen`, the account's document, has it now. */
void crdt_remove(struct crdt *d, enum crdt_state state, struct span key, const struct crdt *seen);

/* ---- merging */

void crdt_merge(struct crdt *d, const struct crdt *other);
/* Merge a change that was sent as this message; the document is as before when it is
 * ERR_FORMAT or ERR_VERSION. */
int crdt_apply(struct crdt *d, const void *change, size_t n, uint64_t lamport, uint32_t device,
	       const uint8_t mid[CRDT_TAG], struct err *e);

/* ---- bytes */

void crdt_put(const struct crdt *d, struct buf *out);
/* A whole document, into an empty one. */
int crdt_get(struct crdt *d, const void *p, size_t n, struct err *e);

#endif
