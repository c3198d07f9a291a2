/* Exchanges disk histories, saves progress.meta, and gives up the replicas of a reverted disk. */
#include "base/alloc.h"
#include "base/server/logf.h"
#include "consensus/replica/conflict.h"
#include "consensus/replica/discarded.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/reversion.h"
#include "consensus/runtime/node_core.h"
#include "consensus/shard/shard.h"
#include "consensus/shard/shard_set.h"
#include "log/meta/progress_meta.h"
#include "log/mirrored_file.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define SAVE_MS 1000
#define RESEND_MS 1000

struct reversion {
	struct node *node;
	struct progress_meta meta;

	/* Saving */
	bool dirty, saving;
	uint64_t save_ms;
	struct disk_work work;
	struct buf file;
	struct err error;

	/* This node's disk */
	uint64_t next_generation;   /* takes effect once the loss of the replicas is durable */
	uint64_t saved_generation;  /* in the last completed save */
	uint64_t saving_generation; /* in the current one */
	struct reversion_status status;

	struct node_set reverted; /* peers whose last history was refused */

	/* The current connections */
	struct node_set verified;    /* their histories contain what this node remembers */
	struct node_set accepted_by; /* they have found the same of this node's history */
	uint64_t resend_ms;	     /* of the history */
	uint64_t position;	     /* that every peer has been sent */
	uint64_t sent_position[NODE_ID_LIMIT];
};

static struct reversion *state_of(const struct node *n)
{
	return node_modules(n)->reversion;
}

struct reversion_status reversion_status(const struct node *n)
{
	return state_of(n)->status;
}

bool reversion_trusts(const struct node *n, uint64_t peer)
{
	return !state_of(n)->meta.peers[peer].start || node_set_has(&state_of(n)->verified, peer);
}

/* ---- progress.meta ----------------------------------------------------------------------- */

static void encode_file(struct reversion *r)
{
	r->dirty = false;
	r->meta.seq++;
	r->saving_generation = r->meta.history.generation;
	progress_meta_encode(&r->meta, &r->file);
}

static void write_file(struct disk_work *w)
{
	struct reversion *r = w->arg;

	r->error.code = mirrored_write(&progress_meta_format, node_env(r->node)->disk, r->file.data,
				       &r->error);
}

static void on_file_written(struct disk_work *w)
{
	struct reversion *r = w->arg;

	r->saving = false;
	node_work_finished(r->node);
	if (r->error.code == ERR_NOSPACE)
		r->dirty = !node_is_stopping(r->node);
	else if (r->error.code)
		node_fatal(r->node, &r->error);
	else
		r->saved_generation = r->saving_generation;
}

static void save_if_due(struct reversion *r, uint64_t now_ms)
{
	if (!r->dirty || r->saving || (now_ms < r->save_ms && !node_is_stopping(r->node)))
		return;
	r->saving = true;
	r->save_ms = now_ms + SAVE_MS;
	encode_file(r);
	r->work = (struct disk_work){ .run = write_file, .done = on_file_written, .arg = r };
	node_work_submit(r->node, &r->work);
}

static bool has_seen_reversion(const struct progress_meta *m)
{
	for (uint64_t id = 1; id < NODE_ID_LIMIT; id++)
		if (m->peers[id].generation)
			return true;
	return m->history.generation != 0;
}

int reversion_open(struct node *n, struct err *e)
{
	struct reversion *r = state_of(n);
	struct disk_history previous;
	int rv;

	if (!node_env(n)->net)
		return 0;
	rv = progress_meta_load(node_env(n)->disk, &r->meta, e);
	if (rv)
		return rv;
	if (has_seen_reversion(&r->meta))
		conflict_check_all(n);
	previous = r->meta.history;
	r->saved_generation = r->next_generation = previous.generation;
	disk_history_add_start(&r->meta.history, rand_u64(node_env(n)->rand),
			       journal_last_batch(node_journal(n)));
	encode_file(r);
	rv = mirrored_write(&progress_meta_format, node_env(n)->disk, r->file.data, e);
	if (rv != ERR_NOSPACE)
		return rv;
	/* Peers must not learn of a start that is not durable, so this one extends the last. */
	r->meta.history = previous;
	r->dirty = true;
	return 0;
}

