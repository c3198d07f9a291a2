/* Maintains this node's copy of the node table, which lists the cluster's nodes with their
 * addresses, states and disk IDs. The authoritative table is in the metadata shard (shard 0), and
 * its epoch grows with each change. The copy is saved to disk, so that the node can find and admit
 * its peers after a restart. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/cluster/node_table.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#define REFRESH_FAST_MS 2000   /* refresh interval after a recent change or an error */
#define RECENT_CHANGE_MS 30000 /* how long a change counts as recent */
#define REFRESH_SLOW_MS 30000
#define SAVE_RETRY_MS 10000
#define SOURCES_MAX 4 /* peers that are asked for the same table within REFRESH_FAST_MS */

struct save_job {
	struct disk_work work;
	struct disk *disk;
	struct buf bytes;
	uint64_t epoch, retry_ms;
	bool running;
	int status;
	struct err err;
};

struct node_table_cache {
	struct node *n;
	struct node_table table;
	uint64_t saved_epoch;	     /* epoch of the table on disk */
	uint64_t announced_epoch;    /* highest epoch that a peer has announced */
	uint64_t due_ms, changed_ms; /* monotonic times of the next refresh and last change */
	unsigned sources;	     /* peers that were asked for that table since sources_ms */
	uint64_t sources_ms;
	struct save_job save;
	uint8_t rejected_disk[NODE_ID_LIMIT][16];
	struct node_set rejected; /* nodes with an entry in rejected_disk */
	void (*cb)(void *arg);	  /* see node_table_watch() */
	void *arg;
};

static struct node_table_cache *state_of(const struct node *n)
{
	return node_modules(n)->node_table_cache;
}

const struct node_table *node_table_get(const struct node *n)
{
	return &state_of(n)->table;
}

struct node_set node_table_members(const struct node *n)
{
	const struct node_table *table = node_table_get(n);
	const struct node_config *config = node_config(n);
	struct node_set nodes = { 0 };

	for (unsigned i = 0; !table->epoch && i < config->n_bootstrap_nodes; i++)
		node_set_add(&nodes, config->bootstrap_nodes[i]);
	for (unsigned id = 1; id < NODE_ID_LIMIT; id++)
		if (table->rows[id].state != NODE_STATE_NONE &&
		    table->rows[id].state != NODE_STATE_GONE)
			node_set_add(&nodes, id);
	return nodes;
}

void node_table_watch(struct node *n, void (*cb)(void *arg), void *arg)
{
	state_of(n)->cb = cb;
	state_of(n)->arg = arg;
}

void node_table_refresh(struct node *n)
{
	state_of(n)->due_ms = 0;
}

/* ---- Peer admission ---------------------------------------------------------------------- */

bool node_table_revokes(const struct node_table *table, const char *name)
{
	for (unsigned i = 0; i < table->n_revoked; i++)
		if (strcasecmp(table->revoked[i].name, name) == 0)
			return true;
	return false;
}

const uint8_t *node_rejected_disk(const struct node *n, uint64_t id)
{
	if (!node_set_has(&state_of(n)->rejected, id))
		return NULL;
	return state_of(n)->rejected_disk[id];
}

int node_admit(struct node *n, uint64_t id, const uint8_t disk_id[16], struct err *e)
{
	struct node_table_cache *cache = state_of(n);
	const struct node_row *m;

	if (!cache->table.epoch)
		return 0;
	if (!id || id >= NODE_ID_LIMIT)
		return err_set(e, ERR_PERM, "node ID %" PRIu64 " is out of range", id);
	m = &cache->table.rows[id];
	if (m->state == NODE_STATE_NONE)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64
			       " is not in the cluster; add it with quipuctl node add",
			       id);
	if (node_row_has_disk(m) && memcmp(m->disk_id, disk_id, 16)) {
		memcpy(cache->rejected_disk[id], disk_id, 16);
		node_set_add(&cache->rejected, id);
		return err_set(e, ERR_PERM,
			       "node %" PRIu64
			       " has a different disk ID from the one in the node table; use "
			       "quipuctl node replace",
			       id);
	}
	node_set_remove(&cache->rejected, id);
	if (m->state == NODE_STATE_GONE)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64
			       " is marked as permanently lost; use quipuctl node replace",
			       id);
	return 0;
}

/* ---- Announcements ----------------------------------------------------------------------- */

