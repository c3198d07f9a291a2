/* Admits and charges the work of Kafka requests; see quota.h. */
#include "base/alloc.h"
#include "base/minmax.h"
#include "base/server/conf.h"
#include "base/server/metric.h"
#include "base/token_bucket.h"
#include "consensus/runtime/subsystem.h"
#include "gateway/auth/auditor.h"
#include "gateway/kafka/quota.h"

#include <stdlib.h>
#include <string.h>

#define NS_PER_MS 1000000ull
#define BURST_MS 1000
/* Concurrent reads of one auditor. A read is charged when it completes, so this bounds the debt
 * that an auditor can leave in audit.node_read_rate, which all auditors share. */
#define READS_MAX 8

enum limit { LIMIT_REQUESTS, LIMIT_READS, LIMITS };

/* It outlives the auditor's connections until its bucket is full, so that reconnecting does not
 * cancel a debt. */
struct kafka_quota {
	struct list link;
	struct kafka_quotas *quotas;
	struct auditor auditor;
	uint64_t connections;
	uint64_t full_ns;	     /* the token bucket of the request rate */
	unsigned reads;		     /* in flight */
	struct list waiting[LIMITS]; /* requests, oldest first */
};

struct kafka_quotas {
	const struct kafka_env *env;
	struct list list;
	uint64_t due_ms;		/* no waiting request can be admitted before this time */
	struct kafka_request *resuming; /* has not used its admission yet; may be NULL */
};

static uint64_t now_ms_of(const struct kafka_quota *quota)
{
	return clock_ms(quota->quotas->env->clock);
}

/* Returns true if the limit admits work now. Otherwise arranges for resume_requests() to run when
 * it does. */
static bool has_capacity(struct kafka_quota *quota, enum limit limit)
{
	struct kafka_quotas *quotas = quota->quotas;
	uint64_t now_ms = now_ms_of(quota), wait_ms;

	if (limit == LIMIT_REQUESTS)
		wait_ms = token_bucket_wait(quota->full_ns / NS_PER_MS, now_ms, BURST_MS, 1);
	else if (quota->reads < READS_MAX)
		wait_ms = auditor_read_wait_ms(quotas->env->auditors, &quota->auditor);
	else
		return false; /* until kafka_end_read() */
	if (wait_ms)
		quotas->due_ms = min_u64(quotas->due_ms, now_ms + wait_ms);
	return !wait_ms;
}

static bool admit(struct kafka_request *r, enum limit limit, kafka_handler *resume)
{
	struct kafka_quota *quota = r->quota;

	if (quota->quotas->resuming == r) {
		quota->quotas->resuming = NULL;
		return true;
	}
	if (list_empty(&quota->waiting[limit]) && has_capacity(quota, limit))
		return true;
	if (!r->admission.resume) {
		if (!r->admission.since_ms)
			metric_add(M_KAFKA_THROTTLED, 1);
		r->admission.resume = resume;
		r->admission.since_ms = now_ms_of(quota);
		list_append(&quota->waiting[limit], &r->admission.link);
	}
	return false;
}

static void resume_queue(struct kafka_quota *quota, enum limit limit)
{
	while (!list_empty(&quota->waiting[limit]) && has_capacity(quota, limit)) {
		struct kafka_request *r = container_of(list_pop(&quota->waiting[limit]),
						       struct kafka_request, admission.link);
		kafka_handler *resume = r->admission.resume;

		r->admission.resume = NULL;
		r->admission.waited_ms += now_ms_of(quota) - r->admission.since_ms;
		quota->quotas->resuming = r;
		resume(r);
		quota->quotas->resuming = NULL;
	}
}

static void resume_requests(void *arg, uint64_t now_ms)
{
	struct kafka_quotas *quotas = arg;

	if (now_ms < quotas->due_ms)
		return;
	quotas->due_ms = UINT64_MAX;
	LIST_FOREACH(it, &quotas->list)
		for (enum limit limit = 0; limit < LIMITS; limit++)
			resume_queue(container_of(it, struct kafka_quota, link), limit);
}

