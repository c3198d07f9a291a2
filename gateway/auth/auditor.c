/* Checks auditor credentials against a cached copy of shard 0's table, and limits read rates. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/server/conf.h"
#include "base/server/metric.h"
#include "gateway/auth/auditor.h"
#include "gateway/routing/router.h"

#include <sodium.h>
#include <stdlib.h>
#include <string.h>

/* A cache of this age is refreshed in the background, so that an active reader never waits. */
#define PREFETCH_MS (AUDITOR_CACHE_MS / 2)
/* A reader may be this far ahead of its rate. Larger bursts would delay sends. */
#define BURST_MS 100
#define BURST_BYTES_MAX (1u << 30) /* limit of usage_rate_init() */
#define NODE_KEY 1		   /* the only key of the node's limit */

struct auditor_gate {
	struct router *router;
	struct auditor_table table;
	/* The table includes every change that had completed at this monotonic time. */
	uint64_t table_ms;
	struct router_call *query; /* NULL unless a refresh is in flight */
	uint64_t query_ms;	   /* monotonic start of the latest refresh */
	bool prefetch;
	/* Only a refresh that began after a check can deny it, because an earlier one may miss a
	 * new credential. Starting a refresh moves the checks from `queued` to `covered`. */
	struct list queued, covered;
	struct usage_rate auditor_rate, node_rate;
};

void auditor_init(struct auditor *out, const void *name, size_t name_len, const void *secret,
		  size_t secret_len)
{
	memset(out, 0, sizeof *out);
	if (auditor_name_valid(name, name_len))
		memcpy(out->name, name, name_len);
	sha256(secret, secret_len, out->secret_hash);
}

/* ---- Checks ------------------------------------------------------------------------------ */

/* Compares every credential in full, so that the time taken does not reveal names either. */
static bool table_allows(const struct auditor_gate *gate, const struct auditor *auditor)
{
	uint64_t now_ms = clock_wall_ms(gate->router->clock);
	uint32_t epoch = shard_client_epoch(gate->router->shards);
	unsigned matches = 0;

	for (unsigned i = 0; i < gate->table.count; i++) {
		const struct auditor_credential *c = &gate->table.credentials[i];
		int differs = sodium_memcmp(c->name, auditor->name, sizeof c->name) |
			      sodium_memcmp(c->secret_hash, auditor->secret_hash, SHA256_LEN);

		matches += (unsigned)!differs & auditor_credential_active(c, now_ms, epoch);
	}
	return matches;
}

int auditor_check(struct auditor_gate *gate, struct auditor_check *check)
{
	uint64_t age_ms = clock_ms(gate->router->clock) - gate->table_ms;

	if (age_ms < AUDITOR_CACHE_MS && table_allows(gate, &check->auditor)) {
		gate->prefetch |= age_ms >= PREFETCH_MS && !gate->query;
		metric_add(M_AUDITOR_CACHE_HITS, 1);
		return AUDITOR_ALLOWED;
	}
	metric_add(M_AUDITOR_CACHE_MISSES, 1);
	list_append(&gate->queued, &check->link);
	return AUDITOR_CHECK_PENDING;
}

void auditor_check_cancel(struct auditor_check *check)
{
	if (check->link.next)
		list_remove(&check->link);
}

static void complete_checks(struct auditor_gate *gate, bool refreshed)
{
	struct list *link;

	while ((link = list_pop(&gate->covered))) {
		struct auditor_check *check = container_of(link, struct auditor_check, link);

		if (!refreshed)
			check->cb(check, AUDITOR_UNAVAILABLE);
		else if (table_allows(gate, &check->auditor))
			check->cb(check, AUDITOR_ALLOWED);
		else
			check->cb(check, AUDITOR_DENIED);
	}
}

