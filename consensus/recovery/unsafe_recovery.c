/* Implements unsafe recovery, which forces a Raft group to continue after the permanent loss of its
 * majority. Committed entries that the surviving replica lacks are lost. This file inspects the
 * replicas of a stopped node, and builds the configuration entry that makes the chosen replica the
 * only voter. */
#include "base/assert.h"
#include "consensus/recovery/unsafe_recovery.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static void mark_unusable(struct recover_replica *r, const char *reason)
{
	snprintf(r->reason, sizeof r->reason, "%.*s", (int)sizeof r->reason - 1, reason);
}

static bool is_added_shard(const struct recover_env *env, uint32_t shard)
{
	return shard >= env->meta->shards;
}

/* Builds the initial configuration, which is entry 1. */
static int bootstrap_conf(const struct recover_env *env, uint32_t shard,
			  struct raft_group_conf *out)
{
	const struct nodemeta *m = env->meta;
	uint64_t ids[RAFT_GROUP_VOTERS_MAX];
	struct buf b = BUF_INIT;
	unsigned i, n = 0;
	int rv;

	for (i = 1; i < NODE_ID_LIMIT && n < RAFT_GROUP_VOTERS_MAX; i++)
		if (node_mask_has(m->bootstrap_nodes, i))
			ids[n++] = i;
	if (is_added_shard(env, shard))
		n = replicameta_voters(env->replicas, shard, ids);
	if (!n)
		return ERR_FORMAT;
	raft_group_conf_initial(ids, n, &b);
	rv = raft_group_conf_decode(out, 1, b.data, b.len);
	buf_release(&b);
	return rv;
}

static int read_applied_state(const struct recover_env *env, uint32_t shard,
			      const struct journal_shard *js, struct recover_replica *r,
			      struct err *e)
{
	struct store_config sc = env->store;
	const struct store_meta *m;
	struct store *s;
	int rv;

	sc.shard = shard;
	sc.generation = js->generation;
	memcpy(sc.cluster_id, env->meta->cluster_id, 16);
	rv = store_open(&s, env->disk, env->kv, env->kv_arg, &sc, e);
	if (rv)
		return rv;
	m = store_meta(s);
	r->applied = m->applied_index;
	r->last_term = m->applied_term;
	if (m->conf_len) {
		if (raft_group_conf_decode(&r->conf, m->conf_index, m->conf, m->conf_len))
			rv = err_set(e, ERR_CORRUPT,
				     "the Raft configuration in the shard's store is malformed");
	} else if (!r->replica_id && bootstrap_conf(env, shard, &r->conf)) {
		mark_unusable(r, "the replica has no Raft configuration");
	}
	store_close(s);
	return rv;
}

/* Finds the newest configuration. Reading all unapplied entries also proves that the log is
 * intact before it becomes authoritative. */
static int read_newest_conf(const struct recover_env *env, uint32_t shard,
			    struct recover_replica *r, struct err *e)
{
	uint64_t i;

	for (i = r->applied + 1; i <= r->last_index; i++) {
		struct entry *en;
		int rv = journal_read(env->journal, shard, i, &en, e);

		if (rv)
			return err_wrap(e, "cannot read Raft entry %" PRIu64, i);
		if (entry_payload(en)[0] == RAFT_GROUP_CHANGE)
			rv = raft_group_conf_decode(&r->conf, i, entry_payload(en) + 1,
						    en->len - 1);
		entry_unref(en);
		if (rv)
			return err_set(e, ERR_CORRUPT,
				       "Raft entry %" PRIu64 " contains a malformed configuration",
				       i);
	}
	return 0;
}

static void validate_membership(struct recover_replica *r, uint64_t self)
{
	unsigned i;

	for (i = 0; i < r->conf.n; i++)
		if (r->conf.members[i].id == self && r->conf.members[i].replica_id == r->replica_id)
			break;
	if (!r->conf.n)
		mark_unusable(r, "the replica is empty and was waiting to be added");
	else if (i == r->conf.n)
		mark_unusable(r,
			      "the replica is not in its own Raft configuration: it was removed or "
			      "not yet added");
	else if (!r->conf.members[i].voter)
		mark_unusable(r, "the replica is a standby and may lack acknowledged entries");
}

