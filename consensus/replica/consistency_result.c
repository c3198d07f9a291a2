/* Evaluates the responses of a consistency check, and encodes its peer messages. */
#include "consensus/replica/consistency.h"

#include <string.h>

/* ---- Evaluation -------------------------------------------------------------------------- */

static bool same_log(const struct store_roots *a, const struct store_roots *b)
{
	return a->leaves == b->leaves && !memcmp(a->root, b->root, 32) &&
	       !memcmp(a->chain, b->chain, 32);
}

static bool same_rows(const struct store_roots *a, const struct store_roots *b)
{
	return a->layout == b->layout && a->digest == b->digest;
}

/* Row digests are comparable only between stores with the same layout. */
static bool rows_conflict(const struct store_roots *a, const struct store_roots *b)
{
	return a->layout == b->layout && a->digest != b->digest;
}

/* Returns the index of a voter that has the most common log, or p->n if no voter responded. If
 * `log` is not NULL, finds the most common rows among the voters with that log instead. *votes
 * receives the number of voters that agree. */
static unsigned find_plurality(const struct compare_poll *p, const struct store_roots *log,
			       unsigned *votes)
{
	unsigned best = p->n, i, k, n;

	*votes = 0;
	for (i = 0; i < p->n; i++) {
		const struct store_roots *a = &p->of[i].roots;

		if (!p->of[i].told || !p->of[i].voter || (log && !same_log(a, log)))
			continue;
		for (k = n = 0; k < p->n; k++)
			n += p->of[k].told && p->of[k].voter && same_log(&p->of[k].roots, a) &&
			     (!log || same_rows(&p->of[k].roots, a));
		if (n > *votes) {
			*votes = n;
			best = i;
		}
	}
	return best;
}

/* Returns true if two voters with the given log have conflicting rows. */
static bool any_rows_conflict(const struct compare_poll *p, const struct store_roots *log)
{
	unsigned i, k;

	for (i = 0; i < p->n; i++)
		for (k = 0; k < i; k++)
			if (p->of[i].told && p->of[k].told && p->of[i].voter && p->of[k].voter &&
			    same_log(&p->of[i].roots, log) && same_log(&p->of[k].roots, log) &&
			    rows_conflict(&p->of[i].roots, &p->of[k].roots))
				return true;
	return false;
}

void compare_judge(const struct compare_poll *p, struct compare_result *out)
{
	const struct store_roots *log, *rows = NULL;
	unsigned voters = 0, missing = 0, quorum, votes, best, i;

	memset(out, 0, sizeof *out);
	for (i = 0; i < p->n; i++) {
		voters += p->of[i].voter;
		missing += p->of[i].voter && !p->of[i].told;
		if (!p->of[i].told)
			out->silent |= 1ull << p->of[i].id;
	}
	quorum = voters / 2 + 1;
	best = find_plurality(p, NULL, &votes);
	if (best == p->n || votes < quorum) {
		out->split = best < p->n && votes + missing < quorum;
		for (i = 0; i < p->n && out->split; i++)
			if (p->of[i].told)
				out->differ |= 1ull << p->of[i].id;
		return;
	}
	log = &p->of[best].roots;
	best = find_plurality(p, log, &votes);
	if (votes >= quorum)
		rows = &p->of[best].roots;
	else
		out->split = !missing && any_rows_conflict(p, log);
	for (i = 0; i < p->n; i++) {
		const struct store_roots *r = &p->of[i].roots;

		if (!p->of[i].told)
			continue;
		if (!same_log(r, log) || (rows && rows_conflict(r, rows)) || out->split)
			out->differ |= 1ull << p->of[i].id;
		else
			out->same |= 1ull << p->of[i].id;
	}
}

/* ---- Encoding ---------------------------------------------------------------------------- */

void compare_roots_put(struct buf *b, const struct compare_roots *r)
{
	buf_u32(b, r->shard);
	buf_u64(b, r->run);
	buf_u8(b, r->past);
	buf_u64(b, r->roots.index);
	buf_u64(b, r->roots.leaves);
	buf_u64(b, r->roots.digest);
	buf_u64(b, r->roots.layout);
	buf_put(b, r->roots.root, 32);
	buf_put(b, r->roots.chain, 32);
}

bool compare_roots_get(struct compare_roots *r, struct cursor *c)
{
	const uint8_t *p;
	uint8_t past;

	memset(r, 0, sizeof *r);
	r->shard = cursor_u32(c);
	r->run = cursor_u64(c);
	past = cursor_u8(c);
	r->past = past;
	r->roots.index = cursor_u64(c);
	r->roots.leaves = cursor_u64(c);
	r->roots.digest = cursor_u64(c);
	r->roots.layout = cursor_u64(c);
	p = cursor_bytes(c, 64);
	if (!cursor_done(c) || past > 1)
		return false;
	memcpy(r->roots.root, p, 32);
	memcpy(r->roots.chain, p + 32, 32);
	return true;
}

void compare_result_put(struct buf *b, const struct compare_result *r)
{
	buf_u64(b, r->index);
	buf_u64(b, r->same);
	buf_u64(b, r->differ);
	buf_u64(b, r->silent);
	buf_u8(b, r->split);
}

bool compare_result_get(struct compare_result *r, struct cursor *c)
{
	uint8_t split;

	memset(r, 0, sizeof *r);
	r->index = cursor_u64(c);
	r->same = cursor_u64(c);
	r->differ = cursor_u64(c);
	r->silent = cursor_u64(c);
	split = cursor_u8(c);
	r->split = split;
	return cursor_done(c) && split <= 1;
}