static void on_table(void *arg, const struct auditor_list_response *res)
{
	struct auditor_gate *gate = arg;
	bool refreshed = !res->status && !auditor_table_get(&gate->table, res->credentials);

	gate->query = NULL;
	if (refreshed)
		gate->table_ms = gate->query_ms;
	complete_checks(gate, refreshed);
}

uint64_t auditor_gate_deadline_ms(const struct auditor_gate *gate)
{
	if (gate->query || (!gate->prefetch && list_empty(&gate->queued)))
		return UINT64_MAX;
	return gate->query_ms + AUDITOR_REFRESH_MIN_MS;
}

void auditor_gate_tick(struct auditor_gate *gate)
{
	uint64_t now_ms = clock_ms(gate->router->clock);
	struct list *link;

	if (now_ms < auditor_gate_deadline_ms(gate))
		return;
	gate->query_ms = now_ms;
	gate->prefetch = false;
	while ((link = list_pop(&gate->queued)))
		list_append(&gate->covered, link);
	gate->query = router_alloc(gate->router);
	if (!gate->query) {
		complete_checks(gate, false);
		return;
	}
	gate->query->shard = 0;
	gate->query->arg = gate;
	AZ(router_start(gate->router, gate->query, auditor_list(NULL, on_table)));
}

/* ---- Read rates -------------------------------------------------------------------------- */

static uint64_t rate_key(const struct auditor *auditor)
{
	return xxh3(auditor->name, sizeof auditor->name);
}

uint64_t auditor_read_wait_ms(struct auditor_gate *gate, const struct auditor *auditor)
{
	uint64_t now_ms = clock_ms(gate->router->clock);
	uint64_t own_ms = usage_rate_wait_ms(&gate->auditor_rate, rate_key(auditor), now_ms);
	uint64_t node_ms = usage_rate_wait_ms(&gate->node_rate, NODE_KEY, now_ms);

	return own_ms > node_ms ? own_ms : node_ms;
}

uint64_t auditor_read_charge(struct auditor_gate *gate, const struct auditor *auditor, size_t bytes)
{
	uint64_t now_ms = clock_ms(gate->router->clock);
	uint32_t cost = bytes < UINT32_MAX ? (uint32_t)bytes : UINT32_MAX;

	if (cost < AUDITOR_READ_COST_MIN)
		cost = AUDITOR_READ_COST_MIN;
	usage_rate_charge(&gate->auditor_rate, rate_key(auditor), cost, now_ms);
	usage_rate_charge(&gate->node_rate, NODE_KEY, cost, now_ms);
	return auditor_read_wait_ms(gate, auditor);
}

/* ---- Life cycle -------------------------------------------------------------------------- */

static void init_rate(struct usage_rate *rate, uint64_t bytes_per_s, struct rand *rand)
{
	uint64_t burst = bytes_per_s * BURST_MS / 1000 + 1;

	usage_rate_init(rate, bytes_per_s, burst < BURST_BYTES_MAX ? burst : BURST_BYTES_MAX, 0,
			rand_u64(rand));
}

struct auditor_gate *auditor_gate_new(struct router *router, const struct conf *conf)
{
	struct auditor_gate *gate = xcalloc(1, sizeof *gate);
	uint64_t rate = conf->audit.read_rate, node_rate = conf->audit.node_read_rate;

	gate->router = router;
	list_init(&gate->queued);
	list_init(&gate->covered);
	if (!rate || (node_rate && node_rate < rate))
		node_rate = rate;
	init_rate(&gate->auditor_rate, rate, router->rand);
	init_rate(&gate->node_rate, node_rate, router->rand);
	return gate;
}

void auditor_gate_free(struct auditor_gate *gate)
{
	if (!gate)
		return;
	while (list_pop(&gate->queued) || list_pop(&gate->covered))
		continue;
	if (gate->query)
		router_cancel(gate->router, gate->query);
	usage_rate_release(&gate->auditor_rate);
	usage_rate_release(&gate->node_rate);
	free(gate);
}
