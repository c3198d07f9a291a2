#include "consensus/cluster/node_table.h"
#include "base/alloc.h"
#include "base/assert.h"
#include "base/logf.h"
#include "consensus/cluster/feature.h"
#include "consensus/cluster/slot_table.h"
#include "consensus/disk_monitor.h"
#include "consensus/node_core.h"
#include "consensus/rpc.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SOON_MS 2000	  /* from one question to the next while things change */
#define CHANGING_MS 30000 /* so long after a change */
#define QUIET_MS 30000
#define SAVE_RETRY_MS 10000

struct save {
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
	struct members now;
	uint64_t saved; /* epoch of the file */
	uint64_t heard; /* newest epoch that somebody spoke of */
	uint64_t due_ms, changed_ms;
	char *address[GROUP_VOTERS_MAX]; /* of the founders; NULL: enter none */
	struct node_call ask;		 /* for the rows */
	struct node_call enter;		 /* of a founder, or of this node's disk */
	bool asking, entering;
	struct save save;
	uint8_t knocked[NET_NODE_MAX][16];
	uint64_t knocks; /* bits by id */
	void (*cb)(void *arg);
	void *arg;
};

static struct node_table_cache *state_of(const struct node *n)
{
	return node_modules(n)->node_table_cache;
}

const struct members *node_members(const struct node *n)
{
	return &state_of(n)->now;
}

void node_members_watch(struct node *n, void (*cb)(void *arg), void *arg)
{
	state_of(n)->cb = cb;
	state_of(n)->arg = arg;
}

void node_members_refresh(struct node *n)
{
	state_of(n)->due_ms = 0;
}

/* ---- who may take part ---------------------------------------------------------- */

const uint8_t *node_knocked(const struct node *n, uint64_t id)
{
	if (id >= NET_NODE_MAX || !(state_of(n)->knocks >> id & 1))
		return NULL;
	return state_of(n)->knocked[id];
}

int node_admit(struct node *n, uint64_t id, const uint8_t disk_id[16], struct err *e)
{
	struct node_table_cache *mn = state_of(n);
	const struct member *m;

	if (!mn->now.epoch)
		return 0;
	if (!id || id >= NET_NODE_MAX)
		return err_set(e, ERR_PERM, "node %" PRIu64 ": no such id", id);
	m = &mn->now.m[id];
	if (m->state == PLACE_NONE)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " is not in the cluster "
			       "(quipuctl node add)",
			       id);
	if (member_has_disk(m) && memcmp(m->disk_id, disk_id, 16)) {
		memcpy(mn->knocked[id], disk_id, 16);
		mn->knocks |= 1ull << id;
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " comes with another disk than it "
			       "had (quipuctl node replace)",
			       id);
	}
	mn->knocks &= ~(1ull << id);
	if (m->state == PLACE_GONE)
		return err_set(e, ERR_PERM,
			       "node %" PRIu64 " was given up (quipuctl node "
			       "replace)",
			       id);
	return 0;
}

/* ---- what the others know ------------------------------------------------------- */

static void tell(struct node *n, uint64_t peer)
{
	struct buf *msg = node_message_begin(n, MSG_NODE_TABLE_EPOCH);

	buf_u64(msg, state_of(n)->now.epoch);
	/* Full: they ask by themselves, if later. */
	node_message_send(n, peer);
}

static void tell_all(struct node *n)
{
	uint64_t peer;

	for (peer = 1; peer < NET_NODE_MAX && node_env(n)->net; peer++)
		if (peer != node_id(n) && node_peer(n, peer)->connected_ms)
			tell(n, peer);
}

void members_on_up(struct node *n, uint64_t peer)
{
	/* An older version knows no such message. */
	if (state_of(n)->now.epoch)
		tell(n, peer);
}

/* ---- the rows ------------------------------------------------------------------- */

static void take(struct node_table_cache *mn, const struct members *t)
{
	struct node *n = mn->n;
	unsigned id, rows = 0;

	/* A peer's table may be newer than the answer to a question. */
	if (t->epoch <= mn->now.epoch)
		return;
	for (id = 1; id < NET_NODE_MAX; id++) {
		rows += t->m[id].state != PLACE_NONE;
		/* What it was refused for holds no more. */
		if (t->m[id].version != mn->now.m[id].version)
			mn->knocks &= ~(1ull << id);
	}
	mn->now = *t;
	mn->changed_ms = node_now_ms(n);
	log_event(LOG_INFO, "node_table_changed", "epoch=%" PRIu64 " nodes=%u", t->epoch, rows);
	tell_all(n);
	if (mn->cb)
		mn->cb(mn->arg);
}

