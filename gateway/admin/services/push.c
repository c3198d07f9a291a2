/* Admin commands for push notifications: report the backlog, list and retry abandoned
 * notifications, and send a test notification. A notification is abandoned when its attempts
 * have run out; push/state/command.h calls it a dead letter. Cluster-wide commands query every
 * shard in turn. */
#include "base/alloc.h"
#include "base/crypto/hash.h"
#include "gateway/admin/commands.h"
#include "gateway/admin/services/shard_scan.h"
#include "push/consumer.h"
#include "push/dispatcher.h"
#include "push/provider/push.h"
#include "push/state/command.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define TEST_TTL_S 600

/* ---- push-status ------------------------------------------------------------------------- */

static void query_next_status(struct admin_req *r);

/* Returns a short hash of the provider identities and timing settings, which must be equal on
 * all nodes. Key file paths may differ and are not included. */
static json_t *settings_fingerprint(const struct admin_env *env)
{
	const struct conf *c = env->conf;
	uint8_t hash[SHA256_LEN], web[65] = { 0 };
	struct buf b = BUF_INIT;
	json_t *o;

	push_web_key(env->push, web);
	buf_put(&b, web, sizeof web);
	buf_printf(&b, "%d %d %s %s %s %s %s ", push_has_provider(env->push, PUSH_APNS),
		   push_has_provider(env->push, PUSH_FCM), c->push.apns_key_id, c->push.apns_team,
		   c->push.apns_url, c->push.fcm_url, c->push.web_contact);
	buf_printf(&b, "%" PRIu64 " %" PRIu64 " %" PRIu64 " %" PRIu64, c->push.grace_ms,
		   c->push.min_interval_s, c->push.low_priority_delay_s, c->push.max_attempts);
	sha256(b.data, b.len, hash);
	buf_release(&b);
	o = json_sprintf("%02x%02x%02x%02x", hash[0], hash[1], hash[2], hash[3]);
	return o;
}

static void respond_with_status(struct admin_req *r)
{
	static const struct {
		enum push_kind kind;
		const char *name;
	} all[] = { { PUSH_APNS, "apns" }, { PUSH_FCM, "fcm" }, { PUSH_WEB, "web" } };
	struct shard_scan *scan = r->state;
	json_t *o = json_object(), *providers = json_array(), *open_circuits = json_array();
	struct push_consumer_info consumer;
	unsigned i;

	for (i = 0; i < 3; i++) {
		if (push_available_providers(r->env->push).kinds >> all[i].kind & 1)
			json_array_append_new(providers, json_string(all[i].name));
		if (push_is_backing_off(r->env->push, all[i].kind))
			json_array_append_new(open_circuits, json_string(all[i].name));
	}
	push_consumer_get_info(r->env->node, &consumer);
	json_object_set_new(o, "providers", providers);
	json_object_set_new(o, "open_circuits", open_circuits);
	json_object_set_new(o, "settings", settings_fingerprint(r->env));
	admin_set_uint(o, "waiting", consumer.targets);
	admin_set_uint(o, "in_flight", consumer.in_flight);
	admin_set_uint(o, "lag_ms", consumer.lag_ms);
	json_object_set(o, "shards", scan->list);
	admin_ok(r, o);
}

static void on_shard_status(void *arg, const struct push_get_status_response *res)
{
	struct admin_req *r = arg;
	struct shard_scan *scan = r->state;
	json_t *s;

	if (admin_failed(r, res->status))
		return;
	s = json_object();
	admin_set_uint(s, "shard", scan->shard);
	admin_set_uint(s, "offset", res->committed);
	admin_set_uint(s, "end", res->end);
	admin_set_uint(s, "retrying", res->retries);
	admin_set_uint(s, "abandoned", res->dead_letters);
	json_array_append_new(scan->list, s);
	scan->shard++;
	query_next_status(r);
}

static void query_next_status(struct admin_req *r)
{
	const struct shard_scan *scan = r->state;

	if (!shard_scan_ended(r))
		admin_call(r, scan->shard, push_get_status(NULL, on_shard_status));
	else
		respond_with_status(r);
}

void admin_push_status(struct admin_req *r)
{
	shard_scan_start(r, sizeof(struct shard_scan));
	query_next_status(r);
}

/* ---- push-abandoned ---------------------------------------------------------------------- */

struct abandoned_scan {
	struct shard_scan base;
	uint32_t slot; /* where the shard's next page starts */
};

static void query_next_abandoned(struct admin_req *r);

static void append_abandoned(struct shard_scan *scan, const struct push_dead_letter *letter)
{
	json_t *o = json_object();

	admin_set_uint(o, "shard", scan->shard);
	json_object_set_new(o, "account", admin_id_json(letter->account));
	admin_set_uint(o, "device", letter->device);
	admin_set_uint(o, "n", letter->seq);
	admin_set_uint(o, "since_ms", letter->since_ms);
	admin_set_uint(o, "at_ms", letter->abandoned_ms);
	admin_set_uint(o, "attempts", letter->attempts);
	admin_set_text(o, "reason", (const char *)letter->reason.data, letter->reason.len);
	json_array_append_new(scan->list, o);
}