void reversion_fill_boot(const struct node *n, uint32_t shard, struct raft_group_boot *boot)
{
	boot->commit_index = state_of(n)->meta.committed[shard].index;
	boot->commit_term = state_of(n)->meta.committed[shard].term;
}

static void note_commits(struct reversion *r)
{
	FOREACH_ACTIVE_SHARD(i, r->node) {
		const struct shard *s = node_shard(r->node, i);
		uint64_t term, index;

		if (!shard_is_healthy(s))
			continue;
		index = raft_group_applied(s->group, &term);
		r->dirty |= index != r->meta.committed[i].index;
		r->meta.committed[i].index = index;
		r->meta.committed[i].term = term;
	}
}

/* ---- The disks of peers ------------------------------------------------------------------ */

/* The latest configuration counts, because a returning replica may not have applied it. */
static struct node_set latest_voters(const struct shard *s)
{
	struct node_set voters = { 0 };
	struct raft_group_info info;

	raft_group_info(s->group, &info);
	for (unsigned i = 0; i < info.n_voters; i++)
		node_set_add(&voters, info.voters[i]);
	return voters;
}

struct node_set reversion_unchecked_voters(const struct shard *s)
{
	struct node_set voters = latest_voters(s);

	FOREACH_NODE(id, &voters)
		if (reversion_trusts(s->node, id))
			node_set_remove(&voters, id);
	return voters;
}

void reversion_suspect_log(struct shard *s)
{
	struct reversion *r = state_of(s->node);
	struct raft_group_info info;

	raft_group_info(s->group, &info);
	r->meta.suspect[s->id].index = info.last_index;
	r->meta.suspect[s->id].term = info.term;
	r->dirty = true;
}

void reversion_forget_log(struct shard *s)
{
	struct reversion *r = state_of(s->node);

	r->dirty |= r->meta.suspect[s->id].index != 0;
	r->meta.suspect[s->id].index = r->meta.suspect[s->id].term = 0;
}

bool reversion_suspects(const struct node *n, const struct entry *e)
{
	const struct progress_meta *m = &state_of(n)->meta;

	return e->index <= m->suspect[e->shard].index && e->term <= m->suspect[e->shard].term;
}

static void suspect_shards_of(struct node *n, uint64_t peer)
{
	for (uint32_t i = 0; i < node_shard_count(n); i++) {
		struct node_set voters;

		if (!shard_is_healthy(node_shard(n, i)))
			continue;
		voters = latest_voters(node_shard(n, i));
		if (node_set_has(&voters, peer))
			reversion_suspect_log(node_shard(n, i));
	}
}

static void send_verdict(struct reversion *r, uint64_t peer, uint64_t generation, uint64_t needed)
{
	struct buf *msg = node_message_begin(r->node, MSG_DISK_VERDICT);

	buf_u16(msg, (uint16_t)peer);
	buf_u64(msg, generation);
	buf_u64(msg, needed);
	buf_u32(msg, node_shard_count(r->node));
	FOREACH_NODE(id, node_connected_nodes(r->node))
		if (id == peer || needed != generation)
			node_message_send(r->node, id);
}

