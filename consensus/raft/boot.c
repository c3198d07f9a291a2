/* Opens a Raft group from the journal and the applied state, and closes it.
 *
 * A new group starts with its configuration as entry 1, which is identical on every node and
 * counts as committed. For entries that are already applied, libraft receives only their terms. */
#include "base/minmax.h"
#include "consensus/raft/raft_impl.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* Builds the last applied configuration, or the initial one. Initial voters are sorted so that
 * entry 1 is identical on every node. */
static void conf_build(struct raft_configuration *c, const struct raft_group_boot *boot)
{
	uint64_t v[RAFT_GROUP_VOTERS_MAX];
	char addr[24];
	unsigned i;

	if (boot->conf_len) {
		struct raft_buffer buf = { .base = (void *)(uintptr_t)boot->conf,
					   .len = boot->conf_len };

		AZ(raft_configuration_decode(&buf, c));
		return;
	}
	AN(boot->n_voters >= 1 && boot->n_voters <= RAFT_GROUP_VOTERS_MAX);
	memcpy(v, boot->voters, boot->n_voters * sizeof *v);
	qsort(v, boot->n_voters, sizeof *v, compare_u64);
	raft_configuration_init(c);
	for (i = 0; i < boot->n_voters; i++)
		AZ(raft_configuration_add(c, v[i], raft_addr(addr, v[i]), RAFT_VOTER));
}

void raft_group_conf_initial(const uint64_t *ids, unsigned n, struct buf *out)
{
	struct raft_group_boot boot = { .n_voters = n };
	struct raft_configuration c;
	struct raft_buffer bytes;

	AN(n >= 1 && n <= RAFT_GROUP_VOTERS_MAX);
	memcpy(boot.voters, ids, n * sizeof *ids);
	conf_build(&c, &boot);
	AZ(raft_configuration_encode(&c, &bytes));
	buf_put(out, bytes.base, bytes.len);
	raft_free(bytes.base);
	raft_configuration_close(&c);
}

/* Loads the applied configuration into g->conf, and the latest one, committed or not, into
 * `out`. */
static int conf_newest(struct raft_group *g, const struct raft_group_boot *boot,
		       const struct entry *last, struct raft_group_conf *out, struct err *e)
{
	struct raft_configuration c;
	int rv = 0;

	if (boot->applied_index && boot->conf_len) {
		rv = raft_group_conf_decode(&g->conf, boot->conf_index, boot->conf, boot->conf_len);
		if (rv)
			return err_set(e, ERR_CORRUPT,
				       "the Raft configuration in the shard's store is malformed");
	} else if (boot->n_voters) {
		conf_build(&c, boot);
		conf_view(&g->conf, boot->applied_index ? 1 : 0, &c);
		raft_configuration_close(&c);
	}
	*out = g->conf;
	if (!boot->applied_index)
		memset(&g->conf, 0, sizeof g->conf);
	if (last) {
		const uint8_t *p = entry_payload((struct entry *)(uintptr_t)last);

		AZ(raft_group_conf_decode(out, last->index, p + 1, last->len - 1));
	} else if (!boot->applied_index && g->cfg.replica_id) {
		memset(out, 0, sizeof *out);
	}
	return rv;
}

static struct entry *first_entry(struct raft_group *g, const struct raft_group_boot *boot)
{
	struct raft_configuration c;
	struct entry *e;

	conf_build(&c, boot);
	e = conf_entry(g->cfg.shard, &c);
	raft_configuration_close(&c);
	e->term = 1;
	e->index = 1;
	return e;
}

static bool is_only_voter(const struct raft_group_conf *c, uint64_t id)
{
	unsigned i, voters = 0;
	bool self = false;

	for (i = 0; i < c->n; i++) {
		voters += c->members[i].voter;
		self |= c->members[i].voter && c->members[i].id == id;
	}
	return self && voters == 1;
}

struct boot_log {
	uint64_t first, last;  /* index range passed to libraft */
	struct raft_entry *re; /* the entries in that range */
	struct entry **held;   /* configuration entries, kept while libraft reads them */
	unsigned n_held;
};

