/* Lifecycle of local replicas (docs/decisions/0012).
 *
 * To create a replica, the node picks a random replica ID, saves it in replicas.meta, and opens
 * an empty Raft group and store. The replica then asks the leader to add it. A replica that has
 * been removed from its group passes through the phases of enum retire_phase.
 *
 * A replica with a corrupt journal is recorded as having lost its state and is reported as
 * missing, so the controller removes it from the group. It retires when a leader asks for a new
 * replica on this node.
 *
 * A crash between any two steps is safe. A replica that replicas.meta lists as absent is never
 * opened, and the next start completes its removal. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/replica/checkpoint.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/install.h"
#include "consensus/replica/repair.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/reversion.h"
#include "consensus/replica/runner.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/disk_monitor.h"
#include "consensus/shard/shard_set.h"
#include "log/meta/replica_meta.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SAVE_RETRY_MS 1000 /* after a full disk */

static_assert(SHARD_VOTERS_MAX == RAFT_GROUP_VOTERS_MAX,
	      "the lists of voters must have one length");

enum retire_phase {
	RETIRE_NONE,
	RETIRE_QUIESCING,  /* waiting for the jobs that use its files */
	RETIRE_SAVING,	   /* recording its absence in replicas.meta */
	RETIRE_DISCARDING, /* discarding its log in the journal */
	RETIRE_CLOSING,	   /* completing pending requests and closing */
	RETIRE_DELETING,   /* deleting its files */
};

struct replica_lifecycle {
	enum retire_phase phase;
	bool creating;		  /* waits until replicas.meta has the new replica ID */
	bool state_lost;	  /* votes or entries may have been lost */
	uint32_t max_generation;  /* highest directory generation found at startup */
	uint64_t meta_generation; /* version of replicas.meta with its last state change */
	struct journal_req discard;
};

struct keep_job {
	struct disk_work work;
	struct shard *shard; /* NULL unless the job is running */
	uint32_t generation;
	struct err err;
};

struct replica_manager {
	struct node *node;
	struct replicameta meta; /* current contents, possibly not yet saved */
	uint64_t durable;	 /* version that is on disk */
	bool writing;
	uint64_t retry_ms;
	struct disk_work work;
	struct disk *disk;
	struct replicameta write_copy; /* the contents that the helper thread is writing */
	int status;
	struct err err;
	struct keep_job keep;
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

static void set_replica_state(struct shard *s, enum replica_state state, uint64_t replica_id)
{
	struct replicameta *m = &state_of(s->node)->meta;

	m->shard[s->id].state = state;
	m->shard[s->id].replica_id = replica_id;
	shard_state(s)->meta_generation = ++m->seq;
}

/* Returns true if the replica's last state change is on disk. */
static bool state_is_durable(const struct shard *s)
{
	return state_of(s->node)->durable >= shard_state(s)->meta_generation;
}

static void write_meta(struct disk_work *w)
{
	struct replica_manager *r = w->arg;

	memset(&r->err, 0, sizeof r->err);
	r->status = replicameta_save(r->disk, &r->write_copy, &r->err);
}

static void on_meta_written(struct disk_work *w)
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
	r->durable = r->write_copy.seq;
	node_request_tick(n);
}

static void save_if_changed(struct node *n, uint64_t now_ms)
{
	struct replica_manager *r = state_of(n);

	if (r->writing || r->durable == r->meta.seq || now_ms < r->retry_ms)
		return;
	r->writing = true;
	r->write_copy = r->meta;
	r->disk = node_env(n)->disk;
	r->work = (struct disk_work){ .run = write_meta, .done = on_meta_written, .arg = r };
	node_work_submit(n, &r->work);
}

/* ---- Retirement -------------------------------------------------------------------------- */

static void on_log_discarded(struct journal_req *req)
{
	struct shard *s = req->arg;

	shard_state(s)->phase = RETIRE_CLOSING;
	node_request_tick(s->node);
}

/* Discards the log by switching the shard to a new, empty directory. Directories are numbered by
 * generation. One number is skipped, because an interrupted snapshot installation may have used
 * it. A corrupt journal may not know the latest generation, so the directories found at startup
 * count too. */
