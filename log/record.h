/* A record: one event in a shard's log, produced by applying a command. Most records are messages
 * in an account's inbox. The struct does not own the memory that it points to.
 * log/segment/frame.c defines the encoding.
 *
 * A record has four different sequence numbers:
 *
 *   offset   its position in the shard's log, which interleaves many inboxes
 *   n        its position in one inbox, by which a device resumes delivery
 *   seq      the sending device's counter, by which the shard detects a retry
 *   lamport  a logical time, which orders it after every message that its sender had seen */
#ifndef QUIPU_LOG_RECORD_H
#define QUIPU_LOG_RECORD_H

#include <stdint.h>

enum record_kind {
	RECORD_MESSAGE = 1,
	RECORD_RECEIPT = 2,    /* A delivery or read receipt. */
	RECORD_DIRECTORY = 3,  /* A server event, such as a changed device list or group. */
	RECORD_ERASE = 4,      /* The account in `key` was erased. */
	RECORD_TRIM = 5,       /* Retention deleted the oldest records. */
	RECORD_CHECKPOINT = 6, /* Reserved. */
	RECORD_FEATURE = 7,    /* Reserved. */
	RECORD_REDACT = 8,     /* Retention may delete the payloads that this record lists. */
	RECORD_OPERATOR = 9,   /* An operator's action. The payload is a JSON object. */
	RECORD_SIGNERS = 10,   /* A new signer set or epoch (base/proto/msglog.h). */
	/* A hold on the account in `key` was placed or released. The payload is a struct hold. */
	RECORD_HOLD = 11,
	/* A hold on the account in `sender` keeps payloads of the erased account in `key`. */
	RECORD_ERASE_DEFERRED = 12,
	/* Earlier records order the deletion of all payloads of the erased account in `key`. */
	RECORD_ERASE_COMMITTED = 13,
	RECORD_ATTESTATION =
		14, /* A replica has carried out such deletions (base/proto/msglog.h). */
};
enum record_flags {
	RECORD_REDACTED = 1,   /* Compaction has deleted the nonce and payload. */
	RECORD_HAS_SOURCE = 2, /* A copy of another record, such as a group message. */
	/* Repeats a record of another shard because its key has moved. It is not a new event. */
	RECORD_MOVED = 4,
	/* With RECORD_MOVED: the payload was deleted before the move, so the reason is not in this
	 * shard's log. Unlike RECORD_REDACTED, this flag is part of the Merkle leaf. */
	RECORD_MOVED_REDACTED = 8,
};

struct record {
	uint8_t kind, flags; /* enum record_kind and enum record_flags. */
	uint8_t cls; /* Message class, such as receipt or call (docs/reference/protocol.md). */
	uint32_t msg_flags; /* Message flags of the client protocol. */
	uint32_t ttl;	    /* In seconds; 0 selects the default. */
	uint64_t offset;    /* Position in the shard's log, consecutive from 0. */
	uint64_t time_ms;   /* Unix time. Decreases only when a clock step is corrected. */
	uint64_t lamport;   /* Lamport timestamp assigned by this shard. */
	uint64_t key;	    /* The account or group whose inbox holds it, or 0. */
	uint64_t n;	    /* Inbox sequence number from 1, or 0 if not in an inbox. */
	uint64_t sender;    /* Account ID. */
	uint32_t device;    /* The sender's device ID. */
	uint64_t seq;	    /* That device's send counter, across all destinations. */
	uint64_t after;	    /* The `seq` of its previous send to the same destination, or 0. */
	uint8_t part;	    /* 0 for the original, 1 for a copy for the sender or a group member. */
	uint8_t mid[16];    /* Message ID, chosen at random by the sender. */
	/* With RECORD_HAS_SOURCE: the record that was copied. */
	uint64_t source_offset, source_lamport;
	uint32_t source_shard;
	/* With RECORD_MOVED: where and when the record was first appended. */
	uint32_t first_shard;
	uint64_t first_offset, first_lamport, first_time_ms;
	const uint8_t *headers; /* Opaque; at most RECORD_HEADERS_MAX bytes. */
	uint32_t headers_len;
	uint8_t nonce[16]; /* Random, so that a deleted payload cannot be guessed from its hash. */
	const uint8_t *payload; /* At most RECORD_PAYLOAD_MAX bytes. */
	uint32_t payload_len;
	/* With RECORD_REDACTED, the nonce and payload have been deleted and this points to
	 * SHA-256(nonce | payload). Otherwise unused. */
	const uint8_t *content_hash;
};

/* Turns a record of `shard` into the copy that a slot move appends to another shard. */
static inline void record_mark_moved(struct record *r, uint32_t shard)
{
	if (r->flags & RECORD_REDACTED)
		r->flags |= RECORD_MOVED_REDACTED;
	if (r->flags & RECORD_MOVED)
		return;
	r->flags |= RECORD_MOVED;
	r->first_shard = shard;
	r->first_offset = r->offset;
	r->first_lamport = r->lamport;
	r->first_time_ms = r->time_ms;
}

/* Returns true for the kinds that outlive a trim (consensus/fsm/permanent.h). */
static inline bool record_is_permanent(unsigned kind)
{
	return kind == RECORD_OPERATOR || kind == RECORD_SIGNERS || kind == RECORD_HOLD ||
	       kind == RECORD_ERASE || kind == RECORD_ERASE_DEFERRED ||
	       kind == RECORD_ERASE_COMMITTED || kind == RECORD_ATTESTATION;
}

/* Returns the name by which programs print a kind, or "unknown". */
static inline const char *record_kind_name(unsigned kind)
{
	static const char *const names[] = {
		[RECORD_MESSAGE] = "message",
		[RECORD_RECEIPT] = "receipt",
		[RECORD_DIRECTORY] = "directory",
		[RECORD_ERASE] = "erase",
		[RECORD_TRIM] = "trim",
		[RECORD_REDACT] = "redact",
		[RECORD_OPERATOR] = "operator",
		[RECORD_SIGNERS] = "signers",
		[RECORD_HOLD] = "hold",
		[RECORD_ERASE_DEFERRED] = "erase-deferred",
		[RECORD_ERASE_COMMITTED] = "erase-committed",
		[RECORD_ATTESTATION] = "attestation",
	};

	return kind < sizeof names / sizeof *names && names[kind] ? names[kind] : "unknown";
}

#define RECORD_HEADERS_MAX (16u << 10)
#define RECORD_PAYLOAD_MAX (64u << 10)
#define FRAME_RAW_MAX (1u << 20) /* Limit on the encoded records of one Raft entry, in bytes. */

/* The record offsets [first, end). */
struct offset_range {
	uint64_t first, end;
};

#endif
