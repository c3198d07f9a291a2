#include "consensus/replica/unsafe_recovery.h"
#include "base/assert.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static void cannot(struct recover_replica *r, const char *why)
{
	snprintf(r->why, sizeof r->why, "%.*s", (int)sizeof r->why - 1, why);
}

/* The founders' configuration is entry 1, before any other one is known. */
static int first_conf(const struct nodemeta *m, struct group_conf *out)
{
	uint64_t ids[GROUP_VOTERS_MAX];
	struct buf b = BUF_INIT;
	unsigned i, n = 0;
	int rv;

	for (i = 1; i < NET_NODE_MAX && n < GROUP_VOTERS_MAX; i++)
		if (m->founders >> i & 1)
			ids[n++] = i;
	if (!n)
		return ERR_FORMAT;
	group_conf_founders(ids, n, &b);
	rv = group_conf_decode(out, 1, b.data, b.len);
	buf_release(&b);
	return rv;
}

static int state(const struct recover_env *env, uint32_t shard, const struct journal_shard *js,
		 struct recover_replica *r, struct err *e)
{
	struct store_config sc = env->store;
	const struct store_meta *m;
	struct store *s;
	int rv;

	sc.shard = shard;
	sc.incarnation = js->incarnation;
	memcpy(sc.cluster_id, env->meta->cluster_id, 16);
	rv = store_open(&s, env->disk, env->kv, env->kv_arg, &sc, e);
	if (rv)
		return rv;
	m = store_meta(s);
	r->applied = m->applied_index;
	r->last_term = m->applied_term;
	if (m->conf_len) {
		if (group_conf_decode(&r->conf, m->conf_index, m->conf, m->conf_len))
			rv = err_set(e, ERR_DAMAGED, "the applied configuration is malformed");
	} else if (!r->life && first_conf(env->meta, &r->conf)) {
		cannot(r, "it has no configuration");
	}
	store_close(s);
	return rv;
}

/* All that follows is read: what is taken for the truth must be readable. */
static int newest_conf(const struct recover_env *env, uint32_t shard, struct recover_replica *r,
		       struct err *e)
{
	uint64_t i;

	for (i = r->applied + 1; i <= r->last_index; i++) {
		struct entry *en;
		int rv = journal_read(env->journal, shard, i, &en, e);

		if (rv)
			return err_wrap(e, "entry %" PRIu64, i);
		if (entry_payload(en)[0] == GROUP_CHANGE)
			rv = group_conf_decode(&r->conf, i, entry_payload(en) + 1, en->len - 1);
		entry_unref(en);
		if (rv)
			return err_set(e, ERR_DAMAGED, "entry %" PRIu64 " is no configuration", i);
	}
	return 0;
}

static void check_member(struct recover_replica *r, uint64_t self)
{
	unsigned i;

	for (i = 0; i < r->conf.n; i++)
		if (r->conf.members[i].id == self && r->conf.members[i].life == r->life)
			break;
	if (!r->conf.n)
		cannot(r, "it was empty and waited to be added");
	else if (i == r->conf.n)
		cannot(r, "by its own log it is no member: it was removed, or not yet "
			  "added");
	else if (!r->conf.members[i].voter)
		cannot(r, "it is a standby that had not caught up: it never vouched for "
			  "what was acknowledged");
}

int recover_look(const struct recover_env *env, uint32_t shard, struct recover_replica *r,
		 struct err *e)
{
	const struct journal_shard *js = journal_shard(env->journal, shard);
	enum replica_state told = env->replicas->shard[shard].state;
	int rv;

	memset(r, 0, sizeof *r);
	r->life = env->replicas->shard[shard].life;
	if (told == REPLICA_ABSENT || (told == REPLICA_UNTOLD && env->meta->joined))
		return 0;
	r->here = true;
	r->unsure = true;
	if (told == REPLICA_FORGOT) {
		cannot(r, "a promise of it may be lost (its journal was damaged), or it "
			  "gave way to a longer one: it waits to be replaced");
		return 0;
	}
	if (js->faulty) {
		cannot(r, js->why);
		return 0;
	}
	if (!js->present) {
		cannot(r, "it never began");
		return 0;
	}
	rv = state(env, shard, js, r, e);
	if (!rv) {
		r->term = js->term;
		r->last_index = r->applied;
		if (js->first_index && js->last_index >= js->first_index) {
			if (js->first_index > r->applied + 1 || js->last_index < r->applied)
				cannot(r, "its journal and its state do not fit "
					  "together");
			r->last_index = js->last_index;
			r->last_term = js->last_term;
		} else if (r->applied != js->mark_index) {
			cannot(r, "its state is not the one that its journal speaks of");
		}
		if (!r->why[0])
			rv = newest_conf(env, shard, r, e);
	}
	if (rv == ERR_DAMAGED || rv == ERR_CHECKSUM || rv == ERR_FAULTY || rv == ERR_NOT_FOUND) {
		cannot(r, e->msg);
		rv = 0;
	}
	if (!rv && !r->why[0]) {
		r->unsure = false;
		check_member(r, env->meta->node_id);
	}
	return rv ? err_wrap(e, "shard %u", shard) : 0;
}

bool recover_alone(const struct recover_replica *r, uint64_t self)
{
	return r->here && r->conf.n == 1 && r->conf.members[0].voter &&
	       r->conf.members[0].id == self && r->conf.members[0].life == r->life;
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
	struct group_conf c = { .n = 1, .members = { { self, r->life, true } } };
	struct buf b = BUF_INIT;
	struct entry *en;

	AN(r->here && !r->why[0]);
	if (term < r->term)
		term = r->term;
	group_conf_encode(&c, &b);
	en = entry_new(shard, (uint32_t)b.len + 1);
	entry_payload(en)[0] = GROUP_CHANGE;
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
