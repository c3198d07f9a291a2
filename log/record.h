/* A record: one event in a shard's log, produced by applying a command. The struct does not own
 * the memory that it points to. log/segment/frame.c defines the encoding. */
#ifndef QUIPU_LOG_RECORD_H
#define QUIPU_LOG_RECORD_H

#include <stdint.h>

enum record_kind {
	RECORD_MESSAGE = 1,
	RECORD_RECEIPT = 2,
	RECORD_DIRECTORY = 3,
	RECORD_ERASE = 4,
	RECORD_TRIM = 5,
	RECORD_CHECKPOINT = 6,
	RECORD_FEATURE = 7,
};
enum record_flags { RECORD_REDACTED = 1, RECORD_HAS_SOURCE = 2 };

struct record {
	uint8_t kind, flags; /* enum record_kind and enum record_flags. */
	uint8_t cls;	     /* Message class (docs/reference/protocol.md). */
	uint32_t msg_flags;  /* Message flags of the client protocol. */
	uint32_t ttl;	     /* In seconds; 0 selects the default. */
	uint64_t offset;     /* Position in the shard's log, consecutive from 0. */
	uint64_t time_ms;    /* Decreases only when a clock step is corrected. */
	uint64_t lamport;    /* Lamport timestamp assigned by this shard. */
	uint64_t key;	     /* The account or group whose inbox holds it, or 0. */
	uint64_t n;	     /* Inbox sequence number from 1, or 0 if not in an inbox. */
	uint64_t sender;     /* Account ID. */
	uint32_t device;
	uint64_t seq, after;
	uint8_t part;
	uint8_t mid[16];
	/* With RECORD_HAS_SOURCE: the record that was copied. */
	uint64_t source_offset, source_lamport;
	uint32_t source_shard;
	const uint8_t *headers; /* Opaque; at most RECORD_HEADERS_MAX bytes. */
	uint32_t headers_len;
	uint8_t nonce[16];
	const uint8_t *payload; /* At most RECORD_PAYLOAD_MAX bytes. */
	uint32_t payload_len;
	/* With RECORD_REDACTED, the nonce and payload have been deleted and this points to
	 * SHA-256(nonce | payload). Otherwise unused. */
	const uint8_t *content_hash;
};

#define RECORD_HEADERS_MAX (16u << 10)
#define RECORD_PAYLOAD_MAX (64u << 10)
#define FRAME_RAW_MAX (1u << 20)

#endif
