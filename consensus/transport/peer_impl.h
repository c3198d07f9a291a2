/* The parts of a peer connection that do no I/O: frame encoding and the send queue. */
#ifndef QUIPU_CONSENSUS_TRANSPORT_PEER_IMPL_H
#define QUIPU_CONSENSUS_TRANSPORT_PEER_IMPL_H

#include "base/err.h"
#include "consensus/transport/net.h"

#define LINK_VERSION 2
#define LINK_VERSION_OLD 1 /* still used with older peers */
#define LINK_FRAME_HEADER 4
/* Each side's first frame is a hello or a rejection. From version 2, the dialer then sends a
 * welcome or a rejection. */
#define LINK_HELLO_MAX 256
#define LINK_HELLO_LEN_1 48
#define LINK_HELLO_LEN 80
#define LINK_REFUSAL_MAX 200 /* bytes of text */

/* A hello is: magic "QPLK", version u16, flags u16 (1: joined), cluster ID (16 bytes), sender
 * u64, recipient u64, and a nonce u64 that changes at each restart. Version 2 appends: disk ID
 * (16 bytes), bootstrap node bitmask u64, shard count u32, zero u32.
 *
 * A welcome is "QPOK". A rejection is "QPNO", or "QPND" for a rejected disk, followed by the
 * reason as text. */
struct link_hello {
	uint16_t version;
	uint8_t cluster_id[16];
	uint64_t from, to, boot;
	uint8_t disk_id[16]; /* this and later fields are zero in version 1 */
	bool joined;
	uint64_t founders;
	uint32_t shards;
	bool disk_refused; /* set with ERR_PERM if the peer rejected the disk */
};

/* Each of these encoders appends a complete frame to `out`. */
void link_hello_put(struct buf *out, const struct link_hello *h);
void link_refusal_put(struct buf *out, bool for_disk, const char *reason);
void link_welcome_put(struct buf *out);
bool link_is_welcome(const uint8_t *p, size_t n);

/* Returns the older protocol version that a rejection asks for, or 0. */
unsigned link_refusal_version(const char *reason);

/* Decodes a hello. Returns 0, ERR_PERM with the sanitized reason if the frame is a rejection,
 * ERR_VERSION with only h->version set, or ERR_PROTOCOL. */
int link_hello_get(struct link_hello *h, const uint8_t *p, size_t n, struct err *e);

/* Parses one frame. *msg points into `p`, and *used includes the header. Returns 0, ERR_AGAIN
 * if the frame is incomplete, or ERR_TOO_LARGE if the message exceeds `max`. */
int link_frame_next(const uint8_t *p, size_t n, size_t max, const uint8_t **msg, size_t *len,
		    size_t *used);

/* The send queue is a list of pieces, so that entry payloads need not be copied. One batch is
 * filled while the other is drained. */
struct link_piece {
	struct entry *entry; /* referenced; if NULL, the piece is in the batch's buffer */
	size_t len;
};

struct link_batch {
	struct buf bytes;
	struct link_piece *pieces;
	size_t n, cap;
	/* The read position: the piece, the offset within it, and its start in `bytes`. */
	size_t at, at_off, at_byte;
};

struct link_queue {
	struct link_batch fill, drain;
	size_t queued; /* unsent bytes, at most NET_QUEUE_MAX */
};

/* Queues a message. Returns 0, ERR_TOO_LARGE or ERR_FULL. */
int link_queue_put(struct link_queue *q, const void *head, size_t len, struct entry *const *entries,
		   unsigned n_entries);

/* Queues a keepalive. */
void link_queue_put_empty(struct link_queue *q);

/* Returns the next bytes to send, valid until peer_queue_take(), or false if the queue is
 * empty. */
bool link_queue_peek(struct link_queue *q, const uint8_t **p, size_t *n);
void link_queue_take(struct link_queue *q, size_t n);
void link_queue_clear(struct link_queue *q);
void link_queue_release(struct link_queue *q);

#endif