bool kafka_admit(struct kafka_request *r, kafka_handler *resume)
{
	return admit(r, LIMIT_REQUESTS, resume);
}

void kafka_charge(struct kafka_request *r, size_t cost)
{
	if (r->quota)
		token_bucket_charge(&r->quota->full_ns, now_ms_of(r->quota) * NS_PER_MS,
				    cost * 1000 * NS_PER_MS / KAFKA_REQUEST_RATE);
}

bool kafka_begin_read(struct kafka_request *r, kafka_handler *resume)
{
	if (!admit(r, LIMIT_READS, resume))
		return false;
	r->quota->reads++;
	return true;
}

void kafka_end_read(struct kafka_request *r, size_t bytes)
{
	struct kafka_quota *quota = r->quota;

	auditor_read_charge(r->env->auditors, &quota->auditor, bytes);
	r->admission.read_bytes += bytes;
	quota->reads--;
	if (!list_empty(&quota->waiting[LIMIT_READS]))
		quota->quotas->due_ms = 0;
}

int32_t kafka_throttle_ms(struct kafka_request *r, bool client_waits)
{
	uint64_t ms = client_waits ? auditor_read_wait_ms(r->env->auditors, &r->quota->auditor) :
				     r->admission.waited_ms;

	return (int32_t)min_u64(ms, INT32_MAX);
}

void kafka_quota_end_request(struct kafka_request *r)
{
	kafka_charge(r, r->out.len - min_u64(r->out.len, r->admission.read_bytes));
	if (r->admission.resume)
		list_remove(&r->admission.link);
	r->admission.resume = NULL;
}

/* ---- Life cycle --------------------------------------------------------------------------- */

static struct kafka_quota *find_or_add_quota(struct kafka_quotas *quotas,
					     const struct auditor *auditor)
{
	struct kafka_quota *quota;

	LIST_FOREACH(it, &quotas->list) {
		quota = container_of(it, struct kafka_quota, link);
		if (!strcmp(quota->auditor.name, auditor->name))
			return quota;
	}
	quota = xcalloc(1, sizeof *quota);
	quota->quotas = quotas;
	quota->auditor = *auditor;
	for (enum limit limit = 0; limit < LIMITS; limit++)
		list_init(&quota->waiting[limit]);
	list_append(&quotas->list, &quota->link);
	return quota;
}

struct kafka_quota *kafka_quota_acquire(struct kafka_quotas *quotas, const struct auditor *auditor)
{
	struct kafka_quota *quota = find_or_add_quota(quotas, auditor);

	if (quota->connections >= quotas->env->conf->kafka.auditor_connections)
		return NULL;
	quota->connections++;
	return quota;
}

void kafka_quota_release(struct kafka_quota *quota)
{
	if (quota)
		quota->connections--;
}

static void free_unused_quotas(void *arg, uint64_t now_ms)
{
	struct kafka_quotas *quotas = arg;

	LIST_FOREACH_SAFE(it, &quotas->list) {
		struct kafka_quota *quota = container_of(it, struct kafka_quota, link);

		if (quota->connections || quota->full_ns / NS_PER_MS > now_ms)
			continue;
		AZ(quota->reads);
		list_remove(&quota->link);
		free(quota);
	}
}

static uint64_t next_due_ms(void *arg)
{
	const struct kafka_quotas *quotas = arg;

	return quotas->due_ms;
}

struct kafka_quotas *kafka_quotas_new(const struct kafka_env *env)
{
	static const struct subsystem_ops ops = { .tick = free_unused_quotas,
						  .deadline_ms = next_due_ms,
						  .timer = resume_requests };
	struct kafka_quotas *quotas = xcalloc(1, sizeof *quotas);

	quotas->env = env;
	quotas->due_ms = UINT64_MAX;
	list_init(&quotas->list);
	node_register(env->node, &ops, quotas);
	return quotas;
}

void kafka_quotas_free(struct kafka_quotas *quotas)
{
	node_unregister(quotas->env->node, quotas);
	free_unused_quotas(quotas, UINT64_MAX);
	AN(list_empty(&quotas->list));
	free(quotas);
}
