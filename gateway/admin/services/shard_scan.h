/* The state of an admin command that visits each shard in turn, to list or retry the failed jobs
 * of a consumer. Unlike a shard_batch, it can read several pages from a shard. */
#ifndef QUIPU_GATEWAY_ADMIN_SERVICES_SHARD_SCAN_H
#define QUIPU_GATEWAY_ADMIN_SERVICES_SHARD_SCAN_H

#include "gateway/admin/request.h"

#define SHARD_SCAN_RESULTS_MAX 1000 /* entries per response */

struct shard_scan {
	uint32_t shard;	  /* the caller advances it */
	json_t *list;	  /* the entries found so far */
	uint64_t retried; /* jobs queued again so far */
};

/* Creates r->state: a zeroed struct of `size` bytes whose first member is a struct shard_scan. It
 * is freed with the request. */
void *shard_scan_start(struct admin_req *r, size_t size);

/* Returns true after the last shard. */
bool shard_scan_ended(const struct admin_req *r);
/* Returns true if the list has SHARD_SCAN_RESULTS_MAX entries. */
bool shard_scan_is_full(const struct admin_req *r);

/* Complete the request with the list as the field `name`, or with the field "retried". */
void shard_scan_reply_list(struct admin_req *r, const char *name);
void shard_scan_reply_retried(struct admin_req *r);

#endif
