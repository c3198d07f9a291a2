/* Calls that cross a link: a gateway's node asks, the shard
 * leader's node answers.  Message layouts (after the type byte, little endian):
 *
 *   CALL     id u64, shard u32, command (cmd.h)
 *   QUERY    id u64, shard u32, query
 *   REPLY    id u64, status i32, result
 *   LEAVING  nothing: the sender stops
 *   LEVEL    u8: how full the sender's disk is (disk_pressure.h)
 *   ABOUT    what its program knows, and what is in force (consensus/cluster/feature.h)
 *
 * Ids are the asker's.  A broken link ends everything that crossed it: calls
 * with an unknown outcome, queries with ERR_UNAVAILABLE. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "base/logf.h"
#include "consensus/node_impl.h"

#include <inttypes.h>
#include <stdlib.h>

enum rpc_message {
	MSG_CALL = 16,
	MSG_QUERY = 17,
	MSG_REPLY = 18,
	MSG_LEAVING = 25,
	MSG_LEVEL = 26,
};

/* ---- what this node asked of others ------------------------------------------- */

#define NO_SLOT UINT32_MAX

void remotes_init(struct remotes *r)
{
	memset(r, 0, sizeof *r);
	r->free_head = NO_SLOT;
}

void remotes_release(struct remotes *r)
{
	free(r->slots);
}

static uint64_t remote_add(struct remotes *r, void *what, uint32_t shard, uint64_t peer,
			   bool is_query, uint32_t *slot)
{
	uint32_t i = r->free_head;
	struct remote *m;

	if (i != NO_SLOT) {
		r->free_head = r->slots[i].next_free;
	} else {
		if (r->used == r->cap) {
			r->cap = r->cap ? 2 * r->cap : 256;
			AN(r->cap <= REMOTE_SLOTS_MAX);
			r->slots = xrealloc(r->slots, r->cap * sizeof *r->slots);
		}
		i = r->used++;
		r->slots[i].gen = 1;
	}
	m = &r->slots[i];
	m->what = what;
	m->shard = shard;
	m->peer = peer;
	m->is_query = is_query;
	*slot = i + 1;
	return i | (uint64_t)m->gen << 20;
}

static void remote_del(struct remotes *r, uint32_t i)
{
	struct remote *m = &r->slots[i];

	m->what = NULL;
	m->gen = (m->gen + 1) & 0xfffffff;
	m->next_free = r->free_head;
	r->free_head = i;
}

static struct remote *remote_find(struct remotes *r, uint64_t peer, uint64_t id)
{
	uint32_t i = (uint32_t)(id & (REMOTE_SLOTS_MAX - 1));

	/* An answer to something that was given up is dropped in silence. */
	if (i >= r->used || !r->slots[i].what || r->slots[i].gen != id >> 20 ||
	    r->slots[i].peer != peer)
		return NULL;
	return &r->slots[i];
}

static uint8_t *head(struct node *n, uint8_t type, uint64_t id)
{
	uint8_t *p;

	buf_clear(&n->scratch);
	p = buf_extend(&n->scratch, 9);
	p[0] = type;
	put_u64(p + 1, id);
	return p;
}

int rpc_post(struct node *n, uint64_t peer)
{
	return n->env.net->ops->send(n->env.net, peer, n->scratch.data, n->scratch.len, NULL, 0);
}

static void call_remote(struct node *n, struct node_call *c, uint32_t shard, uint64_t peer,
			bool is_query)
{
	struct call_priv *cp = call_priv(c);
	int rv;

	put_u64(n->scratch.data + 1,
		cp->id = remote_add(&n->remotes, c, shard, peer, is_query, &cp->remote));
	rv = rpc_post(n, peer);
	if (rv) {
		remote_del(&n->remotes, cp->remote - 1);
		cp->remote = 0;
		node_call_finish(n, c, rv == ERR_FULL ? ERR_BUSY : ERR_UNAVAILABLE);
	}
}

void rpc_propose(struct node *n, struct shard *s, const void *cmd, size_t len, struct node_call *c)
{
	uint64_t peer;
	int rv;

	if (s->role == GROUP_LEADER) {
		struct waiter w = { .call = c };

		rv = shard_propose(s, cmd, len, &w);
		if (rv)
			node_call_finish(n, c, rv);
		return;
	}
	peer = lead_of(n, s);
	if (!peer) {
		node_call_finish(n, c, ERR_NOT_LEADER);
		return;
	}
	head(n, MSG_CALL, 0);
	buf_u32(&n->scratch, s->id);
	buf_put(&n->scratch, cmd, len);
	call_remote(n, c, s->id, peer, false);
}

