#include "consensus/replica/repair.h"
#include "base/alloc.h"
#include "base/cursor.h"
#include "base/logf.h"
#include "consensus/cluster/leader_balancer.h"
#include "consensus/node_admin.h"
#include "consensus/node_core.h"
#include "consensus/replica/install.h"
#include "consensus/replica/replica.h"
#include "consensus/replica/scrub.h"
#include "consensus/replica/snapshot_sender.h"
#include "log/store/snapshot.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define QUARANTINE "quarantine"

struct repair_shard {
	uint64_t ask_ms; /* damage seen; not before: next question */
	uint64_t asked;	 /* the peer asked last */
	bool believed;	 /* of FAULT_UNSURE: an operator says it is right */
	/* Of others that ask this replica: bits by id, what they need. */
	uint64_t askers, min, asked_ms;
};

struct repairer {
	struct repair_shard shards[SHARDS_MAX];
};

static struct repairer *state_of(const struct node *n)
{
	return node_modules(n)->repairer;
}

static struct repair_shard *shard_state(const struct shard *s)
{
	return &state_of(s->node)->shards[s->id];
}

/* ---- the damaged one ------------------------------------------------------------ */

/* Group and store go as soon as nothing of theirs is under way. */
static bool shut(struct shard *s)
{
	if (!s->group && !s->store)
		return true;
	if (s->group) {
		group_stop(s->group);
		group_run(s->group); /* who waits is answered */
		if (!group_quiet(s->group))
			return false;
	}
	if (snapshot_sender_has_export(s) || s->marking || scrub_busy(s) ||
	    !list_empty(&s->reads) || (s->store && store_checkpoint_running(s->store)))
		return false;
	shard_shut(s);
	return true;
}

static uint64_t next_peer(const struct node *n, uint64_t after)
{
	uint64_t k, peer;

	for (k = 1; k <= NET_NODE_MAX; k++) {
		peer = (after + k) % NET_NODE_MAX;
		if (peer && peer != node_id(n) &&
		    node_env(n)->net->ops->is_up(node_env(n)->net, peer))
			return peer;
	}
	return 0;
}

static void ask(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;
	struct buf *b;
	uint64_t peer = next_peer(n, shard_state(s)->asked);

	shard_state(s)->ask_ms = now_ms + REPAIR_ASK_MS;
	if (!peer)
		return;
	shard_state(s)->asked = peer;
	b = node_message_begin(n, MSG_REPAIR_REQUEST);
	buf_u32(b, s->id);
	buf_u64(b, journal_shard(node_journal(n), s->id)->mark_index);
	node_message_send(n, peer);
}

void repair_tick(struct shard *s, uint64_t now_ms)
{
	struct node *n = s->node;

	if (shard_state(s)->believed && s->fault == FAULT_UNSURE && !replica_is_retiring(s) &&
	    !node_is_stopping(n) && !install_running(s) && shut(s)) {
		shard_state(s)->believed = false;
		shard_reopen(s);
		return;
	}
	if (s->fault != FAULT_STATE || replica_is_retiring(s) || !node_env(n)->net ||
	    node_is_stopping(n) || install_running(s) || !shut(s))
		return;
	if (now_ms >= shard_state(s)->ask_ms && now_ms >= install_retry_ms(s))
		ask(s, now_ms);
}

bool repair_takes(const struct shard *s, const struct snap_manifest *m)
{
	return s->fault == FAULT_STATE && !s->group && !s->store &&
	       m->index >= journal_shard(node_journal(s->node), s->id)->mark_index;
}

void repair_record(const struct shard *s, const struct snap_manifest *m, uint32_t incarnation,
		   struct journal_req *r)
{
	const struct journal *j = node_journal(s->node);
	const struct journal_shard *js = journal_shard(j, s->id);

