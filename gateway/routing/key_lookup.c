/* A lookup takes one query while the account is in the shard of its key log. Otherwise the proof
 * and the list come from two shards, and belong together only if their epochs agree. If the log is
 * behind, the lookup waits until it advances and then reads the list again.
 *
 * It also queues the account for the relay (services/keys/keylog_relay.h). Normally the account is
 * queued already, but a restore can have lost that row. */
#include "base/assert.h"
#include "base/proto/devlist.h"
#include "base/proto/keylog.h"
#include "gateway/routing/key_lookup.h"
#include "services/keys/keys.h"

#include <string.h>

#define ROUNDS_MAX 8

/* Stored in router_call.priv. */
struct lookup {
	router_cb *done;
	uint64_t from;
	size_t proof_at;  /* the latest proof is the rest of router_call.body from here */
	uint32_t logged;  /* the account's epoch in that proof */
	uint32_t awaited; /* the epoch that the log must reach */
	unsigned rounds;
} __attribute__((may_alias));
_Static_assert(sizeof(struct lookup) <= ROUTER_PRIV_WORDS * sizeof(uint64_t), "priv is too small");

static void query_proof(struct router_call *c);

static struct lookup *lookup_of(struct router_call *c)
{
	return (struct lookup *)c->priv;
}

static uint32_t log_shard(const struct router_call *c)
{
	return keylog_shard(c->id, shard_client_initial_shard_count(c->router->shards));
}

/* The callback may free the call before it reads the result, so the data must be a copy. */
static void finish(struct router_call *c, const uint8_t *list, size_t len)
{
	const struct lookup *l = lookup_of(c);
	struct buf data = BUF_INIT;

	buf_put(&data, c->body.data + l->proof_at, c->body.len - l->proof_at);
	buf_put(&data, list, len);
	l->done(c, 0,
		&(struct result){ .shard = log_shard(c),
				  .n_records = 1,
				  .records = data.data,
				  .records_len = data.len });
	buf_release(&data);
}

static void on_queued(struct router_call *c, int err, const struct result *res)
{
	struct lookup *l = lookup_of(c);

	if (err || res->status) {
		l->done(c, ERR_UNAVAILABLE, NULL);
	} else if (!res->epoch) { /* A restore has lost all lists of the account. */
		finish(c, NULL, 0);
	} else {
		l->awaited = res->epoch;
		query_proof(c);
	}
}

static void queue_account(struct router_call *c)
{
	static const uint8_t op = KEYS_LOG_ENQUEUE;

	c->cmd = (struct cmd){ .type = CMD_KEYS, .account = c->id, .bytes = &op, .bytes_len = 1 };
	c->cb = on_queued;
	AZ(router_propose(c->router, c));
}

/* The log can be ahead of the list only after a restore. The client then rejects the response. */
static void on_list(struct router_call *c, int err, const struct result *res)
{
	struct lookup *l = lookup_of(c);
	const uint8_t *list;
	struct cursor in;
	size_t len;

	if (err || (res->status && res->status != ST_UNKNOWN_RECIPIENT)) {
		l->done(c, err, res);
		return;
	}
	in = cursor_of(res->records, res->records_len);
	list = cursor_lv(&in, DEVLIST_BYTES_MAX, &len);
	if (list ? l->logged >= res->epoch : !l->logged || l->logged == KEYS_EPOCH_ERASED)
		finish(c, list, list ? len : 0);
	else if (++l->rounds == ROUNDS_MAX)
		l->done(c, ERR_UNAVAILABLE, NULL);
	else
		queue_account(c);
}

static void on_proof(struct router_call *c, int err, const struct result *res)
{
	struct lookup *l = lookup_of(c);

	if (err || res->status || !res->next) {
		l->done(c, err, res);
		return;
	}
	if (res->epoch < l->awaited && router_retry(c->router, c))
		return;
	l->logged = res->epoch;
	l->proof_at = c->body.len;
	if (l->logged < l->awaited ||
	    router_append_body(c->router, c, res->records, res->records_len)) {
		l->done(c, ERR_UNAVAILABLE, NULL);
		return;
	}
	keys_query(c->query.key, KEYS_Q_LISTS, 0);
	c->query.key_len = KEYS_QUERY_LEN;
	c->shard = ROUTER_BY_KEY;
	c->cb = on_list;
	router_query(c->router, c);
}

static void query_proof(struct router_call *c)
{
	c->query = (struct query){ .type = QUERY_KEYS,
				   .account = c->id,
				   .key_len = KEYS_LOG_QUERY_LEN };
	keys_log_query(c->query.key, KEYS_Q_LOG_ACCOUNT, lookup_of(c)->from, 0);
	c->shard = log_shard(c);
	c->cb = on_proof;
	router_query(c->router, c);
}

void key_lookup_start(struct router_call *c, uint64_t from)
{
	*lookup_of(c) = (struct lookup){ .done = c->cb, .from = from };
	query_proof(c);
}