static void discard_log(struct shard *s)
{
	struct node *n = s->node;
	uint32_t generation = journal_shard(node_journal(n), s->id)->generation;
	struct err e = { 0 };

	if (generation < shard_state(s)->max_generation)
		generation = shard_state(s)->max_generation;

	shard_state(s)->phase = RETIRE_DISCARDING;
	shard_state(s)->discard =
		(struct journal_req){ .shard = s->id,
				      .install_generation = (generation ? generation : 1) + 2,
				      .cb = on_log_discarded,
				      .arg = s };
	if (journal_submit(node_journal(n), &shard_state(s)->discard)) {
		err_set(&e, ERR_IO,
			"cannot delete the replica of shard %u: the journal is too full to record "
			"the deletion",
			s->id);
		node_fatal(n, &e);
	}
}

static uint32_t current_generation(const struct shard *s)
{
	uint32_t i = journal_shard(node_journal(s->node), s->id)->generation;

	return i ? i : 1;
}

static void keep_files(struct disk_work *w)
{
	struct keep_job *job = w->arg;
	unsigned number;

	job->err.code = repair_quarantine(node_env(job->shard->node)->disk, job->shard->id,
					  job->generation, true, &number, &job->err);
}

static void on_files_kept(struct disk_work *w)
{
	struct keep_job *job = w->arg;
	struct shard *s = job->shard;

	job->shard = NULL;
	node_work_finished(s->node);
	if (!job->err.code) {
		state_of(s->node)->meta.shard[s->id].keep_files = false;
		replica_manager_rewrite(s->node);
	} else if (job->err.code != ERR_NOSPACE) {
		node_fatal(s->node, &job->err);
	}
}

static void start_keeping(struct shard *s)
{
	struct keep_job *job = &state_of(s->node)->keep;

	if (job->shard || !replica_loss_is_durable(s) || install_running(s) || !repair_try_close(s))
		return;
	*job = (struct keep_job){ .work = { .run = keep_files, .done = on_files_kept, .arg = job },
				  .shard = s,
				  .generation = current_generation(s) };
	node_work_submit(s->node, &job->work);
}

static void quiesce_replica(struct shard *s)
{
	if (s->group) {
		raft_group_freeze(s->group, true);
	}
	if (!install_abort_transfers(s) || replica_keeps_files(s) || checkpoint_is_recording(s) ||
	    (s->store && store_checkpoint_running(shard_store(s))))
		return;
	if (shard_is_healthy(s))
		discarded_save_suspects(s);
	shard_state(s)->phase = RETIRE_SAVING;
	set_replica_state(s, REPLICA_ABSENT, 0);
}

static void close_replica(struct shard *s)
{
	struct node *n = s->node;

	if (s->group) {
		shard_run_callbacks(s);
		if (node_is_halted(n) || s->pending_reads || !raft_group_is_idle(s->group) ||
		    s->role == RAFT_GROUP_LEADER)
			return;
	}
	if (!s->absent) {
		log_event(LOG_INFO, "replica_retired", "shard=%u", s->id);
		shard_retire_replica(s);
		shard_state(s)->state_lost = false;
	}
	reversion_forget_log(s);
	journal_hold(node_journal(n), s->id, UINT64_MAX);
	shard_state(s)->phase = RETIRE_DELETING;
	install_cleanup(s, journal_shard(node_journal(n), s->id)->generation);
}

static void advance_retirement(struct shard *s)
{
	switch (shard_state(s)->phase) {
	case RETIRE_QUIESCING:
		quiesce_replica(s);
		break;
	case RETIRE_SAVING:
		if (!state_is_durable(s))
			break;
		if (s->group)
			raft_group_discard(s->group);
		discard_log(s);
		break;
	case RETIRE_CLOSING:
		close_replica(s);
		break;
	case RETIRE_DELETING:
		if (!install_cleanup_running(s))
			shard_state(s)->phase = RETIRE_NONE;
		break;
	default:
		break;
	}
}

/* ---- Creation ---------------------------------------------------------------------------- */

static bool can_create(const struct shard *s)
{
	const struct node *n = s->node;

	return s->absent && !shard_state(s)->phase && !shard_state(s)->creating &&
	       !node_is_stopping(n) && disk_monitor_level(n) < PRESSURE_REFUSE &&
	       !journal_shard(node_journal(n), s->id)->faulty;
}

