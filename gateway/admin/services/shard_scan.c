/* The state and response of the push and origin admin commands, which query each shard in turn. */
#include "gateway/admin/services/shard_scan.h"

#include <stdlib.h>

static struct shard_scan *scan_of(const struct admin_req *r)
{
	return r->state;
}

static void free_scan(struct admin_req *r)
{
	json_decref(scan_of(r)->list);
	free(r->state);
}

void *shard_scan_start(struct admin_req *r, size_t size)
{
	struct shard_scan *scan = admin_state(r, size);

	scan->list = json_array();
	r->cleanup = free_scan;
	return scan;
}

bool shard_scan_ended(const struct admin_req *r)
{
	return scan_of(r)->shard >= node_shard_count(r->env->node);
}

bool shard_scan_is_full(const struct admin_req *r)
{
	return json_array_size(scan_of(r)->list) >= SHARD_SCAN_RESULTS_MAX;
}

void shard_scan_reply_list(struct admin_req *r, const char *name)
{
	admin_ok(r, json_pack("{s:O}", name, scan_of(r)->list));
}

void shard_scan_reply_retried(struct admin_req *r)
{
	admin_ok(r, json_pack("{s:I}", "retried", (json_int_t)scan_of(r)->retried));
}
