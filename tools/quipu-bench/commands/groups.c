/* groups: one chat group of many members, all connected.  A member writes; every other
 * one has it when its own shard has appended the copy and the gateway has sent it.
 *
 *	alone   the next message is sent when the last member has the one before
 *	load    so many messages are under way at one time
 *	append  the same, but all save the senders are away: what the fan-out costs by
 *	        itself.  In the end they come and have it all
 *
 * `appended` is from the group's own record to a member's copy, by the time in both, so
 * in whole milliseconds and by the clocks of two nodes. */
#include "base/alloc.h"
#include "tools/quipu-bench/setup.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MEMBERS 1024
#define SENDERS 8
#define LIVE_MS 60000
#define DRAIN_MS 30000
#define OPEN_MAX 1024 /* messages whose copies are counted */

/* One message, by its tag. */
struct told {
	uint64_t start_us, time_ms; /* time_ms: of the group's record; 0: no ack yet */
	uint64_t last_ms;	    /* latest copy so far */
	unsigned copies;
};

struct group_load {
	const struct options *o;
	struct fleet f;
	struct servers v;
	struct user *users;
	struct peer *peers;
	unsigned n, here, inflight, open; /* here: members that are connected */
	uint32_t bytes;
	uint64_t next_tag, sent, acked, copies, done;
	struct groupstate state;
	struct told *told; /* by tag % OPEN_MAX */
	uint8_t *pool;
	bool stop, measure, late; /* late: those who were away read what they missed */
	uint64_t window_copies, window_done;
	struct hist ack, appended, all;
};

static int group_make(struct group_load *l, struct err *e)
{
	struct user owner = l->users[0];
	struct sign_key identity;
	int rv;

	owner.token = l->peers[0].token;
	rv = setup_identity(l->f.names[0], &owner, &identity, e);
	return rv ? rv :
		    setup_group(l->f.names[0], &owner, &identity, l->users + 1, l->n - 1, &l->state,
				e);
}

/* ---- messages --------------------------------------------------------------------- */

static void say(struct group_load *l, struct peer *p)
{
	struct told *t = &l->told[l->next_tag % OPEN_MAX];

	*t = (struct told){ .start_us = bench_now_us() };
	l->open++;
	l->sent++;
	p->gepoch = l->state.epoch;
	p->last_to_seq = peer_send(p, l->state.group, p->last_to_seq,
				   bench_body(l->pool, l->next_tag), l->bytes, l->next_tag);
	l->next_tag++;
}

static void pump(struct group_load *l)
{
	unsigned i;

	for (i = 0; i < SENDERS && i < l->n && l->open < l->inflight && !l->stop; i++) {
		struct peer *p = &l->peers[(l->next_tag + i) % (l->n < SENDERS ? l->n : SENDERS)];

		if (peer_can_send(p) && l->next_tag < l->done + OPEN_MAX)
			say(l, p);
	}
}

static void look(struct group_load *l, struct told *t)
{
	if (!t->time_ms || t->copies < l->here)
		return;
	if (l->measure) {
		l->window_done++;
		hist_add(&l->all, l->f.now_us - t->start_us);
		hist_add(&l->appended,
			 t->last_ms > t->time_ms ? (t->last_ms - t->time_ms) * 1000 : 0);
	}
	l->open--;
	l->done++;
	pump(l);
}

static void on_ack(struct peer *p, struct peer_send *s, const struct wire *w)
{
	struct group_load *l = p->fleet->arg;
	struct told *t = &l->told[s->tag % OPEN_MAX];

	l->acked++;
	if (!w)
		return;
	if (l->measure)
		hist_add(&l->ack, p->fleet->now_us - s->start_us);
	t->time_ms = w->u[W_TIME];
	look(l, t);
}

static void on_deliver(struct peer *p, const struct wire *w)
{
	struct group_load *l = p->fleet->arg;
	struct told *t;
	uint64_t tag;

	if (!fleet_tag(&l->f, w->b[W_MID], &tag))
		return; /* the group's changes */
	t = &l->told[tag % OPEN_MAX];
	l->copies++;
	if (l->late)
		return;
	l->window_copies += l->measure;
	t->copies++;
	if (w->u[W_TIME] > t->last_ms)
		t->last_ms = w->u[W_TIME];
	look(l, t);
}

/* ---- runs ------------------------------------------------------------------------- */

static int dial(struct group_load *l, struct err *e)
{
	unsigned i;

	for (i = 0; i < l->here; i++)
		if (l->peers[i].state == PEER_OFF)
			peer_dial(&l->peers[i]);
	if (!fleet_wait_live(&l->f, l->here, LIVE_MS))
		return err_set(e, ERR_TIMEOUT, "%u of %u members are live: %s", l->f.live, l->here,
			       l->f.stats.last_error);
	return 0;
}

