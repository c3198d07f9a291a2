/* The state-based CRDT through which an account's devices share read markers, drafts, labels
 * and similar state. Devices write independently, and converge regardless of the order or
 * duplication of updates.
 *
 * A document consists of the tables listed in crdt.tbl. Each table maps keys to one type:
 *
 *   MAX    integer; the greater value wins
 *   LWW    last-writer-wins register, ordered by Lamport timestamp, then device
 *   ORSET  observed-remove set; an element is present while any of its tags is not removed
 *
 * An update is a delta, which is itself a document. It is sent as a CONTENT_STATE message, and
 * every device, including the writer, merges it with crdt_apply(). The message supplies the
 * Lamport timestamp, the device and the tag (its message ID), which are zero in the delta.
 *
 * The encoding is deterministic CBOR (notation in fields.h), so equal documents have equal
 * bytes:
 *
 *   document  {0 version u = 1, table u: {key b: value}}
 *   MAX       u
 *   LWW       [lamport u, device u, value b]
 *   ORSET     {tag b16: true, or false if removed}
 *
 * The type is evident from the value, so tables added by newer clients are merged and
 * preserved. */
#ifndef QUIPU_CLIENT_CONTENT_CRDT_H
#define QUIPU_CLIENT_CONTENT_CRDT_H

#include "base/err.h"
#include "client/content/blob.h"
#include "client/e2ee/fields.h"
#include "client/e2ee/primitives.h"

enum {
	CRDT_TAG = 16,
	CRDT_KEY_MAX = 128,
	CRDT_VALUE_MAX = 32768, /* bytes; enough for a draft */
	CRDT_TABLES_MAX = 64,	/* part of the format, like the other limits */
	CRDT_MAX = BLOB_MAX	/* size limit of an encoded document */
};

enum crdt_type { CRDT_TYPE_MAX, CRDT_TYPE_LWW, CRDT_TYPE_ORSET };
enum crdt_table { /* CRDT_READ and the others come from crdt.tbl */
#define X(num, NAME, type, key) CRDT_##NAME = num,
#include "client/content/crdt.tbl"
		  CRDT_TABLES
};

/* One value, or one tag of an ORSET element. The document owns the ranges. */
struct crdt_entry {
	uint8_t table, type;
	bool removed;	       /* ORSET */
	uint32_t device;       /* LWW */
	uint64_t number;       /* MAX: the value; LWW: the Lamport timestamp */
	uint8_t tag[CRDT_TAG]; /* ORSET */
	struct bytes key, value;
};

/* A document. Entries are sorted by table, key length, key and tag. */
struct crdt {
	struct crdt_entry **entries;
	size_t n, cap;
	/* A checksum of each table's entries, with which a cache can detect a change. */
	uint64_t checksums[CRDT_TABLES_MAX];
};

void crdt_init(struct crdt *d);
void crdt_release(struct crdt *d);

/* ---- keys */

/* The last byte of a key of CRDT_DELETED. The first two are Lamport timestamps, and the third is a
 * Unix time in ms. */
enum deletion_limit { LIMIT_INCOMING, LIMIT_OUTGOING, LIMIT_TIME, LIMITS };

static inline struct bytes crdt_conversation_key(uint8_t key[8], uint64_t id)
{
	put_be64(key, id);
	return bytes_of(key, 8);
}

/* ---- reading */

/* Returns the entry for `key`, or NULL. The table must not be an ORSET. */
const struct crdt_entry *crdt_find(const struct crdt *d, enum crdt_table table, struct bytes key);

/* Returns true if `key` is an element of an ORSET table. */
bool crdt_has(const struct crdt *d, enum crdt_table table, struct bytes key);

/* Returns the index at which a table's entries start in d->entries. To iterate, continue while
 * the index is below d->n and the table matches, and skip removed entries. */
size_t crdt_first(const struct crdt *d, enum crdt_table table);

/* Returns true if the entry's number is a Lamport timestamp. */
bool crdt_is_timestamp(const struct crdt_entry *entry);
/* Returns the highest of those, or 0. */
uint64_t crdt_max_lamport(const struct crdt *d);

/* ---- building a delta in `d`, which starts empty ----------------------------------------- */

/* Raises a MAX value to at least `number`. */
void crdt_raise(struct crdt *d, enum crdt_table table, struct bytes key, uint64_t number);
/* Sets an LWW register to a value of at most CRDT_VALUE_MAX bytes. */
void crdt_write(struct crdt *d, enum crdt_table table, struct bytes key, struct bytes value);
void crdt_add(struct crdt *d, enum crdt_table table, struct bytes key); /* ORSET */
/* Removes an ORSET element by marking the tags that it has in `observed`, the current document. */
void crdt_remove(struct crdt *d, enum crdt_table table, struct bytes key,
		 const struct crdt *observed);

/* ---- merging */

void crdt_merge(struct crdt *d, const struct crdt *other);

/* Merges an encoded delta, using the timestamp, device and ID of the message that carried it.
 * On ERR_FORMAT or ERR_VERSION the document is unchanged. */
int crdt_apply(struct crdt *d, const void *delta, size_t n, uint64_t lamport, uint32_t device,
	       const uint8_t mid[CRDT_TAG], struct err *e);

/* ---- encoding ---------------------------------------------------------------------------- */

void crdt_encode(const struct crdt *d, struct buf *out);

/* Decodes a document into `d`, which must be empty. Returns 0, ERR_FORMAT or ERR_VERSION. */
int crdt_decode(struct crdt *d, const void *p, size_t n, struct err *e);

#endif