	r->shard = s->id;
	r->install = incarnation;
	r->install_index = m->index;
	r->install_term = m->term;
	/* Below the first entry there is only what the mark covers. */
	r->install_keeps = m->index <= js->last_index &&
			   (m->index < js->first_index ||
			    journal_term(j, s->id, m->index) == m->term);
	/* A term that this node has not heard of yet; it has no vote in it. */
	if (js->term < m->term) {
		r->has_vote = true;
		r->term = m->term;
	}
}

const char *repair_state(const struct shard *s)
{
	if (s->fault == FAULT_UNSURE)
		return "split";
	if (s->fault != FAULT_STATE)
		return replica_state_lost(s) ? "replace" : "";
	return install_running(s)			       ? install_state(s) :
	       s->group || s->store			       ? "close" :
	       node_env(s->node)->net && next_peer(s->node, 0) ? "ask" :
								 "alone";
}

int node_repair(struct node *n, uint32_t shard, struct err *e)
{
	struct err why = { 0 };
	struct shard *s;
	uint64_t peer;

	if (shard >= node_shards(n) || node_shard(n, shard)->absent)
		return err_set(e, ERR_NOT_FOUND, "no replica of shard %u is here", shard);
	s = node_shard(n, shard);
	if (s->fault == FAULT_STATE)
		return 0;
	if (s->fault == FAULT_LOG)
		return err_set(e, ERR_INVALID,
			       "the journal of this replica is damaged: its "
			       "group removes it and adds another one");
	if (!node_env(n)->net || !next_peer(n, node_id(n)))
		return err_set(e, ERR_INVALID, "no other node can be reached");
	if (install_running(s) || replica_is_retiring(s) || replica_is_creating(s) ||
	    node_is_stopping(n))
		return err_set(e, ERR_BUSY, "it comes or goes, takes a snapshot, or stops");
	if (s->fault == FAULT_UNSURE) {
		/* Another one is believed. */
		s->fault = FAULT_STATE;
		shard_state(s)->believed = false;
		return 0;
	}
	if (s->role == GROUP_LEADER) {
		for (peer = 1; peer < NET_NODE_MAX; peer++)
			if (node_peer_fit(n, s, peer, node_now_ms(n), 0) &&
			    !group_transfer(s->group, peer))
				break;
		return err_set(e, ERR_BUSY, "this replica leads; it hands leadership over");
	}
	err_set(&why, ERR_DAMAGED, "a repair was asked for");
	shard_leave(s, FAULT_STATE, &why);
	return 0;
}

int node_believe(struct node *n, uint32_t shard, struct err *e)
{
	struct shard *s;

	if (shard >= node_shards(n) || node_shard(n, shard)->absent)
		return err_set(e, ERR_NOT_FOUND, "no replica of shard %u is here", shard);
	s = node_shard(n, shard);
	if (s->fault != FAULT_UNSURE)
		return err_set(e, ERR_INVALID,
			       "this replica did not stop for want of a majority: "
			       "there is nothing to be believed");
	shard_state(s)->believed = true;
	return 0;
}

/* ---- quarantine -------------------------------------------------------------------- */

struct keeping {
	struct disk *disk;
	uint32_t shard, incarnation;
	const char *dir;				/* being moved */
	unsigned numbers[2 * REPAIR_KEPT_MAX], n, last; /* kept; the newest */
	unsigned drop;					/* this number and those below go */
	int rv;
	struct err *e;
};

static bool number_of(const char *name, unsigned *number)
{
	return sscanf(name, "%6u-", number) == 1;
}

static void see_kept(void *arg, const char *name, bool is_dir)
{
	struct keeping *k = arg;
	unsigned number;

	if (is_dir || !number_of(name, &number) || number == k->last)
		return;
	/* Sorted by name, so by number. */
	k->last = number;
	if (k->n == 2 * REPAIR_KEPT_MAX)
		memmove(k->numbers, k->numbers + 1, --k->n * sizeof k->numbers[0]);
	k->numbers[k->n++] = number;
}

static void drop_kept(void *arg, const char *name, bool is_dir)
{
	struct keeping *k = arg;
	char path[300];
	unsigned number;

	if (is_dir || !number_of(name, &number) || number > k->drop)
		return;
	snprintf(path, sizeof path, QUARANTINE "/%s", name);
	if (!k->rv)
		k->rv = k->disk->ops->unlink(k->disk, path, k->e);
}

