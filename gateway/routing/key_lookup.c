/* The gateway's lookup of a device list and its key transparency proof takes one query while the
 * account is in the shard of its key log. Otherwise the proof and the list come from two shards,
 * and belong together only if their epochs agree. If the log is behind, the lookup waits until it
 * advances and then reads the list again.
 *
 * It also queues the account for the relay (services/keys/keylog_relay.h). Normally the account is
 * queued already, but a restore can have lost that row. */
#include "gateway/routing/key_lookup.h"

#define ROUNDS_MAX 8

/* Stored in router_call.priv. */
struct lookup {
	router_cb *done;
	struct op_call op; /* has the caller's callback */
	struct keys_log_prove_request request;
	size_t proof_at, proof_len; /* the latest proof, in router_call.body */
	uint32_t logged;	    /* the account's epoch in that proof */
	uint32_t awaited;	    /* the epoch that the log must reach */
	unsigned rounds;
} __attribute__((may_alias));

static void query_proof(struct router_call *c);

static struct lookup *lookup_of(struct router_call *c)
{
	return ROUTER_STATE(c, lookup);
}

static uint32_t log_shard(struct router_call *c)
{
	return keylog_shard(lookup_of(c)->request.account,
			    shard_client_initial_shard_count(c->router->shards));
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
static void finish_with_list(struct router_call *c, struct bytes list)
{
	const struct lookup *l = lookup_of(c);
	struct keys_log_prove_response res = { .shard = log_shard(c),
					       .proof = { c->body.data + l->proof_at,
							  l->proof_len },
					       .list = list };
	struct buf data = BUF_INIT;

	schema_encode(&data, keys_log_prove_response_schema(), &res);
	finish(c, 0, &(struct fsm_result){ .data = data.data, .len = data.len });
	buf_release(&data);
}

static void on_queued(struct router_call *c, int err, const struct fsm_result *result)
{
	struct keys_log_enqueue_response res = keys_log_enqueue_decode(err, result);

	lookup_of(c)->awaited = res.epoch;
	if (res.status)
		finish(c, ERR_UNAVAILABLE, NULL);
	else if (!res.epoch) /* A restore has lost all lists of the account. */
		finish_with_list(c, bytes_of(NULL, 0));
	else
		query_proof(c);
}

/* The log can be ahead of the list only after a restore. The client then rejects the response. */
static void on_list(struct router_call *c, int err, const struct fsm_result *result)
{
	struct keys_get_lists_response res = keys_get_lists_decode(err, result);
	struct lookup *l = lookup_of(c);
	struct keys_log_enqueue_request enqueue = { l->request.account };
	struct keys_signed_list latest = { 0 };
	bool has_list = keys_signed_list_next(&res.lists, &latest);

	if (res.status && res.status != ST_UNKNOWN_RECIPIENT)
		finish(c, err ? err : ERR_UNAVAILABLE, NULL);
	else if (has_list ? l->logged >= res.epoch : !l->logged || l->logged == KEYS_EPOCH_ERASED)
		finish_with_list(c, latest.list);
	else if (++l->rounds == ROUNDS_MAX)
		finish(c, ERR_UNAVAILABLE, NULL);
	else
		start_step(c, ROUTER_BY_KEY, keys_log_enqueue(&enqueue, NULL), on_queued);
}

static void on_proof(struct router_call *c, int err, const struct fsm_result *result)
{
	struct keys_log_prove_response res = keys_log_prove_decode(err, result);
	struct lookup *l = lookup_of(c);
	struct keys_get_lists_request latest = { .account = l->request.account };

	if (!res.list_missing) {
		finish(c, err, result);
		return;
	}
	if (res.epoch < l->awaited && router_retry(c->router, c))
		return;
	l->logged = res.epoch;
	l->proof_at = c->body.len;
	l->proof_len = res.proof.len;
	if (l->logged < l->awaited ||
	    router_append_body(c->router, c, res.proof.data, res.proof.len))
		finish(c, ERR_UNAVAILABLE, NULL);
	else
		start_step(c, ROUTER_BY_KEY, keys_get_lists(&latest, NULL), on_list);
}

static void query_proof(struct router_call *c)
{
	start_step(c, log_shard(c), keys_log_prove(&lookup_of(c)->request, NULL), on_proof);
}

void key_lookup_start(struct router_call *c, const struct keys_log_prove_request *req,
		      void (*cb)(void *arg, const struct keys_log_prove_response *res))
{
	*lookup_of(c) =
		(struct lookup){ .done = c->cb, .op = keys_log_prove(req, cb), .request = *req };
	query_proof(c);
}
