/* Replicas that are made and retired at run time (docs/decisions/0012).
 *
 *   make     life drawn -> replicas.meta has it -> group and store opened, empty; it
 *            asks to be added
 *   retire   group deaf, work on its files at an end -> replicas.meta says that it is
 *            gone -> so does the journal, under a new incarnation -> group and store
 *            closed -> files removed
 *
 *   forgot   its journal is damaged, a promise of it may be lost -> replicas.meta says
 *            so -> it says that it is none, so the group removes it -> a leader wants
 *            to add one here -> retire
 *
 * A power cut between any two of these leaves what the next start goes on with: what
 * replicas.meta calls absent is never opened, and is forgotten and removed. */
#include "consensus/replica/replica.h"
#include "base/alloc.h"
#include "base/logf.h"
#include "consensus/disk_monitor.h"
#include "consensus/node_core.h"
#include "consensus/replica/install.h"
#include "log/meta/replica_meta.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SAVE_RETRY_MS 1000 /* after a full disk */

enum shard_going {
	SHARD_STAYS,
	SHARD_FREEZES, /* deaf; what works on its files comes to an end */
	SHARD_SAVES,   /* replicas.meta is told that it is gone */
	SHARD_FORGETS, /* so is the journal */
	SHARD_CLOSES,  /* what the group still waits for */
	SHARD_CLEARS,  /* its files are removed */
};

struct replica_lifecycle {
	enum shard_going phase;
	bool creating;		  /* waits until replicas.meta has the new replica ID */
	bool state_lost;	  /* votes or entries may have been lost */
	uint32_t max_generation;  /* highest directory generation found at startup */
	uint64_t meta_generation; /* version of replicas.meta with its last state change */
	struct journal_req discard;
};

struct replica_manager {
	struct node *node;
	struct replicameta m; /* as it is to be */
	uint64_t durable;     /* generation on the disk */
	bool writing;
	uint64_t retry_ms;
	struct disk_work work;
	struct disk *disk;
	struct replicameta out;
	int status;
	struct err err;
	struct replica_lifecycle shards[];
};

static struct replica_manager *state_of(const struct node *n)
{
	return node_modules(n)->replica_manager;
}

static struct replica_lifecycle *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

/* ---- replicas.meta ----------------------------------------------------------------- */

static void meta_set(struct shard *s, enum replica_state state, uint64_t life)
{
	struct replicameta *m = &state_of(s->node)->m;

	m->shard[s->id].state = state;
	m->shard[s->id].life = life;
	shard_state(s)->meta_generation = ++m->generation;
}

/* A copy of what was said, on the disk. */
static bool meta_says(const struct shard *s)
{
	return state_of(s->node)->durable >= shard_state(s)->meta_generation;
}

static void save_run(struct disk_work *w)
{
	struct replica_manager *r = w->arg;

	memset(&r->err, 0, sizeof r->err);
	r->status = replicameta_save(r->disk, &r->out, &r->err);
}

static void save_done(struct disk_work *w)
{
	struct replica_manager *r = w->arg;
	struct node *n = r->node;

	r->writing = false;
	node_work_finished(n);
	if (node_is_halted(n))
		return;
	if (r->status == ERR_NOSPACE) {
		r->retry_ms = node_now_ms(n) + SAVE_RETRY_MS;
		return;
	}
	if (r->status) {
		node_fatal(n, &r->err);
		return;
	}
	r->durable = r->out.generation;
	node_request_tick(n);
}

static void save(struct node *n, uint64_t now_ms)
{
	struct replica_manager *r = state_of(n);

	if (r->writing || r->durable == r->m.generation || now_ms < r->retry_ms)
		return;
	r->writing = true;
	r->out = r->m;
	r->disk = node_env(n)->disk;
	r->work = (struct disk_work){ .run = save_run, .done = save_done, .arg = r };
	node_work_submit(n, &r->work);
}

/* ---- retire ------------------------------------------------------------------------ */

static void on_forgotten(struct journal_req *req)
{
	struct shard *s = req->arg;

	shard_state(s)->phase = SHARD_CLOSES;
	node_request_tick(s->node);
}

/* A new incarnation, with nothing in it; one is left out, whose folder a broken
 * install may have begun.  A damaged journal may not know of the last one. */
static void forget(struct shard *s)
{
	struct node *n = s->node;
	uint32_t was = journal_shard(node_journal(n), s->id)->incarnation;
	struct err e = { 0 };

	if (was < shard_state(s)->max_generation)
		was = shard_state(s)->max_generation;

	shard_state(s)->phase = SHARD_FORGETS;
	shard_state(s)->discard = (struct journal_req){
		.shard = s->id, .install = (was ? was : 1) + 2, .cb = on_forgotten, .arg = s
	};
	if (journal_submit(node_journal(n), &shard_state(s)->discard)) {
		err_set(&e, ERR_IO, "the journal takes no install");
		node_fatal(n, &e);
	}
}