static void move_one(void *arg, const char *name, bool is_dir)
{
	struct keeping *k = arg;
	char from[300], to[300];

	if (is_dir || k->rv)
		return;
	snprintf(from, sizeof from, "%s/%s", k->dir, name);
	snprintf(to, sizeof to, QUARANTINE "/%06u-%04u-%u-%s", k->last, k->shard, k->incarnation,
		 name);
	k->rv = k->disk->ops->rename(k->disk, from, to, k->e);
}

int repair_keep(struct disk *d, uint32_t shard, uint32_t incarnation, unsigned *n, struct err *e)
{
	static const char *const dirs[] = { "", "/seg" };
	struct keeping k = { .disk = d, .shard = shard, .incarnation = incarnation, .e = e };
	char dir[64];
	unsigned i;

	k.rv = d->ops->mkdir(d, QUARANTINE, e);
	if (!k.rv)
		k.rv = d->ops->list(d, QUARANTINE, see_kept, &k, e);
	if (!k.rv && k.n >= REPAIR_KEPT_MAX) {
		k.drop = k.numbers[k.n - REPAIR_KEPT_MAX];
		k.rv = d->ops->list(d, QUARANTINE, drop_kept, &k, e);
	}
	*n = ++k.last;
	for (i = 0; i < 2 && !k.rv; i++) {
		snprintf(dir, sizeof dir, "shards/%04u-%u%s", shard, incarnation, dirs[i]);
		k.dir = dir;
		d->ops->list(d, dir, move_one, &k, NULL);
		if (!k.rv)
			k.rv = d->ops->fsync_dir(d, dir, e);
	}
	if (!k.rv)
		k.rv = d->ops->fsync_dir(d, QUARANTINE, e);
	return k.rv;
}

/* ---- the sound one ------------------------------------------------------------------- */

static void on_repair_request(void *arg, uint64_t peer, struct cursor *c)
{
	struct node *n = arg;
	uint32_t shard = cursor_u32(c);
	uint64_t min = cursor_u64(c);
	struct shard *s;

	if (!cursor_done(c) || shard >= node_shards(n)) {
		log_event(LOG_WARN, "peer_message_invalid",
			  "peer=%" PRIu64 " why=\"repair asked for\"", peer);
		return;
	}
	s = node_shard(n, shard);
	/* Another will be asked next. */
	if (!shard_works(s) || node_is_stopping(n) || store_meta(s->store)->applied_index < min)
		return;
	if (!shard_state(s)->askers || min > shard_state(s)->min)
		shard_state(s)->min = min;
	shard_state(s)->askers |= 1ull << peer;
	shard_state(s)->asked_ms = node_now_ms(n);
}

bool repair_wants_checkpoint(const struct shard *s)
{
	/* Also the first one: there is nothing to be shipped before. */
	return shard_state(s)->askers &&
	       (!s->durable_index || s->durable_index < shard_state(s)->min);
}

uint64_t repair_askers(struct shard *s, uint64_t now_ms)
{
	if (now_ms - shard_state(s)->asked_ms > REPAIR_ASKED_MS)
		shard_state(s)->askers = 0;
	return repair_wants_checkpoint(s) ? 0 : shard_state(s)->askers;
}

uint64_t repair_min_index(const struct shard *s)
{
	return shard_state(s)->min;
}

void repair_on_offer_sent(struct shard *s, uint64_t peer)
{
	shard_state(s)->askers &= ~(1ull << peer);
}

static void on_close(void *arg)
{
	free(state_of(arg));
}

static const struct subsystem_ops handlers = {
	.close = on_close,
};

struct repairer *repairer_create(struct node *n)
{
	struct repairer *state = xcalloc(1, sizeof *state);

	node_register(n, &handlers, n);
	node_register_message(n, MSG_REPAIR_REQUEST, on_repair_request, n);
	return state;
}
