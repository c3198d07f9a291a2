/* Fuzzes one replica of a three-node Raft group with arbitrary messages from its peers. The input
 * is a script of raw messages, well-formed messages with terms and indexes close to the replica's
 * own, timeouts, submissions, leadership transfers, checkpoints and restarts.
 *
 * The term and commit index must not decrease, and the replica must vote at most once per term,
 * even across restarts. An acknowledged entry must be durable, or must have been durable in the
 * term of the acknowledgement, because a later leader can truncate it while the response is
 * queued. If a peer contradicts a committed entry, the replica stops and is restarted. */
#include "base/assert.h"
#include "base/cursor.h"
#include "base/server/logf.h"
#include "tests/lib/raft_fixture.h"

#include <string.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { STEPS_MAX = 400, TERMS_MAX = 8192 };

struct script {
	struct raft_fixture fixture;
	uint64_t term, commit;
	uint8_t vote_in[TERMS_MAX];
	uint64_t durable_in[TERMS_MAX];
};

static void no_log(void *arg, const char *line)
{
	(void)arg;
	(void)line;
}

static void record_vote(struct script *s, uint64_t term, uint64_t peer)
{
	AN(term < TERMS_MAX);
	AN(!s->vote_in[term] || s->vote_in[term] == peer);
	s->vote_in[term] = (uint8_t)peer;
}

static void check_invariants(struct script *s)
{
	struct raft_group *g = s->fixture.g;
	uint64_t term = raft_current_term(&g->raft);
	unsigned i;

	AN(term < TERMS_MAX);
	if (s->durable_in[term] < g->durable)
		s->durable_in[term] = g->durable;
	for (i = 0; i < s->fixture.n_sent; i++) {
		const struct sent_msg *m = &s->fixture.sent[i];

		if (m->kind == GM_VOTE_RESULT && m->flags == FLAG_GRANTED)
			record_vote(s, m->term, m->peer);
		if (m->kind == GM_VOTE && !(m->flags & FLAG_PRE_VOTE))
			record_vote(s, m->term, s->fixture.self);
		if (m->kind == GM_APPEND_RESULT && !m->rejected) {
			AN(m->term <= term);
			AN(m->last <= g->durable || m->last <= s->durable_in[m->term]);
		}
	}
	fixture_clear_sent(&s->fixture);
	AN(term >= s->term);
	AN(g->commit >= s->commit);
	AN(g->applied <= g->commit && g->applied <= g->durable);
	AN(g->durable <= g->cache.last || g->stopped);
	s->term = term;
	s->commit = g->commit;
}

/* Restarts the replica and resets the expected term and commit index, which need not have been
 * durable. The recorded votes still apply. */
static void restart(struct script *s)
{
	fixture_restart(&s->fixture);
	s->term = raft_current_term(&s->fixture.g->raft);
	s->commit = 1;
}

/* Returns a number from n - 8 to n + 7, clamped at 0. */
static uint64_t value_near(struct cursor *c, uint64_t n)
{
	uint8_t d = cursor_u8(c) % 16;

	return n + d >= 8 ? n + d - 8 : 0;
}

static void inject_raw(struct script *s, struct cursor *c, uint64_t from)
{
	size_t n = cursor_u8(c);
	struct err e = { 0 };
	const uint8_t *p;

	if (n > cursor_left(c))
		n = cursor_left(c);
	p = cursor_bytes(c, n);
	/* Skip terms that would overflow the arrays in struct script. */
	if (n >= 9 && get_u64(p + 1) >= TERMS_MAX - 16)
		return;
	if (p)
		raft_group_receive(s->fixture.g, from, p, n, &e);
}

static void inject_scripted_append(struct script *s, struct cursor *c, uint64_t from)
{
	uint64_t term = value_near(c, s->term), prev = value_near(c, s->fixture.g->cache.last);
	uint64_t prev_term = log_term(s->fixture.g, prev);
	uint64_t commit = value_near(c, s->commit), terms[4];
	unsigned i, n = cursor_u8(c);

	/* Use the true term of the previous entry unless the script asks for another. */
	if (n & 0x80 || (prev && !prev_term))
		prev_term = value_near(c, s->term);
	for (i = 0; i < n % 5; i++)
		terms[i] = n & 0x40 ? prev_term : term;
	inject_append(&s->fixture, from, term, prev, prev_term, commit, n % 5, terms, NULL);
}

static void step(struct script *s, struct cursor *c)
{
	uint8_t op = cursor_u8(c);
	uint64_t from = 2 + (op >> 4 & 1), term, last;
	struct raft_fixture *r = &s->fixture;

	switch (op & 15) {
	case 0:
		inject_raw(s, c, from);
		break;
	case 1:
	case 2:
	case 3:
		inject_scripted_append(s, c, from);
		break;
	case 4:
	case 5:
		term = value_near(c, s->term);
		last = value_near(c, r->g->cache.last);
		inject_ack(r, from, term, op & 0x20 ? last + 1 : 0, last);
		break;
	case 6:
		term = value_near(c, s->term);
		last = value_near(c, r->g->cache.last);
		inject_vote(r, from, term, last, value_near(c, s->term), op >> 5 & 3);
		break;
	case 7:
		inject_vote_result(r, from, value_near(c, s->term), op >> 5 & 3);
		break;
	case 8:
		term = value_near(c, s->term);
		inject_timeout_now(r, from, term, r->g->cache.last, value_near(c, s->term));
		break;
	case 9:
		fixture_next_timeout(r);
		break;
	case 10:
		if (r->role == RAFT_GROUP_LEADER)
			fixture_submit(r, 1 + op % 7);
		break;
	case 11:
		raft_group_transfer(r->g, from);
		break;
	case 12:
		if (!r->g->stopped)
			raft_group_checkpointed(r->g, r->applied, log_term(r->g, r->applied));
		break;
	case 13:
		raft_group_peer_down(r->g, from);
		raft_group_peer_up(r->g, from);
		break;
	case 14:
		restart(s);
		break;
	default:
		fixture_run_ms(r, op >> 4);
		break;
	}
	if (r->g->stopped)
		restart(s);
	fixture_poll(r);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static struct script s;
	struct cursor c = cursor_of(data, size);
	unsigned steps = 0;

	log_set_sink(no_log, NULL);
	memset(&s, 0, sizeof s);
	fixture_open(&s.fixture, 3);
	check_invariants(&s);
	while (cursor_left(&c) && steps++ < STEPS_MAX && s.term < TERMS_MAX / 2) {
		step(&s, &c);
		check_invariants(&s);
	}
	fixture_close(&s.fixture);
	return 0;
}