void rpc_query(struct node *n, struct shard *s, const void *query, size_t len, struct node_call *c)
{
	uint64_t peer;
	int rv;

	if (s->role == GROUP_LEADER) {
		struct waiter w = { .call = c };

		rv = shard_query(s, query, len, &w);
		if (rv)
			node_call_finish(n, c, rv);
		return;
	}
	peer = lead_of(n, s);
	if (!peer) {
		node_call_finish(n, c, ERR_NOT_LEADER);
		return;
	}
	head(n, MSG_QUERY, 0);
	buf_u32(&n->scratch, s->id);
	buf_put(&n->scratch, query, len);
	call_remote(n, c, s->id, peer, true);
}

void rpc_forget_call(struct node *n, struct node_call *c)
{
	struct call_priv *cp = call_priv(c);

	if (cp->remote)
		remote_del(&n->remotes, cp->remote - 1);
	cp->remote = 0;
}

/* ---- answers ---------------------------------------------------------------------- */

void waiter_answer(struct node *n, const struct waiter *w, int status, const struct fsm_result *r)
{
	if (w->call) {
		if (status || !r)
			node_call_finish(n, w->call, status);
		else
			node_call_result(n, w->call, r);
		return;
	}
	/* Cancelled, nobody's, or of a link that broke: who asked then may be
	 * gone, and its next life gives the same ids to other calls. */
	if (!w->peer || w->link != n->links[w->peer])
		return;
	/* A slow peer's pages would take the room of all that is small. */
	if (r && r->len && n->env.net->ops->queued(n->env.net, w->peer) > SUB_NET_BACKLOG_MAX)
		status = ERR_BUSY;
	head(n, MSG_REPLY, w->id);
	buf_u32(&n->scratch, (uint32_t)status);
	if (!status && r)
		fsm_result_encode(&n->scratch, r);
	rpc_post(n, w->peer);
}

/* ---- messages of peers -------------------------------------------------------------- */

static struct shard *shard_by_id(struct node *n, uint32_t id)
{
	return id < n->n_shards ? &n->shards[id] : NULL;
}

static void on_call(struct node *n, uint64_t peer, struct cursor *c)
{
	struct waiter w = { .peer = peer, .link = n->links[peer], .id = cursor_u64(c) };
	uint32_t shard = cursor_u32(c);
	struct shard *s = shard_by_id(n, shard);
	int rv = ERR_FORMAT;

	if (!c->bad && s)
		rv = shard_propose(s, c->p, cursor_left(c), &w);
	if (rv == ERR_NOT_LEADER)
		lead_redirect(n, s, peer);
	if (rv)
		waiter_answer(n, &w, rv, NULL);
}

static void on_query(struct node *n, uint64_t peer, struct cursor *c)
{
	struct waiter w = { .peer = peer, .link = n->links[peer], .id = cursor_u64(c) };
	uint32_t shard = cursor_u32(c);
	struct shard *s = shard_by_id(n, shard);
	int rv = ERR_FORMAT;

	if (!c->bad && s && fsm_validate_query(n->env.fsm, c->p, cursor_left(c)))
		rv = shard_query(s, c->p, cursor_left(c), &w);
	if (rv == ERR_NOT_LEADER)
		lead_redirect(n, s, peer);
	if (rv)
		waiter_answer(n, &w, rv, NULL);
}

static void on_reply(struct node *n, uint64_t peer, struct cursor *c)
{
	uint64_t id = cursor_u64(c);
	int status = (int)cursor_u32(c);
	struct remote *m = remote_find(&n->remotes, peer, id);
	struct node_call *call;
	struct fsm_result r;
	struct err e;

	if (!m || c->bad)
		return;
	call = m->what;
	lead_was_wrong(n, m->shard, peer, status);
	rpc_forget_call(n, call);
	if (!status && fsm_result_decode(&r, c->p, cursor_left(c), &e))
		status = ERR_UNKNOWN_OUTCOME;
	if (status)
		node_call_finish(n, call, status);
	else
		node_call_result(n, call, &r);
}

static void on_group(struct node *n, uint64_t peer, struct cursor *c)
{
	struct shard *s = shard_by_id(n, cursor_u32(c));
	struct err e = { 0 };

	if (!s || !shard_works(s) || c->bad)
		return;
	if (group_receive(s->group, peer, c->p, cursor_left(c), &e))
		log_event(LOG_WARN, "peer_message_invalid", "peer=%" PRIu64 " shard=%u why=%s",
			  peer, s->id, log_quote(e.msg));
	shard_refresh_deadline(s);
}

