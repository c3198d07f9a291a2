/* The interface to a device's persistent state: unsettled outgoing messages, the inbox cursor and
 * other counters, and the rows of the key store, which the caller encrypts. db.h implements it on
 * disk, and tests/lib/store_mem.h in memory.
 *
 * Writes are buffered until sync(). After a crash a prefix of the unsynced writes survives, and
 * a transaction survives entirely or not at all. The engine syncs before it sends or
 * acknowledges anything. Operations that return int return 0 or a negative error code. */
#ifndef QUIPU_CLIENT_STORE_STORE_H
#define QUIPU_CLIENT_STORE_STORE_H

#include "base/codec/schema.h"
#include "base/proto/message_class.h"

#define CLIENT_BODY_MAX (60u << 10)
#define CLIENT_ENCRYPTED_MAX (CLIENT_BODY_MAX + 256) /* a body encrypted for the store */
#define CLIENT_ROW_MAX (512u << 10)		     /* fits the largest session set */
#define CLIENT_KEYS_MAX (8 * 2100u)		     /* bytes in each key array of an envelope */

#define TABLE "client/store/store.tbl"
#include "base/codec/schema_declare.inc"

/* Makes a deep copy in one allocation, which client_out_envelope_release() frees. */
void client_out_envelope_copy(struct client_out_envelope *to,
			      const struct client_out_envelope *from);
void client_out_envelope_release(struct client_out_envelope *p);
static inline size_t client_out_envelope_size(const struct client_out_envelope *p)
{
	return p->body.len + p->keys.len + p->own_keys.len;
}

enum client_outcome {
	CLIENT_ACKED = 1, /* durably stored by the server */
	CLIENT_REJECTED,  /* will never be delivered */
};

/* The final outcome of an outgoing message. */
struct client_settled {
	uint64_t id, seq, to; /* these and `mid` are copied from the entry */
	uint8_t mid[16];
	enum client_outcome outcome;
	bool dup;		  /* the server had accepted an earlier transmission */
	uint64_t lamport, stamp;  /* as in struct client_record */
	uint64_t offset, time_ms; /* the record's log offset, and the server's Unix time */
	uint32_t shard;		  /* the shard whose log holds the record */
	const char *problem;	  /* problem name if rejected; borrowed */
	uint64_t composed_ms;	  /* copied from the entry; not stored */
};

/* The encryption status of a received record. */
enum client_form {
	CLIENT_PLAIN,	   /* not encrypted; libquipu uses only the server's events */
	CLIENT_ENCRYPTED,  /* end-to-end encrypted; the body is the plaintext */
	CLIENT_UNREADABLE, /* decryption failed; the body is empty */
};

/* Bits of client_record.flags (docs/reference/protocol.md). */
#define CLIENT_RECORD_OWN 1u	    /* sent by another device of this account */
#define CLIENT_RECORD_REQUEST 2u    /* the sender or the group has not been accepted */
#define CLIENT_RECORD_GONE 16u	    /* the server no longer has the content */
#define CLIENT_RECORD_POINTER 32u   /* a group message whose body must be fetched separately */
#define CLIENT_RECORD_ACCEPT 64u    /* set by the sender, whose user consents to the conversation */
#define CLIENT_RECORD_REPLAYED 128u /* a group change that a member has returned after a restore */

/* A row of the key store, with an encrypted value. Writing an empty value deletes the row. */
struct client_row {
	uint8_t table;
	uint64_t id;  /* first key part, such as an account ID */
	uint32_t sub; /* second key part, such as a device ID */
	const uint8_t *value;
	uint32_t len; /* <= CLIENT_ROW_MAX */
};

struct client_store;

struct client_store_ops {
	/* Fills *m and passes the unsettled entries to `entry` in the order of their IDs. */
	int (*load)(struct client_store *s, struct client_meta *m,
		    void (*entry)(void *arg, const struct client_entry *e), void *arg,
		    struct err *e);
	/* Inserts or replaces an entry with its envelope, and raises the stored meta.id and
	 * meta.counter. A new sequence number clears meta.probe_due. */
	int (*put)(struct client_store *s, const struct client_entry *entry, struct err *e);
	/* Records the outcome of an entry and removes it from the unsettled set. */
	int (*settle)(struct client_store *s, const struct client_settled *d, struct err *e);
	/* Raises the cursor to r->n. Like settle(), it also advances the stored Lamport clock.
	 * The application stores the record itself from the event that follows, and the engine does
	 * not sync in between. */
	int (*record)(struct client_store *s, const struct client_record *r, struct err *e);
	int (*meta)(struct client_store *s, const struct client_meta *m, struct err *e);
	int (*row)(struct client_store *s, const struct client_row *r, struct err *e);
	/* Appends a row's latest value to `out`, synced or not. Returns false if there is none. */
	bool (*get_row)(struct client_store *s, uint8_t table, uint64_t id, uint32_t sub,
			struct buf *out);
	/* Enumerates all rows. Call it once, before the first row(). */
	void (*rows)(struct client_store *s, void (*row)(void *arg, const struct client_row *r),
		     void *arg);
	/* Begin and commit an atomic transaction. Transactions do not nest. */
	void (*begin)(struct client_store *s);
	int (*commit)(struct client_store *s, struct err *e);
	int (*sync)(struct client_store *s, struct err *e);
};

struct client_store {
	const struct client_store_ops *ops;
};

/* For implementations: apply the effects of put(), settle() and record() on the counters. */
void client_meta_on_put(struct client_meta *m, const struct client_entry *entry);
void client_meta_on_settle(struct client_meta *m, const struct client_settled *d);
void client_meta_on_record(struct client_meta *m, const struct client_record *r);

#endif