unsigned replica_initial_voters(const struct shard *s, uint64_t *out)
{
	const struct node_config *c = node_config(s->node);

	if (s->id >= node_initial_shard_count(s->node))
		return replicameta_voters(&state_of(s->node)->meta, s->id, out);
	if (out)
		memcpy(out, c->bootstrap_nodes, sizeof c->bootstrap_nodes);
	return c->n_bootstrap_nodes;
}

bool replica_never_existed(const struct shard *s)
{
	if (state_of(s->node)->meta.shard[s->id].state != REPLICA_INITIAL)
		return false;
	if (s->id < node_initial_shard_count(s->node))
		return node_config(s->node)->joined;
	return !replica_initial_voters(s, NULL);
}

void replica_bootstrap(struct shard *s, const struct cmd_shard *added)
{
	if (!replica_never_existed(s) || !can_create(s))
		return;
	for (unsigned i = 0; i < added->n_voters; i++)
		state_of(s->node)->meta.shard[s->id].voters[i] = added->voters[i].node;
	shard_state(s)->creating = true;
	node_activate_shard(s->node, s->id);
	set_replica_state(s, REPLICA_INITIAL, 0);
}

/* Corruption that the journal could not attribute has marked unused shard numbers as faulty too.
 * Discarding the empty log clears that mark. */
static void on_shard_added(void *arg, uint32_t shard)
{
	if (!journal_shard(node_journal(arg), shard)->faulty)
		return;
	shard_state(node_shard(arg, shard))->phase = RETIRE_SAVING;
	node_activate_shard(arg, shard);
}

static void start_creation(struct node *n, struct shard *s)
{
	uint64_t replica_id = 0;

	if (!can_create(s))
		return; /* The leader repeats its request. */
	while (!replica_id)
		replica_id = rand_u64(node_env(n)->rand);
	shard_state(s)->creating = true;
	node_activate_shard(s->node, s->id);
	set_replica_state(s, REPLICA_PRESENT, replica_id);
	node_request_tick(n);
}

static void finish_creation(struct shard *s)
{
	struct replicameta *m = &state_of(s->node)->meta;

	if (!state_is_durable(s))
		return;
	shard_state(s)->creating = false;
	s->replica_id = m->shard[s->id].replica_id;
	log_event(LOG_INFO, "replica_created", "shard=%u replica_id=%016" PRIx64, s->id,
		  s->replica_id);
	shard_create_replica(s);
}

/* ---- Lost Raft state and corruption (docs/decisions/0018) -------------------------------- */

static bool has_other_replicas(const struct shard *s)
{
	const struct store_meta *m = s->store ? store_meta(shard_store(s)) : NULL;
	struct raft_group_conf c;
	unsigned i;

	if (!m || !m->conf_len || raft_group_conf_decode(&c, m->conf_index, m->conf, m->conf_len))
		return replica_initial_voters(s, NULL) > 1 || s->replica_id;
	for (i = 0; i < c.n; i++)
		if (c.members[i].id != node_id(s->node))
			return true;
	return false;
}

void replica_mark_state_lost(struct shard *s)
{
	/* A sole replica cannot be replaced, and an operator may still be able to fix its disk. */
	if (shard_state(s)->state_lost || !has_other_replicas(s))
		return;
	shard_state(s)->state_lost = true;
	set_replica_state(s, REPLICA_STATE_LOST, s->replica_id);
	log_event(LOG_ERROR, "replica_state_lost", "shard=%u replica_id=%016" PRIx64, s->id,
		  s->replica_id);
}

bool replica_loss_is_durable(const struct shard *s)
{
	return shard_state(s)->state_lost && state_is_durable(s);
}

void replica_give_up(struct shard *s, const struct err *cause)
{
	if (s->absent || shard_state(s)->phase || shard_state(s)->state_lost ||
	    !has_other_replicas(s))
		return;
	shard_fail(s, FAULT_LOG, cause);
	install_abort_transfers(s);
	replica_mark_state_lost(s);
	node_request_tick(s->node);
}

