/* Converts a log record to the `deliver` frame for one device.
 *
 * The headers of a direct message are opaque to the log. They are empty or contain:
 *
 *   varint   epoch of the device list for which the message was encrypted
 *   u8       number of keys
 *   per key: varint device, u8 kind, length-prefixed bytes
 *
 * Each device receives only its own key. The headers of a group message identify the group
 * instead (services/chat/group.h).
 *
 * The headers of a copy, for the sender or a group member, end with the Unix time of the original
 * in ms (u64). A copy can be made days later, and all devices must see the same time. */
#ifndef QUIPU_GATEWAY_MESSAGING_DELIVER_H
#define QUIPU_GATEWAY_MESSAGING_DELIVER_H

#include "base/proto/wire.h"
#include "log/record.h"

enum deliver_flag {
	DELIVER_OWN = 1,     /* a copy of a message that this account sent */
	DELIVER_REQUEST = 2, /* the sender is not an accepted contact */
	DELIVER_URGENT = 4,  /* the sender requested a high-priority push notification */
	DELIVER_NO_KEY = 8,  /* the message has no key for this device */
	DELIVER_GONE = 16,   /* the payload is gone; `kind` gives the reason */
	/* The inbox was full, so this copy of a group message has no body. The client fetches it
	 * from the group by `offset`. */
	DELIVER_POINTER = 32,
	DELIVER_ACCEPT = 64,	/* the sender's user consents to the conversation */
	DELIVER_REPLAYED = 128, /* a group change that a member has returned after a restore */
};

/* Appends the record headers for a `send` frame. `keys` and `list` name the frame's fields with
 * the keys and the device list epoch: W_KEYS and W_LIST for the recipient's devices, or W_OWN and
 * W_OWNLIST for the sender's other devices. Returns the number of bytes added, which the caller
 * must check against RECORD_HEADERS_MAX. */
size_t deliver_encode_headers(struct buf *out, const struct wire *send, enum wire_field keys,
			      enum wire_field list);

/* Builds a `deliver` frame that borrows from `r` and from the scratch buffer `keys`. A record
 * that expired before expiry_ms loses its payload. A record that the protocol cannot represent
 * is delivered as DELIVER_GONE with kind "invalid", so that it does not block the inbox. */
void deliver_build_frame(struct wire *w, const struct record *r, uint32_t device,
			 uint64_t expiry_ms, struct buf *keys);

#endif