static void post(struct node *n, uint64_t peer, uint8_t type)
{
	struct buf *msg = node_message_begin(n, type);

	if (type == MSG_NODE_TABLE_RESPONSE)
		members_encode(msg, &state_of(n)->now, node_config(n)->cluster_id);
	node_message_send(n, peer); /* full: it asks again at the next word of an epoch */
}

static void on_table_epoch(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct node_table_cache *mn = state_of(n);
	uint64_t epoch = cursor_u64(c);

	if (!cursor_done(c))
		return;
	if (epoch > mn->now.epoch)
		post(n, peer, MSG_NODE_TABLE_REQUEST);
	if (epoch > mn->heard) {
		mn->heard = epoch;
		if (epoch > mn->now.epoch)
			mn->due_ms = 0;
	}
}

static void on_table_response(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	struct members *t;
	size_t len = cursor_left(c);
	struct err e = { 0 };

	if (len > MEMBERS_FILE_MAX)
		return;
	t = xcalloc(1, sizeof *t);
	if (members_decode(t, node_config(n)->cluster_id, cursor_bytes(c, len), len, &e))
		log_event(LOG_WARN, "node_table_rejected", "peer=%" PRIu64 " why=%s", peer,
			  log_quote(e.msg));
	else if (t->epoch > state_of(n)->now.epoch)
		take(state_of(n), t);
	free(t);
}

static void on_table_request(void *arg, uint64_t peer, struct cursor *c)
{
	(void)c;
	if (state_of(arg)->now.epoch)
		post(arg, peer, MSG_NODE_TABLE_RESPONSE);
}

static void asked(struct node_call *call, int status, const struct fsm_result *r)
{
	struct node_table_cache *mn = call->arg;
	struct members *t;
	struct cursor c;
	uint64_t now_ms = node_now_ms(mn->n);
	uint32_t i;

	mn->asking = false;
	mn->due_ms = now_ms + SOON_MS;
	if (status || r->status)
		return;
	t = xcalloc(1, sizeof *t);
	t->epoch = r->value[RESULT_VERSION];
	t->founders = r->value[RESULT_BOOTSTRAP_NODES];
	c = cursor_of(r->data, r->len);
	for (i = 0; i < r->value[RESULT_COUNT]; i++) {
		struct member m;

		if (member_get(&m, &c))
			break;
		t->m[m.id] = m;
	}
	if (cursor_done(&c)) {
		take(mn, t);
		if (mn->heard <= mn->now.epoch && now_ms - mn->changed_ms >= CHANGING_MS)
			mn->due_ms = now_ms + QUIET_MS;
	}
	free(t);
}

static void ask(struct node_table_cache *mn, uint64_t now_ms)
{
	static const uint8_t query[SYSTEM_QUERY_SIZE] = { SYSTEM_QUERY_NODES };

	if (mn->asking || now_ms < mn->due_ms || feature_level(mn->n) < FEATURE_NODE_TABLE)
		return;
	mn->asking = true;
	mn->ask = (struct node_call){ .cb = asked, .arg = mn };
	shard_client_query(node_client(mn->n), 0, query, sizeof query, &mn->ask);
}

/* ---- what a node enters by itself ------------------------------------------------ */

static void entered(struct node_call *call, int status, const struct fsm_result *r)
{
	struct node_table_cache *mn = call->arg;

	(void)status; /* looked at again at the next tick */
	(void)r;
	mn->entering = false;
	mn->due_ms = 0;
}

static void enter(struct node_table_cache *mn, enum node_op op, const struct member *m)
{
	struct system_cmd c = system_cmd_set_node(op, m);

	mn->entering = true;
	mn->enter = (struct node_call){ .cb = entered, .arg = mn };
	node_propose_system(mn->n, 0, &c, &mn->enter);
}