static void on_history(void *arg, uint64_t peer, struct cursor *c)
{
	struct reversion *r = arg;
	struct disk_point *known = &r->meta.peers[peer];
	const uint8_t *disk_id = cursor_bytes(c, sizeof known->disk_id);
	uint64_t position = cursor_u64(c);
	struct disk_history history;
	bool contained, new_reversion;

	disk_history_get(&history, c);
	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_DISK_HISTORY);
		return;
	}
	/* The transport has admitted a different disk as a replacement. */
	if (memcmp(disk_id, known->disk_id, sizeof known->disk_id) != 0)
		*known = (struct disk_point){ 0 };
	contained = disk_history_contains(&history, position, known);
	/* A later generation shows a reversion that another node has found. */
	new_reversion = !node_set_has(&r->reverted, peer) &&
			(!contained || (known->start && history.generation != known->generation));
	discarded_peer_checked(r->node, peer, new_reversion);
	if (new_reversion)
		suspect_shards_of(r->node, peer);
	if (!contained) {
		node_set_add(&r->reverted, peer);
		log_event(LOG_ERROR, "peer_disk_reverted",
			  "peer=%" PRIu64 " known_start=%" PRIu64 " known_batch=%" PRIu64, peer,
			  known->start, known->position);
		node_set_remove(&r->verified, peer);
		send_verdict(r, peer, history.generation, known->generation + 1);
		conflict_check_all(r->node);
		return;
	}
	if (known->nonce != history.start[0].nonce || known->generation != history.generation)
		*known = (struct disk_point){ .generation = history.generation,
					      .start = history.starts,
					      .nonce = history.start[0].nonce };
	memcpy(known->disk_id, disk_id, sizeof known->disk_id);
	r->dirty = true;
	node_set_remove(&r->reverted, peer);
	node_set_add(&r->verified, peer);
	send_verdict(r, peer, history.generation, history.generation);
}

static void on_position(void *arg, uint64_t peer, struct cursor *c)
{
	struct reversion *r = arg;
	uint64_t position = cursor_u64(c);

	if (!cursor_done(c)) {
		node_log_malformed(peer, MSG_DISK_POSITION);
	} else if (node_set_has(&r->verified, peer)) {
		r->meta.peers[peer].position = position;
		r->dirty = true;
	}
}

/* ---- This node's disk -------------------------------------------------------------------- */

static bool is_handling_reversion(const struct reversion *r)
{
	return r->saved_generation != r->next_generation;
}

static void send_history(struct reversion *r, uint64_t peer)
{
	struct buf *msg;

	if (is_handling_reversion(r))
		return;
	msg = node_message_begin(r->node, MSG_DISK_HISTORY);
	buf_put(msg, node_config(r->node)->disk_id, 16);
	buf_u64(msg, journal_last_batch(node_journal(r->node)));
	disk_history_put(msg, &r->meta.history);
	node_message_send(r->node, peer);
	r->sent_position[peer] = r->position = 0;
}

void reversion_peer_up(struct node *n, uint64_t peer)
{
	send_history(state_of(n), peer);
	state_of(n)->resend_ms = node_now_ms(n) + RESEND_MS;
}

/* With `lazily`, it only joins messages that are about to be written, and so costs no packet. */
static void send_position(struct reversion *r, bool lazily)
{
	struct net *net = node_env(r->node)->net;
	uint64_t position = journal_last_request_batch(node_journal(r->node));
	bool all_sent = true;

	if (position == r->position)
		return;
	FOREACH_NODE(peer, node_connected_nodes(r->node)) {
		if (r->sent_position[peer] != position &&
		    (!lazily || net->ops->queued(net, peer))) {
			buf_u64(node_message_begin(r->node, MSG_DISK_POSITION), position);
			if (!node_message_send(r->node, peer))
				r->sent_position[peer] = position;
		}
		all_sent &= r->sent_position[peer] == position;
	}
	if (all_sent)
		r->position = position;
}

/* Returns true if the replica has caught up with a leader that nodes without evidence of the
 * reversion support. It then has all that this leader relies on, and whatever the shard has lost
 * through it stays lost. Replacing it would only cost the shard its quorum. */
