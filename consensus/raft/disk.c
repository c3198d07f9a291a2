/* Persists Raft state in the journal and reports completed writes to libraft. Bn refers to a
 * libraft bug listed in docs/decisions/0003.
 *
 * - A request holds a vote, a truncation and entries, in that order.
 * - No message is sent while a vote is being written. Entries are written and sent in parallel.
 * - A truncation shortens the requests in flight, so that an old write is never counted for a
 *   new entry at the same index (B13).
 * - A full journal accepts only votes and truncations. Entries then wait here in order, and the
 *   group accepts no more of them. */
#include "base/alloc.h"
#include "base/assert.h"
#include "consensus/raft/raft_impl.h"

#include <stdlib.h>

/* A journal request that persists the output of one step. */
struct disk_req {
	struct list link; /* in group_disk.reqs, oldest first */
	struct journal_req jr;
	struct raft_group *g;
	bool submitted; /* false while it waits for space in the journal */
	bool holds;	/* counts in votes_pending although it has no vote */
	uint64_t first; /* index of entries[0] */
	unsigned count; /* entries that no later truncation has removed */
	unsigned n;	/* length of `entries` */
	struct entry *entries[];
};

struct group_disk {
	struct list reqs;	/* unfinished struct disk_req */
	unsigned votes_pending; /* requests that contain a vote */
	unsigned n_waiting;	/* requests that wait for space in the journal */
	uint64_t retry_ms;	/* when to resubmit the waiting requests */
};

static void req_free(struct disk_req *d)
{
	unsigned i;

	for (i = 0; i < d->n; i++)
		entry_unref(d->entries[i]);
	free(d);
}

/* Reports each durable index to libraft at most once (B12). A candidate has no pending entries. */
static void report_persisted(struct raft_group *g)
{
	struct raft_event ev = { 0 };

	if (g->stopped || g->durable <= g->raft.last_stored)
		return;
	AN(g->raft.state == RAFT_LEADER || g->raft.state == RAFT_FOLLOWER);
	AN(g->durable <= g->cache.last);
	ev.type = RAFT_PERSISTED_ENTRIES;
	ev.persisted_entries.index = g->durable;
	core_step(g, &ev);
}

static void on_disk(struct journal_req *r)
{
	struct disk_req *d = r->arg;
	struct raft_group *g = d->g;

	list_remove(&d->link);
	group_notify(g);
	if (r->has_vote || d->holds)
		g->disk->votes_pending--;
	if (!g->discarded && d->count && d->first + d->count - 1 > g->durable)
		g->durable = d->first + d->count - 1;
	req_free(d);
	if (!g->disk->votes_pending)
		msg_held_flush(g);
	report_persisted(g);
	disk_retry(g);
	transfer_poll(g);
}

static struct disk_req *req_new(struct raft_group *g, struct entry *const *entries, unsigned n)
{
	struct disk_req *d = xcalloc(1, sizeof *d + n * sizeof(struct entry *));
	unsigned i;

	d->g = g;
	d->n = d->count = n;
	d->first = n ? entries[0]->index : 0;
	for (i = 0; i < n; i++)
		d->entries[i] = entry_ref(entries[i]);
	d->jr.shard = g->cfg.shard;
	d->jr.entries = d->entries;
	d->jr.n_entries = n;
	d->jr.cb = on_disk;
	d->jr.arg = d;
	return d;
}

static void req_vote(struct raft_group *g, struct disk_req *d)
{
	d->jr.has_vote = true;
	d->jr.term = raft_current_term(&g->raft);
	d->jr.vote = raft_voted_for(&g->raft);
	g->disk->votes_pending++;
}

/* A vote without entries is accepted even by a full journal, so an error here is fatal. */
static void vote_submit(struct raft_group *g, struct disk_req *d)
{
	d->submitted = true;
	list_prepend(&g->disk->reqs, &d->link);
	if (journal_submit(g->journal, &d->jr))
		group_fail(g, "cannot write a vote to the journal");
}

/* Submits the truncation of a request that a full journal rejected. The truncated entries may
 * be the ones that fill the journal. */
static void truncation_submit(struct raft_group *g, struct disk_req *d)
{
	struct disk_req *t = req_new(g, NULL, 0);

	t->jr.truncate_from = d->jr.truncate_from;
	d->jr.truncate_from = 0;
	t->submitted = true;
	list_prepend(&g->disk->reqs, &t->link);
	if (journal_submit(g->journal, &t->jr))
		group_fail(g, "cannot write a truncation to the journal");
}

