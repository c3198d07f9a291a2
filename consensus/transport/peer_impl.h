/* The parts of a peer connection that do no I/O: frame encoding and the send queue. */
#ifndef QUIPU_CONSENSUS_TRANSPORT_PEER_IMPL_H
#define QUIPU_CONSENSUS_TRANSPORT_PEER_IMPL_H

#include "base/crypto/tls.h"
#include "base/err.h"
#include "consensus/transport/net.h"

#include <stdatomic.h>

#define PEER_VERSION 1
#define PEER_FRAME_HEADER 4
#define PEER_READ_BYTES (256u << 10) /* of one read from a socket */
#define PEER_BURST_BYTES (1u << 20)  /* encrypted ahead of the socket */
/* Each side's first frame is a hello or a rejection. The dialer then sends a
 * welcome or a rejection. */
#define PEER_HELLO_MAX 256     /* bytes of any handshake frame */
#define PEER_HELLO_LEN 84      /* bytes of a hello */
#define PEER_REJECTION_MAX 200 /* bytes of text */

/* A hello is: magic "QPLK", version u16, flags u16 (1: joined, 2: worker), cluster ID (16 bytes),
 * sender u64, recipient u64, a nonce u64 that changes at each restart, disk
 * ID (16 bytes), bootstrap node bitmask u64, shard count u32, restore ID u64.
 *
 * A worker sends 0 as the sender, and also as the recipient if it dials a seed. It sends no
 * welcome.
 *
 * A welcome is "QPOK". A rejection is "QPNO", or "QPND" for a rejected disk, followed by the
 * reason as text. */
struct peer_hello {
	uint16_t version;
	uint8_t cluster_id[16];
	uint64_t from, to; /* node IDs */
	uint64_t boot;	   /* random; changes when the sender restarts */
	uint8_t disk_id[16];
	bool joined, worker;
	uint64_t bootstrap_nodes;
	uint32_t shards;
	uint64_t restore_id;
	bool disk_rejected; /* set with ERR_PERM if the peer rejected the disk */
};

/* Each of these encoders appends a complete frame to `out`. */
void peer_hello_put(struct buf *out, const struct peer_hello *h);
void peer_rejection_put(struct buf *out, bool for_disk, const char *reason);
void peer_welcome_put(struct buf *out);
bool peer_is_welcome(const uint8_t *p, size_t n);

/* Decodes a hello. Returns 0, ERR_PERM with the sanitized reason if the frame is a rejection,
 * ERR_VERSION with only h->version set, or ERR_PROTOCOL. */
int peer_hello_get(struct peer_hello *h, const uint8_t *p, size_t n, struct err *e);

/* Parses one frame. *msg points into `p`, and *used includes the header. Returns 0, ERR_AGAIN
 * if the frame is incomplete, or ERR_TOO_LARGE if the message exceeds `max`. */
int peer_frame_next(const uint8_t *p, size_t n, size_t max, const uint8_t **msg, size_t *len,
		    size_t *used);

/* The send queue is a list of pieces, so that entry payloads need not be copied. One batch is
 * filled while the other is drained, possibly by another thread (peer_thread.h). */
struct peer_piece {
	struct entry *entry; /* referenced; if NULL, the piece is in the batch's buffer */
	size_t len;
};

struct peer_batch {
	struct buf bytes;
	struct peer_piece *pieces;
	size_t n, cap;
	/* The read position: the piece, the offset within it, and its start in `bytes`. */
	size_t at, at_off, at_byte;
};

struct peer_queue {
	struct peer_batch fill, drain;
	/* Totals, each with one writer. Their difference is at most NET_QUEUE_MAX. */
	uint64_t put_bytes;
	_Atomic uint64_t taken_bytes;
};

/* Returns the number of queued bytes. Call it from the thread that fills the queue. */
static inline size_t peer_queue_len(const struct peer_queue *q)
{
	return q->put_bytes - atomic_load_explicit(&q->taken_bytes, memory_order_relaxed);
}

/* Returns true if the batch that is being drained has bytes left. */
static inline bool peer_queue_is_draining(const struct peer_queue *q)
{
	return q->drain.at < q->drain.n;
}

/* Queues a message. Returns 0, ERR_TOO_LARGE or ERR_FULL. */
int peer_queue_put(struct peer_queue *q, const void *head, size_t len, struct entry *const *entries,
		   unsigned n_entries);

/* Queues a keepalive. */
void peer_queue_put_empty(struct peer_queue *q);

/* Starts to drain the messages that have been queued so far. Returns false, and does nothing, while
 * the previous batch has bytes left. This call alone accesses both batches. */
bool peer_queue_next_batch(struct peer_queue *q);

/* Takes about PEER_BURST_BYTES from the batch that is being drained, and appends them to `out`,
 * encrypted unless `tls` is NULL. `stage` is scratch space of TLS_RECORD_MAX bytes. Returns 0 or
 * ERR_TLS. */
int peer_queue_encrypt(struct peer_queue *q, struct tls *tls, uint8_t *stage, struct buf *out,
		       struct err *e);

void peer_queue_clear(struct peer_queue *q);
void peer_queue_release(struct peer_queue *q);

#endif
