/* The consumer service: the committed offsets of the groups that read the log, and the operator's
 * controls over them and over the built-in consumers (consensus/client/consumer.h).
 *
 * Each shard stores every group's offset in that shard. An offset holds retention back. A group is
 * identified by its auditor and its name together, so an auditor cannot reach another's groups.
 *
 * A group's home shard, which consumer_home_shard() returns, also issues its fencing tokens.
 * A coordinator obtains one with consumer_claim, and an operator with consumer_lock. Each token is
 * greater than all earlier ones, and a shard rejects a command with a lower token than it has
 * seen. A deposed coordinator therefore cannot overwrite newer commits or a seek.
 *
 * These operations do not authenticate their caller. */
#ifndef QUIPU_SERVICES_AUDIT_CONSUMER_OFFSETS_H
#define QUIPU_SERVICES_AUDIT_CONSUMER_OFFSETS_H

#include "services/operation.h"

#define CONSUMER_AUDITOR_MAX 32	      /* bytes in an auditor's name */
#define CONSUMER_NAME_MAX 200	      /* bytes in a group's name */
#define CONSUMER_METADATA_MAX 4096    /* bytes that a client may store with an offset */
#define CONSUMERS_PER_AUDITOR_MAX 64  /* groups of one auditor in one shard */
#define CONSUMERS_PER_SHARD_MAX 1024  /* groups in one shard */
#define CONSUMER_NO_OFFSET UINT64_MAX /* nothing has been committed */
#define CONSUMER_LEASE_MS 60000	      /* lifetime of a lock, and of a reported member count */
/* A group that is not paused is deleted once it has been unused for this time, or for the bound of
 * the retention hold if that is longer. */
#define CONSUMER_EXPIRY_MS (30 * 86400000ull)

#define TABLE "services/audit/consumer_offsets.tbl"
#include "services/operation_declare.inc"

/* Fills in `id` from a NUL-terminated auditor name and the name_len bytes of a group name. Returns
 * false if either is too long or has bytes other than printable ASCII, or if `name` is empty. */
bool consumer_id_set(struct consumer_id *id, const char *auditor, const void *name,
		     size_t name_len);

/* Returns the group's home shard. It is an initial shard, and slot moves do not change it. */
uint32_t consumer_home_shard(const struct consumer_id *id, uint32_t initial_shards);

/* Returns true if the lease that began at since_ms (renewed_ms or locked_ms) lasts at now_ms. */
bool consumer_lease_valid(uint64_t since_ms, uint64_t now_ms);

struct service_ops;
extern const struct service_ops consumer_service;

#endif