static void boot_log_release(struct boot_log *b)
{
	unsigned i;

	for (i = 0; i < b->n_held; i++)
		entry_unref(b->held[i]);
	free(b->held);
	free(b->re);
}

/* Reads the terms of the applied entries, and all later entries, from the journal. */
static int boot_load(struct raft_group *g, const struct raft_group_boot *boot, struct boot_log *b,
		     struct err *e)
{
	static char batch;
	uint64_t i;

	b->re = xcalloc(b->last - b->first + 1, sizeof *b->re);
	for (i = b->first; i <= b->last; i++) {
		struct raft_entry *re = &b->re[i - b->first];
		struct entry *en;
		uint8_t type;

		re->type = RAFT_COMMAND;
		re->batch = &batch;
		if (i <= boot->applied_index) {
			re->term = journal_term(g->journal, g->cfg.shard, i);
			if (!re->term)
				return err_set(
					e, ERR_FAULTY,
					"cannot load the Raft log: the journal has no term for "
					"entry %" PRIu64,
					i);
			continue;
		}
		if (journal_read(g->journal, g->cfg.shard, i, &en, e)) {
			e->code = ERR_FAULTY;
			return err_wrap(e, "cannot read Raft entry %" PRIu64, i);
		}
		type = entry_payload(en)[0];
		re->term = en->term;
		re->buf.base = entry_payload(en) + 1;
		re->buf.len = en->len - 1;
		if (type == RAFT_GROUP_BARRIER)
			re->type = RAFT_BARRIER;
		if (type == RAFT_GROUP_CHANGE) {
			re->type = RAFT_CHANGE;
			if (!conf_valid(re->buf.base, re->buf.len)) {
				entry_unref(en);
				return err_set(
					e, ERR_FAULTY,
					"Raft entry %" PRIu64 " holds an invalid configuration", i);
			}
			changes_add(g, i);
			b->held = xrealloc(b->held, (b->n_held + 1) * sizeof *b->held);
			b->held[b->n_held++] = entry_ref(en);
		}
		raft_cache_append(&g->cache, en);
		raft_cache_evict(&g->cache, i);
		entry_unref(en);
	}
	return 0;
}

/* Verifies that the journal and the applied state agree and leave no gap between them. */
static int boot_check(struct raft_group *g, const struct raft_group_boot *boot,
		      const struct journal_shard *sh, struct err *e)
{
	uint64_t applied = boot->applied_index, term;

	if (sh->faulty)
		return err_set(e, ERR_FAULTY, "%s", sh->fault_reason);
	/* The store is behind the recorded checkpoint, and the journal cannot replay the gap.
	 * This is corruption of the store, not of the journal. */
	if (applied < sh->checkpoint_index && (!sh->first_index || sh->first_index > applied + 1))
		return err_set(e, ERR_CORRUPT,
			       "the store is at index %" PRIu64
			       ", behind its checkpoint at %" PRIu64
			       ", and the journal starts at %" PRIu64,
			       applied, sh->checkpoint_index, sh->first_index);
	if (sh->last_index >= sh->first_index && sh->first_index) {
		if (sh->first_index > applied + 1)
			return err_set(
				e, ERR_FAULTY,
				"Raft entries are missing: the journal starts at index %" PRIu64
				", but the applied index is %" PRIu64,
				sh->first_index, applied);
		if (sh->last_index < applied)
			return err_set(
				e, ERR_FAULTY,
				"Raft entries are missing: the journal ends at index %" PRIu64
				", but the applied index is %" PRIu64,
				sh->last_index, applied);
		term = journal_term(g->journal, g->cfg.shard, applied);
		if (term && term != boot->applied_term)
			return err_set(e, ERR_FAULTY,
				       "entry %" PRIu64 " has term %" PRIu64
				       " in the journal, but term %" PRIu64 " in the store",
				       applied, term, boot->applied_term);
	} else if (applied != sh->checkpoint_index) {
		return err_set(e, ERR_FAULTY,
			       "the journal has no entries, and its checkpoint index %" PRIu64
			       " differs from the applied index %" PRIu64,
			       sh->checkpoint_index, applied);
	}
	if (sh->term < sh->last_term || sh->term < boot->applied_term)
		return err_set(e, ERR_FAULTY,
			       "the stored Raft term %" PRIu64
			       " is lower than the term of the last entry",
			       sh->term);
	return 0;
}

