/* Limits that a shard enforces while it applies writes
 * (docs/decisions/0031-quotas-and-invitations.md).
 *
 * The state machine must compute the same state on every replica, so it cannot read the node's
 * own configuration. Instead, the leader copies its settings into the header of each batch of
 * commands, and all replicas enforce those. */
#ifndef QUIPU_SERVICES_ACCOUNT_QUOTA_H
#define QUIPU_SERVICES_ACCOUNT_QUOTA_H

#include "consensus/fsm/fsm.h"

#include <stdint.h>

#define QUOTA_BURST_MAX 1000000u
#define QUOTA_INTERVAL_MAX_MS 86400000u
#define QUOTA_STORAGE_MAX (1ull << 40)
#define QUOTA_RECORD_OVERHEAD 256 /* bytes charged per record, besides its headers and body */

/* Limits on the unacknowledged records that an account holds from all non-contacts together. */
#define MAILBOX_REQUESTS_MAX 10000	   /* messages, edits, reactions and calls */
#define MAILBOX_QUIET_MAX 50000		   /* receipts, group keys and group events */
#define MAILBOX_POOL_BYTES_MAX (64u << 20) /* bytes, for each of these two kinds */
/* Above this many unacknowledged bytes from groups, an account receives only references to
 * further group messages, instead of copies. */
#define MAILBOX_GROUP_BYTES_MAX (256u << 20)

/* A token bucket of messages. Either field being 0 means no limit. */
struct quota_rate {
	uint32_t burst;	      /* <= QUOTA_BURST_MAX */
	uint32_t interval_ms; /* refill time of one token; <= QUOTA_INTERVAL_MAX_MS */
};

struct quota_config {
	struct quota_rate sends;       /* from one account to a contact or a group */
	struct quota_rate non_contact; /* from one account to any other recipient */
	uint64_t storage_bytes; /* per account and shard; <= QUOTA_STORAGE_MAX; 0: no limit */
};

/* The limit that rejected a send with ST_RATE. It is returned in result.device, and the
 * milliseconds to wait in result.n. The numbers are stored on disk. */
enum send_limit {
	SEND_LIMIT_CONTACT = 1, /* sends to a contact or a group */
	SEND_LIMIT_REQUEST = 2, /* a non-contact's messages, edits, reactions and calls */
	SEND_LIMIT_QUIET = 3,	/* a non-contact's receipts and keys, which the user never sees */
	SEND_LIMIT_POOL = 4,	/* all non-contacts together: see MAILBOX_REQUESTS_MAX */
	/* Like REQUEST and QUIET, for the records of a group whose invitation is still pending.
	 * They are counted per inviter, and excess records are dropped instead of rejected. */
	SEND_LIMIT_INVITATION = 5,
	SEND_LIMIT_INVITATION_QUIET = 6,
};

/* Returns the static name of a limit for the `bucket` of a 429 response. Accepts any number. */
const char *send_limit_name(uint32_t limit);

/* Positions of the limits in the settings of a batch. */
enum quota_setting {
	QUOTA_SEND_BURST,
	QUOTA_SEND_INTERVAL_MS,
	QUOTA_NON_CONTACT_BURST,
	QUOTA_NON_CONTACT_INTERVAL_MS,
	QUOTA_STORAGE_BYTES,
};

/* Converts limits into the form that node_config.settings takes. */
struct fsm_settings quota_to_settings(struct quota_config config);
/* Returns true if every limit is within its range. */
bool quota_settings_valid(const struct fsm_settings *settings);

/* Returns the limits of the batch being applied. */
static inline struct quota_config quota_of_batch(const struct fsm *m)
{
	const uint64_t *v = m->settings.value;

	return (struct quota_config){
		.sends = { (uint32_t)v[QUOTA_SEND_BURST], (uint32_t)v[QUOTA_SEND_INTERVAL_MS] },
		.non_contact = { (uint32_t)v[QUOTA_NON_CONTACT_BURST],
				 (uint32_t)v[QUOTA_NON_CONTACT_INTERVAL_MS] },
		.storage_bytes = v[QUOTA_STORAGE_BYTES],
	};
}

#endif
