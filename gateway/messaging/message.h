/* The send and sync operations, as far as they are independent of the transport.
 *
 * The WebSocket session and the REST handlers both turn a request into a `struct wire`
 * and then call these functions, so the two transports accept the same requests and
 * return the same responses (docs/reference/protocol.md).  Call only from the event loop. */
#ifndef QUIPU_GATEWAY_MESSAGING_MESSAGE_H
#define QUIPU_GATEWAY_MESSAGING_MESSAGE_H

#include "base/proto/wire.h"
#include "gateway/routing/router.h"
#include "services/account/account.h"

/* A send whose predecessor (`after`) is missing is retried this often before the client
 * gets 409 gap, because the predecessor may be in flight on another connection. */
#define SEND_GAP_RETRIES 3

/* The position of the recipient's record, which the ack and the sender's copy repeat. */
struct send_position {
	uint64_t lamport; /* Lamport timestamp of the message */
	uint64_t stamp;	  /* Lamport timestamp of this record of the message */
	uint64_t offset;  /* in the log of `shard` */
	uint64_t time_ms; /* Unix time of the record */
	uint32_t shard;
	bool dup; /* the send was a retry, and the record already existed */
};
struct send_position send_position_of(const struct send_result *res);

/* Fills the unused call `c` with the command for a send frame that passed send_validate(). The
 * call owns copies of all bytes, so router_propose() cannot fail for it.
 * Returns 0, ERR_TOO_LARGE if the per-device keys exceed RECORD_HEADERS_MAX, or ERR_FULL if
 * the router has no buffer space. The caller owns the call in every case. */
int send_build_command(struct router_call *c, const struct wire *send, struct caller sender);
/* Whether the sender's other devices, if there are any, receive a copy of this send. */
bool send_needs_own_copy(const struct cmd_send *m);
/* Turns the acknowledged call `c` into the command for that copy (part 1). */
void send_build_own_copy(struct router_call *c, const struct send_position *position);
/* Whether the send accepts its recipient as a contact (auto_accept.h). */
bool send_accepts_recipient(const struct cmd_send *m);
/* Builds the ack frame.  own_n is the record's number in the sender's inbox, or 0. */
void send_build_ack(struct wire *ack, uint64_t id, uint64_t seq,
		    const struct send_position *position, uint64_t own_n);

/* Validates a sync frame, whose numbers may have any value, and builds its query.
 * Returns NULL, or a static description of the error for a 400 response. */
const char *sync_build_query(struct inbox_read_request *q, const struct wire *sync,
			     uint64_t account, uint32_t device);

struct page_options {
	uint64_t id; /* of the request */
	enum wire_format format;
	size_t max_bytes;   /* of the encoded items; the first item may exceed it */
	uint64_t expiry_ms; /* records that expired before this time lose their body */
};
/* Builds the page frame for the result of `q`.  The frame borrows from `items`, which is
 * cleared first.  Returns 0, or ERR_FORMAT if the result is malformed. */
int sync_build_page(struct wire *page, struct buf *items, const struct inbox_read_request *q,
		    const struct inbox_read_response *res, const struct page_options *o);

#endif
