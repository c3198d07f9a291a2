/* Serves the commands and queries that peers forward to this node. */
#include "consensus/client/rpc.h"
#include "consensus/leader/proposal.h"
#include "consensus/leader/query.h"
#include "consensus/leader/stream.h"
#include "consensus/runtime/node_core.h"
#include "consensus/runtime/trace.h"
#include "consensus/shard/leader_cache.h"
#include "consensus/shard/shard.h"

static void rpc_respond(struct node *n, const struct waiter *w, int status,
			const struct fsm_result *r)
{
	struct buf *msg;

	/* Drop the result of a request from an earlier connection. The
	 * peer may have restarted and reused the request ID. */
	if (w->connection != node_peer(n, w->peer)->connection)
		return;
	/* Large results for a slow peer must not crowd small messages out of its send queue. */
	if (r && r->len &&
	    node_env(n)->net->ops->queued(node_env(n)->net, w->peer) > SUB_NET_BACKLOG_MAX)
		status = ERR_BUSY;
	msg = node_message_begin(n, MSG_RESULT);
	buf_u64(msg, w->id);
	buf_u32(msg, (uint32_t)status);
	if (!status && r)
		fsm_result_encode(msg, r);
	node_message_send(n, w->peer);
}

/* The peer may have learned of a new shard before this node, and must then try elsewhere. */
static int rejection_status(const struct shard *s, uint32_t shard)
{
	return !s && shard < SHARDS_MAX ? ERR_UNAVAILABLE : ERR_FORMAT;
}

bool rpc_is_permitted(const struct node *n, uint64_t peer, bool is_query,
		      const struct cursor *request)
{
	const struct node_env *env = node_env(n);

	if (peer < NODE_ID_LIMIT)
		return true;
	return env->fsm->worker_roles && cursor_left(request) &&
	       net_worker_has_role(env->net, peer,
				   env->fsm->worker_roles(env->fsm_arg, is_query, request->p,
							  cursor_left(request)));
}

static void serve(struct node *n, uint64_t peer, struct cursor *c, enum peer_message_type type)
{
	bool is_query = type != MSG_PROPOSE;
	struct waiter w = { .respond = rpc_respond,
			    .peer = (uint32_t)peer,
			    .connection = node_peer(n, peer)->connection,
			    .id = cursor_u64(c) };
	uint32_t shard = cursor_u32(c);
	uint64_t term = is_query ? 0 : cursor_u64(c);
	struct shard *s = node_find_shard(n, shard);
	int rv = rejection_status(s, shard);

	w.deferral = is_query ? DEFER_NEVER : (enum deferral)cursor_u8(c);
	if (!rpc_is_permitted(n, peer, is_query, c))
		rv = ERR_PERM;
	else if (!is_query && !c->bad && s && term < s->term)
		rv = ERR_NOT_LEADER;
	else if (!c->bad && s && cursor_left(c) <= CMD_MAX)
		rv = is_query ? shard_query(s, c->p, cursor_left(c), &w, type == MSG_QUERY) :
				shard_propose(s, c->p, cursor_left(c), &w, node_trace_received(n));
	if (rv)
		rpc_respond(n, &w, rv, NULL);
	/* The hint may name this node, which the response evicts from the peer's cache. */
	if (rv == ERR_NOT_LEADER)
		leader_cache_redirect(n, s, peer);
}

static void on_propose(void *arg, uint64_t peer, struct cursor *c)
{
	serve(arg, peer, c, MSG_PROPOSE);
}

static void on_query(void *arg, uint64_t peer, struct cursor *c)
{
	serve(arg, peer, c, MSG_QUERY);
}

static void on_replica_query(void *arg, uint64_t peer, struct cursor *c)
{
	serve(arg, peer, c, MSG_REPLICA_QUERY);
}

void rpc_server_register(struct node *n)
{
	node_register_worker_message(n, MSG_PROPOSE, WORKER_ROLES, on_propose, n);
	node_register_worker_message(n, MSG_QUERY, WORKER_ROLES, on_query, n);
	node_register_worker_message(n, MSG_REPLICA_QUERY, WORKER_ROLES, on_replica_query, n);
}