static void on_abandoned_page(void *arg, const struct push_get_dead_letters_response *res)
{
	struct admin_req *r = arg;
	struct abandoned_scan *scan = r->state;
	struct bytes letters = res->letters;
	struct push_dead_letter letter;

	if (admin_failed(r, res->status))
		return;
	scan->slot = res->next;
	while (!shard_scan_is_full(r) && push_dead_letter_next(&letters, &letter))
		append_abandoned(&scan->base, &letter);
	scan->base.shard += !scan->slot; /* slot 0 follows the last page */
	query_next_abandoned(r);
}

static void query_next_abandoned(struct admin_req *r)
{
	struct abandoned_scan *scan = r->state;
	struct push_get_dead_letters_request req = { .from = scan->slot };

	if (shard_scan_is_full(r) || shard_scan_ended(r))
		shard_scan_reply_list(r, "abandoned");
	else
		admin_call(r, scan->base.shard, push_get_dead_letters(&req, on_abandoned_page));
}

void admin_push_abandoned(struct admin_req *r)
{
	shard_scan_start(r, sizeof(struct abandoned_scan));
	query_next_abandoned(r);
}

/* ---- push-retry -------------------------------------------------------------------------- */

static void retry_next_shard(struct admin_req *r);

static void on_shard_retried(void *arg, const struct push_requeue_response *res)
{
	struct admin_req *r = arg;
	struct shard_scan *scan = r->state;

	if (admin_failed(r, res->status))
		return;
	scan->retried += res->requeued;
	/* A retry for one account ends after that account's shard. */
	scan->shard = r->account ? UINT32_MAX : scan->shard + 1;
	retry_next_shard(r);
}

static void retry_next_shard(struct admin_req *r)
{
	struct push_requeue_request req = { r->account };
	struct shard_scan *scan = r->state;

	if (shard_scan_ended(r))
		shard_scan_reply_retried(r);
	else
		admin_call(r, r->account ? ROUTER_BY_KEY : scan->shard,
			   push_requeue(&req, on_shard_retried));
}

void admin_push_retry(struct admin_req *r)
{
	if (json_object_get(r->in, "account") && !admin_require_account(r))
		return;
	shard_scan_start(r, sizeof(struct shard_scan));
	retry_next_shard(r);
}

/* ---- push-test --------------------------------------------------------------------------- */

struct test_push {
	struct push_notification job;
	struct push_sender *sender;
	struct admin_req *req;
	uint64_t started_us;
	uint8_t endpoint[];
};

static void cancel_test(struct admin_req *r)
{
	struct test_push *t = r->state;

	t->sender->cancel(t->sender, &t->job);
	free(t);
}

static void on_test_done(struct push_notification *j, enum push_outcome o, uint32_t retry_ms,
			 uint64_t gone_ms, const char *reason)
{
	struct test_push *t = container_of(j, struct test_push, job);
	struct admin_req *r = t->req;
	json_t *response = json_object();

	(void)retry_ms;
	(void)gone_ms; /* the next real notification removes an invalid endpoint */
	admin_set_string(response, "outcome", push_outcome_name(o));
	admin_set_string(response, "reason", reason ? reason : "");
	admin_set_uint(response, "ms", (clock_us(r->env->clock) - t->started_us) / 1000);
	r->state = NULL;
	r->cleanup = NULL;
	free(t);
	admin_ok(r, response);
}

static void send_test(struct admin_req *r, const uint8_t *endpoint, size_t len)
{
	struct test_push *t = xcalloc(1, sizeof *t + len);
	int rv;

	t->req = r;
	t->started_us = clock_us(r->env->clock);
	t->job = (struct push_notification){ .endpoint = memcpy(t->endpoint, endpoint, len),
					     .endpoint_len = (uint32_t)len,
					     .urgent = true,
					     .badge = UINT32_MAX,
					     .ttl_s = TEST_TTL_S,
					     .done = on_test_done };
	rand_fill(r->env->rand, t->job.id, sizeof t->job.id);
	t->sender = push_dispatcher_sender(r->env->push_dispatcher);
	rv = t->sender->send(t->sender, &t->job);
	if (!rv) {
		r->state = t;
		r->cleanup = cancel_test;
		return;
	}
	free(t);
	if (rv == ERR_FULL && push_available_providers(r->env->push).kinds)
		admin_fail(r, "busy",
			   "no push worker is connected, or too many notifications are in flight");
	else
		admin_fail(r, "not-enabled",
			   "the device's push provider is not configured in [push]");
}

static void on_endpoint_read(void *arg, const struct push_get_endpoint_response *res)
{
	struct admin_req *r = arg;

	if (res->status == ST_NOT_FOUND)
		admin_fail(r, "not-found",
			   "the device has not registered a push endpoint (PUT /v1/push)");
	else if (!admin_failed(r, res->status))
		send_test(r, res->endpoint.data, res->endpoint.len);
}

void admin_push_test(struct admin_req *r)
{
	struct push_get_endpoint_request req;
	uint64_t device;

	if (!admin_require_account(r) || !admin_require_uint(r, "device", 1, UINT32_MAX, &device))
		return;
	req = (struct push_get_endpoint_request){ r->account, (uint32_t)device };
	admin_call(r, ROUTER_BY_KEY, push_get_endpoint(&req, on_endpoint_read));
}