static void freeze(struct shard *s)
{
	if (s->group) {
		group_freeze(s->group, true);
		shard_refresh_deadline(s);
	}
	if (!snap_gone(s) || s->marking || (s->store && store_checkpoint_running(s->store)))
		return;
	shard_state(s)->phase = SHARD_SAVES;
	meta_set(s, REPLICA_ABSENT, 0);
}

static void closes(struct shard *s)
{
	struct node *n = s->node;

	if (s->group) {
		group_run(s->group);
		if (node_is_halted(n) || !list_empty(&s->reads) || !group_quiet(s->group) ||
		    s->role == GROUP_LEADER)
			return;
	}
	if (!s->absent) {
		log_event(LOG_INFO, "replica_retired", "shard=%u", s->id);
		shard_end(s);
		shard_state(s)->state_lost = false;
	}
	journal_hold(node_journal(n), s->id, UINT64_MAX);
	shard_state(s)->phase = SHARD_CLEARS;
	snap_clean(s, journal_shard(node_journal(n), s->id)->incarnation);
}

static void go(struct shard *s)
{
	switch (shard_state(s)->phase) {
	case SHARD_FREEZES:
		freeze(s);
		break;
	case SHARD_SAVES:
		if (!meta_says(s))
			break;
		if (s->group)
			group_void(s->group);
		forget(s);
		break;
	case SHARD_CLOSES:
		closes(s);
		break;
	case SHARD_CLEARS:
		if (!install_cleanup_running(s))
			shard_state(s)->phase = SHARD_STAYS;
		break;
	default:
		break;
	}
}

/* ---- make -------------------------------------------------------------------------- */

static void make(struct node *n, struct shard *s)
{
	uint64_t life = 0;

	if (!s->absent || shard_state(s)->phase || shard_state(s)->creating ||
	    node_is_stopping(n) || disk_monitor_level(n) >= LEVEL_REFUSE ||
	    journal_shard(node_journal(n), s->id)->faulty)
		return; /* it is asked again */
	while (!life)
		life = rand_u64(node_env(n)->rand);
	shard_state(s)->creating = true;
	meta_set(s, REPLICA_HERE, life);
	node_request_tick(n);
}

static void made(struct shard *s)
{
	struct replicameta *m = &state_of(s->node)->m;

	if (!meta_says(s))
		return;
	shard_state(s)->creating = false;
	s->life = m->shard[s->id].life;
	log_event(LOG_INFO, "replica_created", "shard=%u life=%016" PRIx64, s->id, s->life);
	shard_begin(s);
}

/* ---- promises that may be lost (docs/decisions/0018) ---------------------------------- */

static bool has_others(const struct shard *s)
{
	const struct store_meta *m = s->store ? store_meta(s->store) : NULL;
	struct group_conf c;
	unsigned i;

	if (!m || !m->conf_len || group_conf_decode(&c, m->conf_index, m->conf, m->conf_len))
		return node_config(s->node)->n_members > 1 || s->life;
	for (i = 0; i < c.n; i++)
		if (c.members[i].id != node_id(s->node))
			return true;
	return false;
}

void replica_forgets(struct shard *s)
{
	/* Nobody could replace one that is alone; its disk may be put right. */
	if (shard_state(s)->state_lost || !has_others(s))
		return;
	shard_state(s)->state_lost = true;
	meta_set(s, REPLICA_FORGOT, s->life);
	log_event(LOG_ERROR, "replica_state_lost", "shard=%u life=%016" PRIx64, s->id, s->life);
}

bool replica_is_lost(const struct shard *s)
{
	return shard_state(s)->state_lost && meta_says(s);
}

static uint32_t incarnation_of(const struct shard *s)
{
	uint32_t i = journal_shard(node_journal(s->node), s->id)->incarnation;

	return i ? i : 1;
}

void replica_damaged(struct shard *s)
{
	struct replicameta *m = &state_of(s->node)->m;

	if (replica_was_damaged(s))
		return;
	m->shard[s->id].damaged = incarnation_of(s);
	m->generation++;
}

bool replica_was_damaged(const struct shard *s)
{
	return state_of(s->node)->m.shard[s->id].damaged == incarnation_of(s);
}

/* A leader wants to add one here: so the group has none of this node any more. */
static void replaced(struct shard *s)
{
	if (!shard_state(s)->phase && !node_is_stopping(s->node))
		shard_state(s)->phase = SHARD_FREEZES;
	node_request_tick(s->node);
}