static bool has_rejoined(const struct reversion *r, const struct shard *s)
{
	struct node_set support = r->accepted_by, voters;
	uint64_t term;

	if (!shard_is_healthy(s) || !s->leader || !raft_group_applied(s->group, &term) ||
	    term != s->term)
		return false;
	if (s->leader != node_id(s->node))
		return node_set_has(&support, s->leader);
	voters = node_shard_voters(s->node, s->id);
	node_set_add(&support, s->leader);
	return 2 * node_set_count(node_set_intersection(support, voters)) > node_set_count(voters);
}

static void give_up_replicas(struct reversion *r, uint64_t peer, uint32_t shard_count)
{
	struct node *n = r->node;
	struct err cause;

	r->status = (struct reversion_status){ .found_by = peer, .found_ms = node_now_ms(n) };
	err_set(&cause, ERR_FAULTY,
		"the data directory went back in time, as node %" PRIu64
		" has detected; the replica is waiting to be replaced",
		peer);
	for (uint32_t i = 0; i < node_shard_count(n); i++) {
		if (has_rejoined(r, node_shard(n, i)))
			r->status.kept++;
		else
			replica_give_up_reverted(node_shard(n, i), &cause);
	}
	replica_forbid_bootstrap(n, shard_count);
	log_event(LOG_ERROR, "disk_reverted", "peer=%" PRIu64 " replicas_kept=%u", peer,
		  r->status.kept);
}

static void on_verdict(void *arg, uint64_t peer, struct cursor *c)
{
	struct reversion *r = arg;
	uint64_t subject = cursor_u16(c), generation = cursor_u64(c), needed = cursor_u64(c);
	uint32_t shard_count = cursor_u32(c);

	if (!cursor_done(c) || needed < generation || shard_count > SHARDS_MAX) {
		node_log_malformed(peer, MSG_DISK_VERDICT);
		return;
	}
	if (needed != generation)
		conflict_check_all(r->node);
	/* A verdict on an earlier history is repeated for the current one. */
	if (subject != node_id(r->node) || generation != r->next_generation)
		return;
	if (needed == generation) {
		node_set_add(&r->accepted_by, peer);
		return;
	}
	give_up_replicas(r, peer, shard_count);
	r->next_generation = needed;
	r->accepted_by = (struct node_set){ 0 };
}

/* ---- Node events ------------------------------------------------------------------------- */

static bool on_poll(void *arg)
{
	send_position(arg, true);
	return false;
}

static void on_tick(void *arg, uint64_t now_ms)
{
	struct reversion *r = arg;

	if (r->meta.history.generation != r->next_generation &&
	    replica_states_are_durable(r->node)) {
		r->meta.history.generation = r->next_generation;
		r->dirty = true;
		r->save_ms = now_ms;
	}
	if (!is_handling_reversion(r) && now_ms >= r->resend_ms) {
		r->resend_ms = now_ms + RESEND_MS;
		FOREACH_NODE(peer, node_connected_nodes(r->node))
			if (!node_set_has(&r->accepted_by, peer))
				send_history(r, peer);
	}
	send_position(r, false);
	note_commits(r);
	save_if_due(r, now_ms);
}

static void on_peer_down(void *arg, uint64_t peer)
{
	struct reversion *r = arg;

	node_set_remove(&r->verified, peer);
	node_set_remove(&r->accepted_by, peer);
}

static void on_close(void *arg)
{
	struct reversion *r = arg;

	buf_release(&r->file);
	free(r);
}

struct reversion *reversion_create(struct node *n)
{
	static const struct subsystem_ops single_node = { .close = on_close };
	static const struct subsystem_ops ops = {
		.poll = on_poll, .tick = on_tick, .peer_down = on_peer_down, .close = on_close
	};
	struct reversion *r = xcalloc(1, sizeof *r);

	r->node = n;
	node_register(n, node_env(n)->net ? &ops : &single_node, r);
	node_register_message(n, MSG_DISK_HISTORY, on_history, r);
	node_register_message(n, MSG_DISK_POSITION, on_position, r);
	node_register_message(n, MSG_DISK_VERDICT, on_verdict, r);
	return r;
}