void replica_give_up_reverted(struct shard *s, const struct err *cause)
{
	bool was_healthy = shard_is_healthy(s);

	replica_give_up(s, cause);
	if (was_healthy && shard_state(s)->state_lost)
		set_replica_state(s, REPLICA_REVERTED, s->replica_id);
}

void replica_reinstate(struct shard *s)
{
	if (state_of(s->node)->meta.shard[s->id].state != REPLICA_REVERTED ||
	    shard_state(s)->phase || node_is_stopping(s->node) || install_running(s) ||
	    !repair_try_close(s))
		return;
	shard_state(s)->state_lost = false;
	set_replica_state(s, s->replica_id ? REPLICA_PRESENT : REPLICA_INITIAL, s->replica_id);
	log_event(LOG_WARN, "replica_reinstated", "shard=%u", s->id);
	shard_reopen(s);
}

void replica_keep_files(struct shard *s)
{
	state_of(s->node)->meta.shard[s->id].keep_files = true;
}

bool replica_keeps_files(const struct shard *s)
{
	return state_of(s->node)->meta.shard[s->id].keep_files;
}

void replica_forbid_bootstrap(struct node *n, uint32_t count)
{
	struct replicameta *m = &state_of(n)->meta;

	for (uint32_t i = node_initial_shard_count(n); i < count; i++) {
		if (m->shard[i].state != REPLICA_INITIAL ||
		    (i < node_shard_count(n) && !node_shard(n, i)->absent))
			continue;
		m->shard[i].state = REPLICA_ABSENT;
		state_of(n)->shards[i].creating = false;
		m->seq++;
	}
}

bool replica_states_are_durable(const struct node *n)
{
	return state_of(n)->durable == state_of(n)->meta.seq;
}

static void on_replica_failed(void *arg, uint32_t shard)
{
	struct shard *s = node_shard(arg, shard);
	struct replicameta *m = &state_of(s->node)->meta;

	if (s->fault != FAULT_STATE || replica_is_marked_corrupt(s))
		return;
	m->shard[s->id].corrupt_generation = current_generation(s);
	m->seq++;
}

bool replica_is_marked_corrupt(const struct shard *s)
{
	return state_of(s->node)->meta.shard[s->id].corrupt_generation == current_generation(s);
}

/* The leader asks for a new replica here, which shows that the lost one has left the group. */
static void retire_lost_replica(struct shard *s)
{
	if (!shard_state(s)->phase && !node_is_stopping(s->node))
		shard_state(s)->phase = RETIRE_QUIESCING;
	node_request_tick(s->node);
}

int replica_manager_flush(struct node *n, struct err *e)
{
	struct replica_manager *r = state_of(n);
	int rv;

	if (r->durable == r->meta.seq)
		return 0;
	rv = replicameta_save(node_env(n)->disk, &r->meta, e);
	if (!rv)
		r->durable = r->meta.seq;
	/* On a full disk the save is retried later. The loss is not reported until then. */
	return rv == ERR_NOSPACE ? 0 : rv;
}

/* ---- Peer messages ----------------------------------------------------------------------- */

static void on_create_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shard_count(n)) {
		node_log_malformed(peer, MSG_REPLICA_CREATE);
		return;
	}
	s = node_shard(n, shard);
	/* An existing replica contacts the leader, which adds it or reports that it was
	 * removed. */
	if (shard_is_healthy(s) && !shard_state(s)->phase)
		raft_group_announce(s->group);
	else if (replica_loss_is_durable(s))
		retire_lost_replica(s);
	else
		start_creation(n, s);
}

void replica_request_creation(struct node *n, uint32_t shard, uint64_t peer)
{
	struct buf *msg = node_message_begin(n, MSG_REPLICA_CREATE);

	buf_u32(msg, shard);
	node_message_send(n, peer);
}

/* ---- Periodic work and startup ----------------------------------------------------------- */