int recover_inspect(const struct recover_env *env, uint32_t shard, struct recover_replica *r,
		    struct err *e)
{
	const struct journal_shard *js = journal_shard(env->journal, shard);
	enum replica_state recorded = env->replicas->shard[shard].state;
	bool initial_voter = is_added_shard(env, shard) ?
				     replicameta_voters(env->replicas, shard, NULL) > 0 :
				     !env->meta->joined;
	int rv;

	memset(r, 0, sizeof *r);
	r->replica_id = env->replicas->shard[shard].replica_id;
	if (recorded == REPLICA_ABSENT || (recorded == REPLICA_INITIAL && !initial_voter))
		return 0;
	r->present = true;
	r->log_unknown = true;
	if (recorded >= REPLICA_STATE_LOST) {
		mark_unusable(
			r, "the replica awaits replacement: its journal was corrupt or old, or an "
			   "earlier recovery chose a longer log on another node");
		return 0;
	}
	if (js->faulty) {
		mark_unusable(r, js->fault_reason);
		return 0;
	}
	if (!js->present) {
		mark_unusable(r, "the journal has no record of the replica");
		return 0;
	}
	rv = read_applied_state(env, shard, js, r, e);
	if (!rv) {
		r->term = js->term;
		r->last_index = r->applied;
		if (js->first_index && js->last_index >= js->first_index) {
			if (js->first_index > r->applied + 1 || js->last_index < r->applied)
				mark_unusable(r, "the journal does not continue from the replica's "
						 "applied index");
			r->last_index = js->last_index;
			r->last_term = js->last_term;
		} else if (r->applied != js->checkpoint_index) {
			mark_unusable(r, "the replica's applied index differs from the journal's "
					 "checkpoint index");
		}
		if (!r->reason[0])
			rv = read_newest_conf(env, shard, r, e);
	}
	if (rv == ERR_CORRUPT || rv == ERR_CHECKSUM || rv == ERR_FAULTY || rv == ERR_NOT_FOUND) {
		mark_unusable(r, e->msg);
		rv = 0;
	}
	if (!rv && !r->reason[0]) {
		r->log_unknown = false;
		validate_membership(r, env->meta->node_id);
	}
	return rv ? err_wrap(e, "cannot inspect the replica of shard %u", shard) : 0;
}

bool recover_is_sole_voter(const struct recover_replica *r, uint64_t self)
{
	return r->present && r->conf.n == 1 && r->conf.members[0].voter &&
	       r->conf.members[0].id == self && r->conf.members[0].replica_id == r->replica_id;
}

int recover_compare(const struct recover_replica *a, const struct recover_replica *b)
{
	if (a->last_term != b->last_term)
		return a->last_term < b->last_term ? -1 : 1;
	if (a->last_index != b->last_index)
		return a->last_index < b->last_index ? -1 : 1;
	return 0;
}

void recover_request(const struct recover_replica *r, uint32_t shard, uint64_t self, uint64_t term,
		     struct journal_req *req, struct entry **entry)
{
	struct raft_group_conf c = { .n = 1, .members = { { self, r->replica_id, true } } };
	struct buf b = BUF_INIT;
	struct entry *en;

	AN(r->present && !r->reason[0]);
	if (term < r->term)
		term = r->term;
	raft_group_conf_encode(&c, &b);
	en = entry_new(shard, (uint32_t)b.len + 1);
	entry_payload(en)[0] = RAFT_GROUP_CHANGE;
	memcpy(entry_payload(en) + 1, b.data, b.len);
	buf_release(&b);
	en->term = term + 1;
	en->index = r->last_index + 1;
	*entry = en;
	memset(req, 0, sizeof *req);
	req->shard = shard;
	req->has_vote = true;
	req->term = term + 1;
	req->vote = self;
	req->entries = entry;
	req->n_entries = 1;
}
