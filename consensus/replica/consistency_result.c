/* Evaluates a consistency check, in which the replicas of a shard report hashes of their records
 * and key-value rows at the same applied index. This file finds the replicas that differ from a
 * majority of the voters, and encodes the check's peer messages. */
#include "consensus/replica/consistency.h"

#include <string.h>

#define TABLE "consensus/replica/consistency.tbl"
#include "base/codec/schema_define.inc"

static bool same_log(const struct store_roots *a, const struct store_roots *b)
{
	return a->leaves == b->leaves && !memcmp(a->root, b->root, 32) &&
	       !memcmp(a->chain, b->chain, 32);
}

static bool same_rows(const struct store_roots *a, const struct store_roots *b)
{
	return a->digest == b->digest;
}

/* Returns the index of a voter that has the most common log, or p->n if no voter responded. If
 * `log` is not NULL, finds the most common rows among the voters with that log instead. *votes
 * receives the number of voters that agree. */
static unsigned find_plurality(const struct consistency_poll *p, const struct store_roots *log,
			       unsigned *votes)
{
	unsigned best = p->n, i, k, n;

	*votes = 0;
	for (i = 0; i < p->n; i++) {
		const struct store_roots *a = &p->replicas[i].roots;

		if (!p->replicas[i].responded || !p->replicas[i].voter ||
		    (log && !same_log(a, log)))
			continue;
		for (k = n = 0; k < p->n; k++)
			n += p->replicas[k].responded && p->replicas[k].voter &&
			     same_log(&p->replicas[k].roots, a) &&
			     (!log || same_rows(&p->replicas[k].roots, a));
		if (n > *votes) {
			*votes = n;
			best = i;
		}
	}
	return best;
}

void consistency_evaluate(const struct consistency_poll *p, struct consistency_result *out)
{
	const struct store_roots *log, *rows = NULL;
	unsigned voters = 0, missing = 0, quorum, votes, best, i;

	memset(out, 0, sizeof *out);
	for (i = 0; i < p->n; i++) {
		voters += p->replicas[i].voter;
		missing += p->replicas[i].voter && !p->replicas[i].responded;
		if (!p->replicas[i].responded)
			node_set_add(&out->unresponsive, p->replicas[i].id);
	}
	quorum = voters / 2 + 1;
	best = find_plurality(p, NULL, &votes);
	if (best == p->n || votes < quorum) {
		out->diverged = best < p->n && votes + missing < quorum;
		for (i = 0; i < p->n && out->diverged; i++)
			if (p->replicas[i].responded)
				node_set_add(&out->differ, p->replicas[i].id);
		return;
	}
	log = &p->replicas[best].roots;
	best = find_plurality(p, log, &votes);
	if (votes >= quorum)
		rows = &p->replicas[best].roots;
	else
		out->diverged = !missing;
	for (i = 0; i < p->n; i++) {
		const struct store_roots *r = &p->replicas[i].roots;

		if (!p->replicas[i].responded)
			continue;
		if (!same_log(r, log) || (rows && !same_rows(r, rows)) || out->diverged)
			node_set_add(&out->differ, p->replicas[i].id);
		else
			node_set_add(&out->same, p->replicas[i].id);
	}
}
