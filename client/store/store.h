/* The interface to a device's persistent state: unsettled outgoing messages, the inbox cursor and
 * other counters, and the rows of the key store, which the caller encrypts. db.h implements it on
 * disk, and tests/lib/store_mem.h in memory.
 *
 * Writes are buffered until sync(). After a crash a prefix of the unsynced writes survives, and
 * a transaction survives entirely or not at all. The engine syncs before it sends or
 * acknowledges anything. Operations that return int return 0 or a negative error code. */
#ifndef QUIPU_CLIENT_STORE_STORE_H
#define QUIPU_CLIENT_STORE_STORE_H

#include "base/buf.h"
#include "base/err.h"
#include "base/proto/message_class.h"
#include "client/store/outgoing_envelope.h"

#include <stdbool.h>
#include <stdint.h>

#define CLIENT_BODY_MAX (60u << 10)
#define CLIENT_ENCRYPTED_MAX (CLIENT_BODY_MAX + 256) /* a body encrypted for the store */
#define CLIENT_ROW_MAX (512u << 10)		     /* fits the largest session set */

/* An outgoing message that is not yet settled (acknowledged or permanently rejected). */
struct client_entry {
	uint64_t id;	      /* local; increases in the order of queuing */
	uint64_t seq;	      /* its sequence number; 0 until it is about to be transmitted */
	uint64_t after;	      /* seq of the previous message to the same destination, or 0 */
	uint64_t to;	      /* account or group */
	uint64_t seen;	      /* the device's Lamport clock when the message was composed */
	uint64_t composed_ms; /* Unix time, for display */
	uint8_t mid[16];      /* message ID */
	uint8_t cls; /* enum message_class; becomes CLASS_VOID if the message is given up */
	uint8_t original_cls; /* the class before that */
	char problem[32];     /* the reason for that; otherwise empty */
	bool automatic;	      /* see struct delivery_draft */
	uint32_t ttl, flags;  /* retention on the server in seconds, and record flags */
	/* If set, `body` is encrypted with the device's vault key. It serves as local history
	 * and as the source of `envelope`, which is transmitted instead. */
	bool encrypted;
	bool corrupt; /* set by load() if the stored entry is unreadable; only `id` is valid */
	const uint8_t *body;
	uint32_t body_len;
	struct client_out_envelope envelope; /* its body is NULL until it is built */
};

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
#define CLIENT_RECORD_OWN 1u	  /* sent by another device of this account */
#define CLIENT_RECORD_REQUEST 2u  /* the sender or the group has not been accepted */
#define CLIENT_RECORD_GONE 16u	  /* the server no longer has the content */
#define CLIENT_RECORD_POINTER 32u /* a group message whose body must be fetched separately */
#define CLIENT_RECORD_ACCEPT 64u  /* set by the sender, whose user consents to the conversation */

/* A record of the inbox. */
struct client_record {
	uint64_t n;	     /* number in the inbox, from 1 */
	uint64_t from, seq;  /* sending account, and its device's sequence number */
	uint64_t lamport;    /* Lamport timestamp of the message, equal in all its copies */
	uint64_t stamp;	     /* Lamport timestamp of this copy, in the shard that stores it */
	uint64_t time_ms;    /* the server's Unix time */
	uint64_t group;	     /* 0 unless the record belongs to a group */
	uint32_t device;     /* sending device */
	uint32_t flags, ttl; /* see docs/reference/protocol.md; ttl is in seconds */
	uint8_t mid[16];     /* message ID */
	uint8_t cls;	     /* enum message_class */
	enum client_form form;
	bool replayed; /* its content arrived or was understood later; not stored */
	const uint8_t *body;
	uint32_t body_len;
};

/* A row of the key store, with an encrypted value. Writing an empty value deletes the row. */
struct client_row {
	uint8_t table;
	uint64_t id;  /* first key part, such as an account ID */
	uint32_t sub; /* second key part, such as a device ID */
	const uint8_t *value;
	uint32_t len; /* <= CLIENT_ROW_MAX */
};

struct client_meta {
	uint64_t cursor;     /* all records <= cursor are stored */
	uint64_t lamport;    /* the device's Lamport clock */
	uint64_t id;	     /* highest entry ID assigned */
	uint64_t counter;    /* highest send counter assigned (base/proto/send_lane.h) */
	uint64_t session_ms; /* `time` of the latest hello frame */
	uint32_t epoch;	     /* the cluster epoch, within which the cursor is valid */
	bool has_cursor;     /* false before the first session */
	bool probe_due;	     /* the next sequence number is for a rollback probe (engine.h) */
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

#endif