static void announce_epoch(struct node *n, uint64_t peer)
{
	struct buf *msg = node_message_begin(n, MSG_NODE_TABLE_EPOCH);

	buf_u64(msg, state_of(n)->table.epoch);
	/* If the send fails, the peer's periodic refresh finds the change. */
	node_message_send(n, peer);
}

static void broadcast_epoch(struct node *n)
{
	uint64_t peer;

	for (peer = 1; peer < PEER_ID_LIMIT && node_env(n)->net && !node_is_worker(n); peer++)
		if (peer != node_id(n) && node_peer(n, peer)->connected_ms)
			announce_epoch(n, peer);
}

void node_table_peer_up(struct node *n, uint64_t peer)
{
	/* Without a table, the peer may run a version that lacks this message. */
	if (state_of(n)->table.epoch)
		announce_epoch(n, peer);
}

/* ---- Refreshing the table ---------------------------------------------------------------- */

static void adopt_table(struct node_table_cache *cache, struct node_table *t)
{
	struct node *n = cache->n;
	unsigned id, rows = 0;

	/* A table from a peer may have overtaken the result of a query. */
	if (t->epoch <= cache->table.epoch)
		return;
	for (id = 1; id < NODE_ID_LIMIT; id++) {
		rows += t->rows[id].state != NODE_STATE_NONE;
		/* After a restore, a row has no address until its node has started. */
		if (t->rows[id].state != NODE_STATE_NONE && !t->rows[id].address[0])
			memcpy(t->rows[id].address, cache->table.rows[id].address,
			       sizeof t->rows[id].address);
		/* A changed row makes an earlier rejection obsolete. */
		if (t->rows[id].version != cache->table.rows[id].version)
			node_set_remove(&cache->rejected, id);
	}
	cache->table = *t;
	cache->changed_ms = node_now_ms(n);
	log_event(LOG_INFO, "node_table_changed", "epoch=%" PRIu64 " nodes=%u", t->epoch, rows);
	broadcast_epoch(n);
	if (cache->cb)
		cache->cb(cache->arg);
}

static void send_table_message(struct node *n, uint64_t peer, uint8_t type)
{
	struct buf *msg = node_message_begin(n, type);

	if (type == MSG_NODE_TABLE_RESPONSE)
		node_table_encode(msg, &state_of(n)->table, node_config(n)->cluster_id);
	node_message_send(n, peer); /* The next announcement or refresh makes up for a failure. */
}

static void on_table_epoch(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct node_table_cache *cache = state_of(n);
	uint64_t epoch = cursor_u64(c);

	if (!cursor_done(c))
		return;
	if (epoch > cache->announced_epoch ||
	    node_now_ms(n) - cache->sources_ms >= REFRESH_FAST_MS) {
		cache->sources = 0;
		cache->sources_ms = node_now_ms(n);
	}
	/* Every node announces each change, so the number of transfers would be quadratic. */
	if (epoch > cache->table.epoch && cache->sources++ < SOURCES_MAX)
		send_table_message(n, peer, MSG_NODE_TABLE_REQUEST);
	if (epoch > cache->announced_epoch) {
		cache->announced_epoch = epoch;
		if (epoch > cache->table.epoch)
			cache->due_ms = 0;
	}
}

static void on_table_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct node_table *t;
	size_t len = cursor_left(c);
	struct err e = { 0 };

	if (len > NODE_TABLE_FILE_MAX)
		return;
	t = xcalloc(1, sizeof *t);
	if (node_table_decode(t, node_config(n)->cluster_id, cursor_bytes(c, len), len, &e))
		log_event(LOG_WARN, "node_table_rejected", "peer=%" PRIu64 " reason=%s", peer,
			  log_quote(e.msg));
	else if (t->epoch > state_of(n)->table.epoch)
		adopt_table(state_of(n), t);
	free(t);
}

static void on_table_request(void *arg, uint64_t peer, struct cursor *c)
{
	(void)c;
	if (state_of(arg)->table.epoch)
		send_table_message(arg, peer, MSG_NODE_TABLE_RESPONSE);
}

bool node_table_update(struct node *n, const uint8_t *p, size_t len)
{
	struct node_table *t = xcalloc(1, sizeof *t);
	bool valid = node_table_fill(t, p, len);

	if (valid)
		adopt_table(state_of(n), t);
	free(t);
	return valid;
}

