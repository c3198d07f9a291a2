/* Limits that a shard enforces while it applies writes, from feature level 5 on
 * (docs/decisions/0031-quotas-and-invitations.md).
 *
 * Apply cannot read local configuration, so the leader copies its settings into the header of
 * each batch. Nodes with different settings therefore still compute the same state. */
#ifndef QUIPU_SERVICES_ACCOUNT_QUOTA_H
#define QUIPU_SERVICES_ACCOUNT_QUOTA_H

#include "base/buf.h"

#include <stdint.h>

#define QUOTA_BURST_MAX 1000000u
#define QUOTA_INTERVAL_MAX_MS 86400000u
#define QUOTA_STORAGE_MAX (1ull << 40)
#define QUOTA_RECORD_OVERHEAD 256 /* bytes charged per record, besides its keys and body */

/* What non-contacts together may hold, unacknowledged, in one mailbox. */
#define MAILBOX_REQUESTS_MAX 10000	   /* messages, controls and calls */
#define MAILBOX_QUIET_MAX 50000		   /* receipts, group keys and group events */
#define MAILBOX_POOL_BYTES_MAX (64u << 20) /* for each of these two */
/* Above this many unacknowledged bytes from groups, a mailbox receives pointers. */
#define MAILBOX_GROUP_BYTES_MAX (256u << 20)

/* A token bucket of messages. Either field being 0 means no limit. */
struct quota_rate {
	uint32_t burst;	      /* <= QUOTA_BURST_MAX */
	uint32_t interval_ms; /* refill time of one token; <= QUOTA_INTERVAL_MAX_MS */
};

struct quota_config {
	struct quota_rate sends;       /* from one account to a contact or a group */
	struct quota_rate non_contact; /* from one account to any other recipient */
	uint64_t storage_bytes;	       /* per account and shard; <= QUOTA_STORAGE_MAX; 0: none */
};

/* The limit that refused a send with ST_RATE. It is returned in result.device, and the
 * milliseconds to wait in result.n. The numbers are part of row keys. */
enum send_limit {
	SEND_LIMIT_CONTACT = 1,
	SEND_LIMIT_REQUEST = 2,
	SEND_LIMIT_QUIET = 3,
	SEND_LIMIT_POOL = 4,	   /* all non-contacts together */
	SEND_LIMIT_INVITATION = 5, /* these two drop copies and refuse no send */
	SEND_LIMIT_INVITATION_QUIET = 6,
};

/* Returns the static name of a limit for the `bucket` of a 429 response. Accepts any number. */
const char *send_limit_name(uint32_t limit);

struct cursor;
/* The encoding is five varints, in the order of the fields. The decoder sets in->bad if the
 * input is short or a value is out of range. */
void quota_config_encode(struct buf *out, const struct quota_config *config);
void quota_config_decode(struct quota_config *config, struct cursor *in);

#endif