static int boot_start(struct raft_group *g, const struct raft_group_boot *boot, struct err *e)
{
	const struct journal_shard *sh = journal_shard(g->journal, g->cfg.shard);
	static const struct journal_shard none;
	struct raft_snapshot_metadata meta = { 0 };
	struct raft_event ev = { 0 };
	struct boot_log b = { 0 };
	struct raft_entry re1 = { 0 };
	struct raft_group_conf newest;
	struct entry *e1 = NULL;
	bool vote = false, sole_voter, not_member;
	uint64_t applied = boot->applied_index;
	int rv;

	if (!sh || !sh->present)
		sh = &none;
	raft_cache_init(&g->cache, g->cfg.cache_bytes, applied + 1);
	rv = boot_check(g, boot, sh, e);
	if (rv)
		return rv;
	g->applied = g->snap_index = applied;
	g->applied_term = g->snap_term = boot->applied_term;
	ev.type = RAFT_START;
	ev.start.term = sh->term;
	ev.start.voted_for = sh->vote;
	if (sh->last_index >= sh->first_index && sh->first_index) {
		b.first = sh->first_index;
		b.last = sh->last_index;
		rv = boot_load(g, boot, &b, e);
		if (rv) {
			boot_log_release(&b);
			return rv;
		}
		ev.start.start_index = b.first;
		ev.start.entries = b.re;
		ev.start.n_entries = (unsigned)(b.last - b.first + 1);
		if (!applied && b.re[0].type != RAFT_CHANGE) {
			boot_log_release(&b);
			return err_set(e, ERR_FAULTY,
				       "cannot load the Raft log: entry 1 is not a configuration");
		}
		g->durable = b.last;
	} else if (applied) {
		b.last = applied;
		ev.start.start_index = applied + 1;
		g->durable = applied;
	} else if (g->cfg.replica_id) {
		/* A joining replica starts empty and receives its whole log from the leader. */
		ev.start.start_index = 1;
	} else {
		e1 = first_entry(g, boot);
		re1.term = 1;
		re1.type = RAFT_CHANGE;
		re1.buf.base = entry_payload(e1) + 1;
		re1.buf.len = e1->len - 1;
		re1.batch = &re1;
		raft_cache_append(&g->cache, e1);
		changes_add(g, 1);
		ev.start.start_index = 1;
		ev.start.entries = &re1;
		ev.start.n_entries = 1;
		b.last = 1;
		vote = true;
	}
	/* Applied entries are not cached, but the cache must still end at the last index. */
	if (g->cache.last < b.last) {
		g->cache.first = b.last + 1;
		g->cache.last = b.last;
	}
	g->trail_first = ev.start.start_index;
	rv = conf_newest(g, boot, b.n_held ? b.held[b.n_held - 1] : NULL, &newest, e);
	if (rv) {
		boot_log_release(&b);
		return rv;
	}
	if (applied) {
		conf_build(&meta.configuration, boot);
		meta.index = applied;
		meta.term = boot->applied_term;
		meta.configuration_index = boot->conf_index ? boot->conf_index : 1;
		ev.start.metadata = &meta;
	}
	if (!ev.start.term) {
		ev.start.term = 1;
		vote = true;
	}
	/* A sole voter becomes leader immediately, so first persist a new term and its own
	 * vote. This does not apply if that voter is an earlier replica on the same node. */
	sole_voter = is_only_voter(&newest, g->cfg.self);
	not_member = !conf_view_has(&newest, g->cfg.self, g->cfg.replica_id);
	if (sole_voter && !not_member) {
		ev.start.term++;
		ev.start.voted_for = g->cfg.self;
		vote = true;
	} else if (!e1) {
		/* This replica may have acknowledged a leader just before it restarted, so it
		 * grants no votes for one election timeout. */
		g->hold_until_ms = g->now_ms + g->cfg.election_ms;
	}
	g->raft.current_term = ev.start.term;
	g->raft.voted_for = ev.start.voted_for;
	if (vote)
		disk_write(g, true, 0, &e1, e1 ? 1 : 0);
	g->leader_contact_ms = g->now_ms;
	/* A bootstrap replica has been a member since entry 1. */
	g->was_member = !g->cfg.replica_id ||
			conf_view_has(&g->conf, g->cfg.self, g->cfg.replica_id);
	/* libraft compares only node IDs and would elect this non-member. Give it an unused ID
	 * for this step. */
	if (sole_voter && not_member)
		g->raft.id = NODE_ID_LIMIT;
	rv = core_step(g, &ev);
	g->raft.id = g->cfg.self;
	boot_log_release(&b);
	entry_unref(e1);
	if (rv)
		return err_set(e, ERR_FAULTY, "cannot start Raft: %s", raft_strerror(rv));
	update_role(g);
	if (boot->commit_index > g->commit && boot->commit_index <= g->durable &&
	    log_term(g, boot->commit_index) == boot->commit_term) {
		g->raft.commit_index = boot->commit_index;
		update_commit(g);
	}
	return 0;
}