static int prepare(struct group_load *l, struct err *e)
{
	unsigned i;
	int rv = fleet_init(&l->f, l->o->gateways, l->o->window, e);

	if (!rv)
		rv = servers_open(&l->v, l->o, e);
	if (rv)
		return rv;
	l->f.on_ack = on_ack;
	l->f.on_deliver = on_deliver;
	l->f.arg = l;
	l->users = xcalloc(l->n, sizeof *l->users);
	rv = users_make(l->o, l->users, l->n, e);
	if (rv)
		return rv;
	l->peers = xcalloc(l->n, sizeof *l->peers);
	l->told = xcalloc(OPEN_MAX, sizeof *l->told);
	l->pool = bench_pool(l->bytes, 1);
	for (i = 0; i < l->n; i++) {
		peer_init(&l->peers[i], &l->f, l->users[i].account, l->users[i].device,
			  l->users[i].token, i);
		l->users[i].token = NULL;
	}
	rv = group_make(l, e);
	if (rv)
		return rv;
	return dial(l, e);
}

static void turns(struct group_load *l, uint64_t ms, bool until_done)
{
	uint64_t end = bench_now_us() + ms * 1000;

	while (bench_now_us() < end && !(until_done && l->done == l->sent))
		fleet_turn(&l->f, 10);
}

static int run(struct group_load *l, unsigned inflight)
{
	struct report r;
	struct err e = { 0 };
	double s;
	uint64_t t0;

	report_init(&r, l->o, "groups");
	report_u64(&r, "members", l->n);
	report_u64(&r, "connected", l->here);
	report_u64(&r, "in_flight", inflight);
	report_u64(&r, "body_bytes", l->bytes);
	l->inflight = inflight;
	l->stop = false;
	hist_clear(&l->ack);
	hist_clear(&l->appended);
	hist_clear(&l->all);
	l->window_copies = l->window_done = 0;
	pump(l);
	turns(l, 1000, false);
	servers_mark(&l->v);
	t0 = bench_now_us();
	l->measure = true;
	turns(l, l->o->seconds * 1000ull, false);
	l->measure = false;
	s = (double)(bench_now_us() - t0) / 1e6;
	servers_sample(&l->v);
	l->stop = true;
	turns(l, DRAIN_MS, true);
	if (l->here < l->n) {
		l->window_copies = l->window_done * l->n;
		l->late = true;
		l->here = l->n;
		if (dial(l, &e))
			report_fail(&r, "%s", e.msg);
		t0 = bench_now_us();
		while (l->copies < l->sent * l->n && bench_now_us() < t0 + DRAIN_MS * 1000ull)
			fleet_turn(&l->f, 10);
	}
	report_real(&r, "seconds", s);
	report_real(&r, "messages_per_s", (double)l->window_done / s);
	report_real(&r, "copies_per_s", (double)l->window_copies / s);
	report_hist(&r, "ack", &l->ack);
	report_hist(&r, "appended", &l->appended);
	report_hist(&r, "last_member", &l->all);
	report_ground(&r, &l->v, l->window_copies);
	if (l->done != l->sent || l->copies != l->sent * l->n || l->f.stats.refused)
		report_fail(&r,
			    "%" PRIu64 " sent, %" PRIu64 " with all, %" PRIu64 " copies, %" PRIu64
			    " refused: %s",
			    l->sent, l->done, l->copies, l->f.stats.refused, l->f.stats.last_error);
	if (l->f.stats.holes)
		report_fail(&r, "%" PRIu64 " holes in inboxes", l->f.stats.holes);
	return report_end(&r);
}

int bench_groups(const struct options *o)
{
	struct group_load *l = xcalloc(1, sizeof *l);
	struct err e = { 0 };
	unsigned i;
	int rv;

	l->o = o;
	l->n = o->connections ? o->connections : MEMBERS;
	if (l->n > GROUPSTATE_MEMBERS_MAX)
		l->n = GROUPSTATE_MEMBERS_MAX;
	l->here = o->only && !strcmp(o->only, "append") && l->n > SENDERS ? SENDERS : l->n;
	l->bytes = o->bytes ? o->bytes : 256;
	if (prepare(l, &e)) {
		struct report r;

		report_init(&r, o, "groups");
		report_fail(&r, "%s", e.msg);
		rv = report_end(&r);
	} else {
		rv = o->inflight || l->here < l->n ? 0 : run(l, 1);
		rv |= run(l, o->inflight ? o->inflight : 64);
	}
	for (i = 0; l->peers && i < l->n; i++)
		peer_release(&l->peers[i]);
	if (l->users)
		users_free(l->users, l->n);
	fleet_release(&l->f);
	servers_close(&l->v);
	free(l->peers);
	free(l->told);
	free(l->pool);
	free(l);
	return rv;
}