void rpc_on_message(void *arg, uint64_t peer, const uint8_t *p, size_t len)
{
	struct node *n = arg;
	struct cursor c = cursor_of(p, len);
	uint8_t type = cursor_u8(&c);

	if (n->dead || n->deaf)
		return;
	if (n->feature.foreign >> peer & 1 && type != MSG_ABOUT)
		return;
	if (n->message_handlers[type].fn) {
		n->message_handlers[type].fn(n->message_handlers[type].arg, peer, &c);
		return;
	}
	switch (type) {
	case NODE_MSG_GROUP:
		on_group(n, peer, &c);
		break;
	case MSG_CALL:
		on_call(n, peer, &c);
		break;
	case MSG_QUERY:
		on_query(n, peer, &c);
		break;
	case MSG_REPLY:
		on_reply(n, peer, &c);
		break;
	case MSG_LEAVING:
		n->leaving[peer] = true;
		break;
	case MSG_LEVEL:
		type = cursor_u8(&c);
		if (!c.bad)
			node_disk_heard(n, peer, type);
		break;
	case MSG_ABOUT:
		feature_on_about(n, peer, &c);
		time_sync_peer_ready(n);
		break;
	default:
		if (snap_on_message(n, peer, type, &c) || members_on_message(n, peer, type, &c) ||
		    placing_on_message(n, peer, type, &c) || lead_on_message(n, peer, type, &c) ||
		    change_on_message(n, peer, type, &c) || compare_on_message(n, peer, type, &c) ||
		    time_sync_on_message(n, peer, type, &c))
			break;
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " type=%u why=\"unknown type\"", peer, type);
	}
}

void rpc_leaving(struct node *n, uint64_t to)
{
	uint64_t peer;

	for (peer = 1; peer < NET_NODE_MAX; peer++) {
		if (!n->up_since_ms[peer] || (to && peer != to))
			continue;
		buf_clear(&n->scratch);
		buf_u8(&n->scratch, MSG_LEAVING);
		n->env.net->ops->send(n->env.net, peer, n->scratch.data, n->scratch.len, NULL, 0);
	}
}

int rpc_level(struct node *n, uint64_t peer)
{
	buf_clear(&n->scratch);
	buf_u8(&n->scratch, MSG_LEVEL);
	buf_u8(&n->scratch, (uint8_t)n->level);
	return rpc_post(n, peer);
}

void rpc_on_up(void *arg, uint64_t peer)
{
	struct node *n = arg;
	uint32_t i;

	if (n->dead)
		return;
	log_event(LOG_INFO, "peer_up", "peer=%" PRIu64, peer);
	n->up_since_ms[peer] = clock_ms(n->env.clock);
	n->leaving[peer] = false;
	if (n->going)
		rpc_leaving(n, peer);
	feature_peer_up(n, peer); /* first, before anything of its level */
	placing_on_up(n, peer);
	node_disk_peer_up(n, peer);
	members_on_up(n, peer);
	for (i = 0; i < n->n_shards; i++) {
		struct shard *s = &n->shards[i];

		if (!shard_works(s))
			continue;
		group_peer_up(s->group, peer);
		shard_refresh_deadline(s);
	}
	snap_on_up(n, peer);
	lead_on_up(n, peer);
	FOREACH_HANDLER(h, n, peer_up)
		h->ops->peer_up(h->arg, peer);
}

void rpc_on_down(void *arg, uint64_t peer)
{
	struct node *n = arg;
	uint32_t i;

	if (n->dead)
		return;
	log_event(LOG_INFO, "peer_down", "peer=%" PRIu64, peer);
	n->up_since_ms[peer] = 0;
	n->links[peer]++;
	feature_peer_down(n, peer);
	node_disk_judge(n);
	for (i = 0; i < n->remotes.used; i++) {
		struct remote *m = &n->remotes.slots[i];
		struct node_call *call;
		int status;

		if (!m->what || m->peer != peer)
			continue;
		call = m->what;
		status = m->is_query ? ERR_UNAVAILABLE : ERR_UNKNOWN_OUTCOME;
		rpc_forget_call(n, call);
		node_call_finish(n, call, status);
	}
	lead_on_down(n, peer);
	compare_on_down(n, peer);
	changes_on_down(n, peer);
	FOREACH_HANDLER(h, n, peer_down)
		h->ops->peer_down(h->arg, peer);
	for (i = 0; i < n->n_shards; i++) {
		struct shard *s = &n->shards[i];

		if (!shard_works(s))
			continue;
		group_peer_down(s->group, peer);
		shard_refresh_deadline(s);
	}
}