int raft_group_open(struct raft_group **out, const struct raft_group_config *cfg,
		    const struct raft_group_boot *boot, struct journal *journal, struct net *net,
		    struct clock *clock, struct rand *rand, const struct raft_group_ops *ops,
		    void *arg, struct err *e)
{
	struct raft_group *g = xcalloc(1, sizeof *g);
	char addr[24];
	int rv;

	g->cfg = *cfg;
	if (!g->cfg.election_ms)
		g->cfg.election_ms = RAFT_GROUP_ELECTION_MS;
	if (!g->cfg.heartbeat_ms)
		g->cfg.heartbeat_ms = RAFT_GROUP_HEARTBEAT_MS;
	if (!g->cfg.cache_bytes)
		g->cfg.cache_bytes = 2u << 20;
	g->journal = journal;
	g->net = net;
	g->clock = clock;
	g->rand = rand;
	g->ops = ops;
	g->arg = arg;
	g->core = core_state_new();
	g->disk = disk_state_new();
	g->messages = msg_state_new();
	g->reads = reads_new();
	g->transfer = transfer_new();
	g->membership = membership_new();
	group_now(g);
	AZ(raft_init(&g->raft, NULL, NULL, cfg->self, raft_addr(addr, cfg->self)));
	g->raft.tracer = NULL; /* tracing is slow and uses a static buffer */
	g->raft.now = g->now_ms;
	raft_seed(&g->raft, (unsigned)rand_u64(rand));
	raft_set_pre_vote(&g->raft, true);
	raft_set_heartbeat_timeout(&g->raft, g->cfg.heartbeat_ms);
	raft_set_election_timeout(&g->raft, g->cfg.election_ms);
	/* After this timeout libraft requests the snapshot again, which repeats the offer. */
	raft_set_install_snapshot_timeout(&g->raft, 2 * g->cfg.election_ms);
	raft_set_max_inflight_entries(&g->raft, RAFT_GROUP_INFLIGHT_MAX);
	rv = boot_start(g, boot, e);
	if (rv) {
		raft_group_close(g);
		return rv;
	}
	*out = g;
	return 0;
}

void raft_group_close(struct raft_group *g)
{
	raft_close(&g->raft, NULL);
	disk_release(g);
	msg_release(g);
	raft_cache_release(&g->cache);
	free(g->changes);
	free(g->core);
	free(g->reads);
	free(g->transfer);
	free(g->membership);
	free(g);
}
