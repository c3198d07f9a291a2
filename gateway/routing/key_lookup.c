/* A lookup reads the proof from shard 0, and then compares the proven value with the one in the
 * shard of the account or number. If the log is behind, the lookup waits until the label has
 * another version, and compares again.
 *
 * Normally the label is then already queued for the relay (services/keys/keylog_relay.h). A restore
 * can have lost that row, in which case the lookup queues it. */
#include "gateway/routing/key_lookup.h"
#include "base/proto/keymap.h"

#include <string.h>

#define ROUNDS_MAX 8
#define COSIGN_WAIT_MS 3000 /* well below the time after which clients abandon a request */

/* Stored in router_call.priv. */
struct lookup {
	router_cb *done;
	struct op_call op; /* has the caller's callback and request */
	uint8_t oprf_key[32];
	size_t proof_at, proof_len; /* the latest response of shard 0, in router_call.body */
	uint64_t started_ms;
	uint32_t awaited; /* the number of versions that the label must reach */
	unsigned rounds;
} __attribute__((may_alias));

static void query_proof(struct router_call *c);

static struct lookup *lookup_of(struct router_call *c)
{
	return ROUTER_STATE(c, lookup);
}

static const struct keys_log_prove_request *request_of(struct router_call *c)
{
	return lookup_of(c)->op.request;
}

static void finish(struct router_call *c, int err, const struct fsm_result *result)
{
	c->op = lookup_of(c)->op;
	lookup_of(c)->done(c, err, result);
}

static void start_step(struct router_call *c, uint32_t shard, struct op_call op, router_cb *cb)
{
	c->shard = shard;
	c->cb = cb;
	if (router_start(c->router, c, op))
		finish(c, ERR_UNAVAILABLE, NULL);
}

/* The callback may free the call before it reads the result, so the data must be a copy. */
static void finish_with_lists(struct router_call *c, struct bytes lists)
{
	const struct lookup *l = lookup_of(c);
	struct keys_log_prove_response res = keys_log_prove_decode(
		0, &(struct fsm_result){ .data = c->body.data + l->proof_at, .len = l->proof_len });
	struct buf data = BUF_INIT;

	res.lists = lists;
	schema_encode(&data, keys_log_prove_response_schema(), &res);
	finish(c, 0, &(struct fsm_result){ .data = data.data, .len = data.len });
	buf_release(&data);
}

static void on_update_requested(struct router_call *c, int err, const struct fsm_result *result)
{
	if (err || result->status)
		finish(c, ERR_UNAVAILABLE, NULL);
	else
		query_proof(c);
}

static void on_compared(struct router_call *c, int err, const struct fsm_result *result)
{
	struct keys_log_compare_response res = keys_log_compare_decode(err, result);
	struct keys_log_enqueue_request enqueue;

	memcpy(enqueue.label, request_of(c)->label, sizeof enqueue.label);
	if (res.status)
		finish(c, ERR_UNAVAILABLE, NULL);
	else if (!res.behind || request_of(c)->first)
		finish_with_lists(c, res.lists);
	else if (res.queued)
		query_proof(c);
	else
		start_step(c, ROUTER_BY_KEY, keys_log_enqueue(&enqueue, NULL), on_update_requested);
}

static void compare_with_source(struct router_call *c, const struct keys_logged *logged)
{
	struct keys_log_compare_request req = { .logged = *logged, .first = request_of(c)->first };

	if (!req.first)
		req.first = logged->versions;
	memcpy(req.label, request_of(c)->label, sizeof req.label);
	start_step(c, ROUTER_BY_KEY, keys_log_compare(&req, NULL), on_compared);
}

/* The gateway itself is the source of this label, unless it has no key. */
static void compare_oprf_key(struct router_call *c, const struct keys_logged *logged)
{
	struct keys_log_set_oprf_key_request req;

	memcpy(req.key, lookup_of(c)->oprf_key, sizeof req.key);
	if (keymap_is_empty(req.key) || memcmp(req.key, logged->value, sizeof req.key) == 0)
		finish_with_lists(c, bytes_of(NULL, 0));
	else
		start_step(c, KEYLOG_SHARD, keys_log_set_oprf_key(&req, NULL), on_update_requested);
}

static void on_current_proof(struct router_call *c, int err, const struct fsm_result *result)
{
	struct keys_log_prove_response res = keys_log_prove_decode(err, result);

	if (res.status || res.latest.versions < lookup_of(c)->awaited)
		finish(c, ERR_UNAVAILABLE, NULL);
	else
		finish(c, 0, &(struct fsm_result){ .status = ST_WRONG_STATE });
}

/* The witnesses are the cause of a wait only if the log itself has the awaited version. */
static void find_cause_of_wait(struct router_call *c)
{
	struct keys_log_prove_request current = *request_of(c);

	current.witnessed = false;
	start_step(c, KEYLOG_SHARD, keys_log_prove(&current, NULL), on_current_proof);
}

static void on_proof(struct router_call *c, int err, const struct fsm_result *result)
{
	struct keys_log_prove_response res = keys_log_prove_decode(err, result);
	bool behind = res.status == ST_WRONG_STATE ||
		      (!res.status && res.latest.versions < lookup_of(c)->awaited);
	struct lookup *l = lookup_of(c);
	struct keylog_label label;

	if (behind && request_of(c)->witnessed &&
	    clock_ms(c->router->clock) - l->started_ms >= COSIGN_WAIT_MS) {
		find_cause_of_wait(c);
		return;
	}
	if (behind && router_retry(c->router, c))
		return;
	l->awaited = res.latest.versions + 1;
	l->proof_at = c->body.len;
	l->proof_len = res.status ? 0 : result->len;
	if (behind || res.status || l->rounds++ == ROUNDS_MAX ||
	    router_append_body(c->router, c, result->data, result->len))
		finish(c, ERR_UNAVAILABLE, NULL);
	else if (keylog_label_parse(&label, request_of(c)->label) && label.kind == KEYLOG_OPRF_KEY)
		compare_oprf_key(c, &res.latest);
	else
		compare_with_source(c, &res.latest);
}

static void query_proof(struct router_call *c)
{
	start_step(c, KEYLOG_SHARD, keys_log_prove(request_of(c), NULL), on_proof);
}

void key_lookup_start(struct router_call *c, const struct keys_log_prove_request *req,
		      const uint8_t oprf_key[32],
		      void (*cb)(void *arg, const struct keys_log_prove_response *res))
{
	*lookup_of(c) = (struct lookup){ .done = c->cb,
					 .op = keys_log_prove(req, cb),
					 .started_ms = clock_ms(c->router->clock) };
	if (oprf_key)
		memcpy(lookup_of(c)->oprf_key, oprf_key, sizeof lookup_of(c)->oprf_key);
	query_proof(c);
}