int replicas_settle(struct node *n, struct err *e)
{
	struct replica_manager *r = state_of(n);
	int rv;

	if (r->durable == r->m.generation)
		return 0;
	rv = replicameta_save(node_env(n)->disk, &r->m, e);
	if (!rv)
		r->durable = r->m.generation;
	/* On a full disk it waits, and nobody is told before it is there. */
	return rv == ERR_NOSPACE ? 0 : rv;
}

/* ---- asked to make one --------------------------------------------------------------- */

static void on_create_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shards(n)) {
		node_log_malformed(peer, MSG_REPLICA_CREATE);
		return;
	}
	s = node_shard(n, shard);
	/* One that is here asks to be added, or hears that it was removed. */
	if (shard_works(s) && !shard_state(s)->phase)
		group_tell_joining(s->group);
	else if (replica_is_lost(s))
		replaced(s);
	else
		make(n, s);
}

void replica_ask(struct node *n, uint32_t shard, uint64_t peer)
{
	struct buf *msg = node_message_begin(n, MSG_REPLICA_CREATE);

	buf_u32(msg, shard);
	node_message_send(n, peer); /* or it is asked again */
}

/* ---- for the node ------------------------------------------------------------------- */

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;
	uint32_t i;

	for (i = 0; i < node_shards(n) && !node_is_halted(n); i++) {
		struct shard *s = node_shard(n, i);

		if (!shard_state(s)->phase && shard_works(s) && !node_is_stopping(n) &&
		    group_removed(s->group))
			shard_state(s)->phase = SHARD_FREEZES;
		/* A node that stops goes on with it when it starts again. */
		if (shard_state(s)->phase &&
		    (!node_is_stopping(n) || shard_state(s)->phase >= SHARD_FORGETS))
			go(s);
		if (shard_state(s)->creating && !node_is_stopping(n))
			made(s);
	}
	if (!node_is_halted(n) && !node_is_stopping(n))
		save(n, now_ms);
}

static void see_folder(void *arg, const char *name, bool is_dir)
{
	struct node *n = arg;
	unsigned shard, inc;
	int end = 0;

	if (!is_dir || sscanf(name, "%4u-%u%n", &shard, &inc, &end) != 2 || name[end] ||
	    shard >= node_shards(n))
		return;
	if (inc > shard_state(node_shard(n, shard))->max_generation)
		shard_state(node_shard(n, shard))->max_generation = inc;
	if (node_shard(n, shard)->absent && !shard_state(node_shard(n, shard))->phase)
		shard_state(node_shard(n, shard))->phase = SHARD_CLOSES;
}

int replicas_open(struct node *n, struct err *e)
{
	struct replica_manager *r = state_of(n);
	uint32_t i;
	int rv;

	r->m.node_id = node_id(n);
	memcpy(r->m.cluster_id, node_config(n)->cluster_id, 16);
	rv = replicameta_open(node_env(n)->disk, &r->m, e);
	if (rv)
		return rv;
	r->durable = r->m.generation;
	for (i = 0; i < node_shards(n); i++) {
		const struct journal_shard *js = journal_shard(node_journal(n), i);
		struct shard *s = node_shard(n, i);
		enum replica_state state = r->m.shard[i].state;
		bool remembers = js->last_index || js->mark_index;

		/* Made or retired at run time: there was a file about it. */
		if (state == REPLICA_UNTOLD &&
		    (node_config(n)->joined ? remembers : js->incarnation > 1 && !remembers))
			return err_set(e, ERR_DAMAGED,
				       "replicas.meta is missing: nobody knows "
				       "which replica of shard %u this node has; "
				       "nothing was changed",
				       i);
		s->absent = state == REPLICA_ABSENT ||
			    (state == REPLICA_UNTOLD && node_config(n)->joined);
		shard_state(s)->state_lost = state == REPLICA_FORGOT;
		s->life = r->m.shard[i].life;
		/* Damage may have hit what says that it is gone. */
		if (s->absent && (remembers || js->faulty))
			shard_state(s)->phase = SHARD_SAVES;
	}
	return node_env(n)->disk->ops->list(node_env(n)->disk, "shards", see_folder, n, e);
}

bool replica_state_lost(const struct shard *s)
{
	return shard_state(s)->state_lost;
}

bool replica_is_creating(const struct shard *s)
{
	return shard_state(s)->creating;
}

bool replica_is_retiring(const struct shard *s)
{
	return shard_state(s)->phase != SHARD_STAYS;
}

void replica_manager_rewrite(struct node *n)
{
	state_of(n)->m.generation++;
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.close = on_close,
};

struct replica_manager *replica_manager_create(struct node *n)
{
	struct replica_manager *state =
		xcalloc(1, sizeof *state + node_shards(n) * sizeof state->shards[0]);

	state->node = n;
	node_register(n, &handlers, n);
	node_register_message(n, MSG_REPLICA_CREATE, on_create_request, n);
	return state;
}