static void enter_founders(struct node_table_cache *mn)
{
	struct node *n = mn->n;
	struct shard *s = node_shard(n, 0);
	struct member m = { .state = PLACE_ACTIVE };
	uint64_t founders;
	unsigned i;

	if (mn->entering || !s->store || s->faulty || s->role != GROUP_LEADER || !mn->address[0] ||
	    !slot_table_epoch(n) || feature_level(n) < FEATURE_NODE_TABLE)
		return;
	machine_nodes(&s->machine, &founders);
	for (i = 0; i < node_config(n)->n_members; i++)
		if (!(founders >> node_config(n)->members[i] & 1))
			break;
	if (i == node_config(n)->n_members)
		return;
	m.id = (uint8_t)node_config(n)->members[i];
	if (mn->address[i])
		snprintf(m.address, sizeof m.address, "%s", mn->address[i]);
	enter(mn, NODE_FOUNDER, &m);
}

/* Only while the row has none: another disk is an operator's decision. */
static void enter_disk(struct node_table_cache *mn)
{
	struct member m = mn->now.m[node_id(mn->n)];
	static const uint8_t none[16];

	if (mn->entering || m.state == PLACE_NONE || member_has_disk(&m) ||
	    memcmp(node_config(mn->n)->disk_id, none, 16) == 0 ||
	    !member_may_become(m.state, m.state))
		return;
	memcpy(m.disk_id, node_config(mn->n)->disk_id, 16);
	enter(mn, NODE_SET, &m);
}

/* ---- the file ---------------------------------------------------------------------- */

static void save_run(struct disk_work *w)
{
	struct save *s = w->arg;

	s->status = disk_replace_file(s->disk, "members", "members.new", s->bytes.data,
				      s->bytes.len, &s->err);
}

static void save_done(struct disk_work *w)
{
	struct save *s = w->arg;
	struct node_table_cache *mn = container_of(s, struct node_table_cache, save);
	struct node *n = mn->n;

	s->running = false;
	node_work_finished(n);
	if (!s->status) {
		mn->saved = s->epoch;
		return;
	}
	s->retry_ms = node_now_ms(n) + SAVE_RETRY_MS;
	log_event(LOG_WARN, "node_table_save_failed", "why=%s", log_quote(s->err.msg));
}

/* Nothing depends on it but where a restart looks for its peers. */
static void save(struct node_table_cache *mn, uint64_t now_ms)
{
	struct save *s = &mn->save;
	struct node *n = mn->n;

	if (s->running || mn->saved == mn->now.epoch || now_ms < s->retry_ms ||
	    disk_monitor_level(n) >= LEVEL_READONLY || node_is_stopping(n))
		return;
	s->running = true;
	s->disk = node_env(n)->disk;
	s->epoch = mn->now.epoch;
	buf_clear(&s->bytes);
	members_encode(&s->bytes, &mn->now, node_config(n)->cluster_id);
	s->work = (struct disk_work){ .run = save_run, .done = save_done, .arg = s };
	node_work_submit(n, &s->work);
}

/* ---- life ------------------------------------------------------------------------- */

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	struct node_table_cache *mn = state_of(n);
	struct shard *s = node_shard(n, 0);

	if (s->store && s->machine.nodes_changed) {
		s->machine.nodes_changed = false;
		mn->due_ms = 0;
	}
	save(mn, now_ms);
	if (node_is_draining(n))
		return;
	enter_founders(mn);
	enter_disk(mn);
	ask(mn, now_ms);
}

int members_open(struct node *n, struct err *e)
{
	struct node_table_cache *mn = state_of(n);
	unsigned i;
	int rv;

	for (i = 0; i < node_config(n)->n_members; i++) {
		if (node_config(n)->addresses[i])
			mn->address[i] = xstrdup(node_config(n)->addresses[i]);
	}
	rv = members_load(&mn->now, node_env(n)->disk, node_config(n)->cluster_id, e);
	mn->saved = mn->heard = mn->now.epoch;
	return rv;
}

static void on_close(void *arg)
{
	struct node_table_cache *state = state_of(arg);

	for (unsigned i = 0; i < GROUP_VOTERS_MAX; i++)
		free(state->address[i]);
	buf_release(&state->save.bytes);
	free(state);
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct node_table_cache *node_table_cache_create(struct node *n)
{
	struct node_table_cache *state = xcalloc(1, sizeof *state);

	state->n = n;
	node_register(n, &handlers, n);
	node_register_message(n, MSG_NODE_TABLE_EPOCH, on_table_epoch, n);
	node_register_message(n, MSG_NODE_TABLE_REQUEST, on_table_request, n);
	node_register_message(n, MSG_NODE_TABLE_RESPONSE, on_table_response, n);
	return state;
}
