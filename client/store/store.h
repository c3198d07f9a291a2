/* What a device keeps, as a vtable: its sends that are not settled, its place in
 * the inbox, its counters, what it received, and the rows of its key store
 * (client/messenger/messenger.h), which are sealed before they come here.  Twins: store_file (one
 * log with checksums) and store_mem (simulator, tests, bench).
 *
 * Calls are buffered; sync() makes all earlier ones durable, in order: after a
 * crash a prefix of them is there, and of those between begin() and commit() all or
 * none.  The engine sends nothing and acknowledges nothing that sync() has not
 * covered. */
#ifndef QUIPU_CLIENT_STORE_STORE_H
#define QUIPU_CLIENT_STORE_STORE_H

#include "base/err.h"
#include "client/store/outgoing_envelope.h"

#include <stdbool.h>
#include <stdint.h>

#define CLIENT_BODY_MAX (60u << 10)
#define CLIENT_SEALED_MAX (CLIENT_BODY_MAX + 256) /* a content in its seal */
#define CLIENT_ROW_MAX (512u << 10)		  /* nine sessions, each with 1,000 kept keys */

/* One send, from its composition until it is settled. */
struct client_entry {
	uint64_t seq, after, to, seen;
	uint64_t composed_ms; /* Unix time, for display */
	uint8_t mid[16];
	uint8_t cls;	 /* 0: turned into a void */
	uint8_t void_of; /* its class before that */
	uint32_t ttl, flags;
	/* The body is a content under the device's own seal: for the history, and to
	 * be encrypted (again) from.  What goes out is the parcel, once there is one. */
	bool sealed;
	const uint8_t *body;
	uint32_t body_len;
	struct client_parcel parcel; /* body NULL: not made yet */
};

enum client_outcome {
	CLIENT_ACKED = 1, /* durable, in its place */
	CLIENT_REFUSED,	  /* no record, and none will come */
};

/* How a send ended. */
struct client_settled {
	uint64_t seq, to;
	uint8_t mid[16];
	enum client_outcome outcome;
	bool dup;
	uint64_t lamport, stamp, offset, time_ms;
	uint32_t shard;
	const char *problem;  /* REFUSED: its name; borrowed */
	uint64_t composed_ms; /* of the entry; not in the store */
};

/* How a record came, and so what its body is. */
enum client_form {
	CLIENT_PLAIN, /* not encrypted: as the sender gave it to the server */
	/* Encrypted.  In the store: the content under the device's seal; for the engine's
	 * owner: the content. */
	CLIENT_SEALED,
	CLIENT_UNREADABLE, /* encrypted, and could not be read: no body */
};

/* A record of the inbox. */
struct client_record {
	uint64_t n, from, seq, lamport, stamp, time_ms, group;
	uint32_t device, flags, ttl;
	uint8_t mid[16];
	uint8_t cls;
	enum client_form form;
	const uint8_t *body;
	uint32_t body_len;
};

/* A row of the key store.  The value is sealed; an empty one: the row is gone. */
struct client_row {
	uint8_t table;
	uint64_t id;  /* an account, a key's number ... */
	uint32_t sub; /* a device */
	const uint8_t *value;
	uint32_t len; /* <= CLIENT_ROW_MAX */
};

struct client_meta {
	uint64_t cursor;  /* all records <= cursor are stored */
	uint64_t lamport; /* the device's clock */
	uint64_t seq;	  /* highest number given to a send */
	uint32_t epoch;	  /* history epoch the cursor belongs to */
	bool known;	  /* a cursor exists: welcomed at least once */
};

struct client_store;

struct client_store_ops {
	/* What is there: meta, then the unsettled entries in order of seq. */
	int (*load)(struct client_store *s, struct client_meta *m,
		    void (*entry)(void *arg, const struct client_entry *e), void *arg,
		    struct err *e);
	/* Keep an entry; a second put of the same seq replaces it.  Moves the
	 * kept meta.seq up to entry->seq. */
	int (*put)(struct client_store *s, const struct client_entry *entry, struct err *e);
	/* The entry leaves the open set. */
	int (*settle)(struct client_store *s, const struct client_settled *d, struct err *e);
	/* A received record; moves the kept meta.cursor up to record->n.  It and
	 * settle() move the kept clock above the Lamport numbers they carry. */
	int (*record)(struct client_store *s, const struct client_record *r, struct err *e);
	int (*meta)(struct client_store *s, const struct client_meta *m, struct err *e);
	/* What goes out of a sealed entry; takes the place of an earlier one. */
	int (*parcel)(struct client_store *s, uint64_t seq, const struct client_parcel *p,
		      struct err *e);
	int (*row)(struct client_store *s, const struct client_row *r, struct err *e);
	/* Keep nothing of a record of the inbox (by n), or of a send that is settled (by
	 * seq; the other one is 0).  What was written of it is not read any more, and is
	 * gone when the store is next tidied. */
	int (*forget)(struct client_store *s, uint64_t n, uint64_t seq, struct err *e);
	/* All rows that are there.  Before the first row(), once. */
	void (*rows)(struct client_store *s, void (*row)(void *arg, const struct client_row *r),
		     void *arg);
	/* The calls between them are one: after a crash all or none is there. */
	void (*begin)(struct client_store *s);
	int (*commit)(struct client_store *s, struct err *e);
	int (*sync)(struct client_store *s, struct err *e);
};

struct client_store {
	const struct client_store_ops *ops;
};

#endif