void disk_retry(struct raft_group *g)
{
	/* A frozen group starts no writes. */
	while (g->disk->n_waiting && !g->frozen) {
		struct disk_req *d = NULL;

		LIST_FOREACH(it, &g->disk->reqs) {
			d = container_of(it, struct disk_req, link);
			if (!d->submitted)
				break;
		}
		AN(d && !d->submitted);
		if (journal_submit(g->journal, &d->jr)) {
			if (d->jr.truncate_from)
				truncation_submit(g, d);
			/* Store an absolute deadline, so that incoming messages cannot postpone
			 * it. */
			g->disk->retry_ms = g->now_ms + GROUP_DISK_RETRY_MS;
			return;
		}
		d->submitted = true;
		g->disk->n_waiting--;
	}
}

/* Returns how many of the entries fit into one journal request. */
static unsigned req_fit(const struct raft_group *g, struct entry *const *entries, unsigned n)
{
	uint64_t max = journal_request_max(g->journal), bytes = 0;
	unsigned i;

	for (i = 0; i < n; i++) {
		bytes += entries[i]->rec_len;
		if (i && bytes > max)
			break;
	}
	return i;
}

void disk_write(struct raft_group *g, bool vote, uint64_t truncate_from,
		struct entry *const *entries, unsigned n)
{
	struct disk_req *d;
	unsigned at, k;

	if (truncate_from) {
		LIST_FOREACH(it, &g->disk->reqs) {
			d = container_of(it, struct disk_req, link);
			if (d->count && d->first + d->count > truncate_from)
				d->count = d->first >= truncate_from ?
						   0 :
						   (unsigned)(truncate_from - d->first);
		}
		if (g->durable >= truncate_from)
			g->durable = truncate_from - 1;
	}
	/* A vote must not wait behind entries for which the journal has no space. */
	if (vote && g->disk->n_waiting) {
		d = req_new(g, NULL, 0);
		req_vote(g, d);
		vote_submit(g, d);
		vote = false;
	}
	if (!vote && !truncate_from && !n)
		return;
	k = req_fit(g, entries, n);
	d = req_new(g, entries, k);
	if (vote)
		req_vote(g, d);
	d->jr.truncate_from = truncate_from;
	list_append(&g->disk->reqs, &d->link);
	g->disk->n_waiting++;
	for (at = k; at < n; at += k) {
		struct disk_req *next;

		k = req_fit(g, entries + at, n - at);
		next = req_new(g, entries + at, k);
		list_append(&g->disk->reqs, &next->link);
		g->disk->n_waiting++;
	}
	disk_retry(g);
	if (!d->submitted && vote) {
		/* The journal is full, so write the vote separately. */
		struct disk_req *v = req_new(g, NULL, 0);

		v->jr.has_vote = true;
		v->jr.term = d->jr.term;
		v->jr.vote = d->jr.vote;
		d->jr.has_vote = false;
		/* libraft takes the initial configuration for durable, and would acknowledge it. */
		d->holds = d->first == 1 && !g->cfg.replica_id;
		g->disk->votes_pending += d->holds;
		vote_submit(g, v);
	}
}

uint64_t raft_group_durable_index(const struct raft_group *g)
{
	return g->durable;
}

bool raft_group_is_idle(const struct raft_group *g)
{
	LIST_FOREACH(it, &g->disk->reqs)
		if (container_of(it, struct disk_req, link)->submitted)
			return false;
	return true;
}

uint64_t disk_deadline_ms(const struct raft_group *g)
{
	return g->disk->n_waiting ? g->disk->retry_ms : UINT64_MAX;
}

bool disk_is_full(const struct raft_group *g)
{
	return g->disk->n_waiting > 0;
}

bool disk_is_writing_vote(const struct raft_group *g)
{
	return g->disk->votes_pending > 0;
}

bool disk_is_idle(const struct raft_group *g)
{
	return list_empty(&g->disk->reqs);
}

struct group_disk *disk_state_new(void)
{
	struct group_disk *disk = xcalloc(1, sizeof *disk);

	list_init(&disk->reqs);
	return disk;
}

void disk_release(struct raft_group *g)
{
	struct list *it;

	while ((it = list_pop(&g->disk->reqs)))
		req_free(container_of(it, struct disk_req, link));
	free(g->disk);
}