static void on_tick(void *arg, uint64_t now_ms)
{
	struct node *n = arg;

	FOREACH_ACTIVE_SHARD(i, n) {
		struct shard *s = node_shard(n, i);

		if (!shard_state(s)->phase && shard_is_healthy(s) && !node_is_stopping(n) &&
		    raft_group_is_removed(s->group))
			shard_state(s)->phase = RETIRE_QUIESCING;
		if (replica_keeps_files(s) && !node_is_stopping(n))
			start_keeping(s);
		/* During shutdown, the early phases are left for the next start. */
		if (shard_state(s)->phase &&
		    (!node_is_stopping(n) || shard_state(s)->phase >= RETIRE_DISCARDING))
			advance_retirement(s);
		if (shard_state(s)->creating && !node_is_stopping(n))
			finish_creation(s);
		if (shard_state(s)->phase || shard_state(s)->creating)
			node_activate_shard(n, i);
	}
	if (!node_is_halted(n) && !node_is_stopping(n))
		save_if_changed(n, now_ms);
}

static void on_shard_directory(void *arg, const char *name, bool is_dir)
{
	struct node *n = arg;
	unsigned shard, generation;
	int end = 0;

	if (!is_dir || sscanf(name, "%4u-%u%n", &shard, &generation, &end) != 2 || name[end] ||
	    shard >= node_shard_count(n))
		return;
	if (generation > shard_state(node_shard(n, shard))->max_generation)
		shard_state(node_shard(n, shard))->max_generation = generation;
	if (node_shard(n, shard)->absent && !shard_state(node_shard(n, shard))->phase)
		shard_state(node_shard(n, shard))->phase = RETIRE_CLOSING;
}

int replica_manager_load(struct node *n, struct err *e)
{
	struct replica_manager *r = state_of(n);
	uint32_t i;
	int rv;

	r->meta.node_id = node_id(n);
	memcpy(r->meta.cluster_id, node_config(n)->cluster_id, 16);
	rv = replicameta_open(node_env(n)->disk, &r->meta, e);
	if (rv)
		return rv;
	r->durable = r->meta.seq;
	for (i = 0; i < node_shard_count(n); i++) {
		const struct journal_shard *js = journal_shard(node_journal(n), i);
		struct shard *s = node_shard(n, i);
		enum replica_state state = r->meta.shard[i].state;
		bool has_log = js->last_index || js->checkpoint_index;

		/* The journal shows a creation or retirement, which replicas.meta must have
		 * recorded. */
		if (state == REPLICA_INITIAL && !r->meta.shard[i].voters[0] &&
		    (replica_never_existed(s) ? has_log : js->generation > 1 && !has_log))
			return err_set(e, ERR_CORRUPT,
				       "cannot identify the local replica of shard %u: "
				       "replicas.meta is missing; nothing was changed",
				       i);
		s->absent = state == REPLICA_ABSENT || replica_never_existed(s);
		shard_state(s)->state_lost = state >= REPLICA_STATE_LOST;
		s->replica_id = r->meta.shard[i].replica_id;
		node_activate_shard(n, i); /* to resume an interrupted retirement */
		/* Discard the log again if its discard record is missing or may be corrupt. */
		if (s->absent && (has_log || js->faulty))
			shard_state(s)->phase = RETIRE_SAVING;
	}
	return node_env(n)->disk->ops->list(node_env(n)->disk, "shards", on_shard_directory, n, e);
}

bool replica_state_lost(const struct shard *s)
{
	return shard_state(s)->state_lost;
}

bool replica_is_creating(const struct shard *s)
{
	return shard_state(s)->creating;
}

bool replica_is_bootstrapping(const struct shard *s)
{
	return shard_state(s)->creating && !state_of(s->node)->meta.shard[s->id].replica_id;
}

bool replica_is_retiring(const struct shard *s)
{
	return shard_state(s)->phase != RETIRE_NONE;
}

void replica_manager_rewrite(struct node *n)
{
	state_of(n)->meta.seq++;
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.tick = on_tick,
	.shard_added = on_shard_added,
	.replica_failed = on_replica_failed,
	.close = on_close,
};

struct replica_manager *replica_manager_create(struct node *n)
{
	struct replica_manager *state =
		xcalloc(1, sizeof *state + SHARDS_MAX * sizeof state->shards[0]);

	state->node = n;
	node_register(n, &handlers, n);
	node_register_message(n, MSG_REPLICA_CREATE, on_create_request, n);
	return state;
}