void node_table_on_query_result(struct node *n, int status, const struct fsm_result *r)
{
	struct node_table_cache *cache = state_of(n);
	uint64_t now_ms = node_now_ms(cache->n);
	/* In a large cluster, these queries must not overload the metadata shard. */
	uint64_t stretch = 1 + node_set_count(*node_connected_nodes(cache->n)) / 32;

	cache->due_ms = now_ms + stretch * REFRESH_FAST_MS;
	if (status || r->status || !node_table_update(n, r->data, r->len))
		return;
	if (cache->announced_epoch <= cache->table.epoch &&
	    now_ms >= cache->changed_ms + RECENT_CHANGE_MS)
		cache->due_ms = now_ms + stretch * REFRESH_SLOW_MS;
}

bool node_table_refresh_is_due(const struct node *n)
{
	return node_now_ms(n) >= state_of(n)->due_ms;
}

/* ---- Saving the table -------------------------------------------------------------------- */

static void write_file(struct disk_work *w)
{
	struct save_job *s = w->arg;

	s->status = disk_replace_file(s->disk, "members", "members.new", s->bytes.data,
				      s->bytes.len, &s->err);
}

static void on_file_written(struct disk_work *w)
{
	struct save_job *s = w->arg;
	struct node_table_cache *cache = container_of(s, struct node_table_cache, save);
	struct node *n = cache->n;

	s->running = false;
	node_work_finished(n);
	if (!s->status) {
		cache->saved_epoch = s->epoch;
		return;
	}
	s->retry_ms = node_now_ms(n) + SAVE_RETRY_MS;
	log_event(LOG_WARN, "node_table_save_failed", "reason=%s", log_quote(s->err.msg));
}

/* A failed save is not fatal: a restarted node needs the file only until it reaches a peer. */
static void save_if_changed(struct node_table_cache *cache, uint64_t now_ms)
{
	struct save_job *s = &cache->save;
	struct node *n = cache->n;

	if (s->running || cache->saved_epoch == cache->table.epoch || now_ms < s->retry_ms ||
	    disk_monitor_level(n) >= PRESSURE_READONLY || node_is_stopping(n))
		return;
	s->running = true;
	s->disk = node_env(n)->disk;
	s->epoch = cache->table.epoch;
	buf_clear(&s->bytes);
	node_table_encode(&s->bytes, &cache->table, node_config(n)->cluster_id);
	s->work = (struct disk_work){ .run = write_file, .done = on_file_written, .arg = s };
	node_work_submit(n, &s->work);
}

/* ---- Lifecycle --------------------------------------------------------------------------- */

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct node_table_cache *cache = state_of(n);
	struct shard *s = node_shard(n, 0);

	if (s->store && shard_fsm(s)->nodes_changed) {
		shard_fsm(s)->nodes_changed = false;
		cache->due_ms = 0;
	}
	if (!node_is_worker(n))
		save_if_changed(cache, now_ms);
}

int node_table_open(struct node *n, struct err *e)
{
	struct node_table_cache *cache = state_of(n);
	int rv = node_table_load(&cache->table, node_env(n)->disk, node_config(n)->cluster_id, e);

	cache->saved_epoch = cache->announced_epoch = cache->table.epoch;
	return rv;
}

/* A worker may outlive its cluster, and the epochs of a new one start again from 1. */
static void on_peer_down(void *arg, uint64_t peer)
{
	(void)peer;
	if (node_is_worker(arg) && !node_has_connection(arg))
		state_of(arg)->table.epoch = state_of(arg)->announced_epoch = 0;
}

static void on_close(void *arg)
{
	struct node_table_cache *state = state_of(arg);

	buf_release(&state->save.bytes);
	free(state);
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.peer_down = on_peer_down,
	.close = on_close,
};

struct node_table_cache *node_table_cache_create(struct node *n)
{
	struct node_table_cache *state = xcalloc(1, sizeof *state);

	state->n = n;
	node_register(n, &handlers, n);
	node_register_message(n, MSG_NODE_TABLE_EPOCH, on_table_epoch, n);
	node_register_worker_message(n, MSG_NODE_TABLE_REQUEST, WORKER_ROLES, on_table_request, n);
	node_register_message(n, MSG_NODE_TABLE_RESPONSE, on_table_response, n);
	return state;
}
