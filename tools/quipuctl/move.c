/* shard move, leaders balance: what an operator asks for by name. */
#include "base/clock.h"
#include "base/conf.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define AGAIN_MS 5000 /* a new leader of shard 0 has not heard of it */

/* ---- a move --------------------------------------------------------------------------- */

struct move {
	uint64_t shard, from, to;
	uint64_t begun_ms, asked_ms;
	uint64_t first;	   /* entries that the new replica had when it was seen first */
	uint64_t first_ms; /* 0: not seen */
	const char *stage; /* said last */
};

static json_t *request(const struct move *m)
{
	return json_pack("{s:s,s:I,s:I,s:I}", "verb", "shard-move", "shard", (json_int_t)m->shard,
			 "from", (json_int_t)m->from, "to", (json_int_t)m->to);
}

static const json_t *member(const json_t *s, uint64_t id)
{
	const json_t *m;
	size_t i;

	json_array_foreach(json_object_get(s, "members"), i, m)
		if (ctl_u(m, "id") == id)
			return m;
	return NULL;
}

static void say(struct move *m, const char *stage)
{
	if (m->stage == stage)
		return;
	if (m->stage)
		ctl_bar_end();
	m->stage = stage;
	fprintf(stderr, "shard %" PRIu64 ": %s\n", m->shard, stage);
}

/* s: the shard, as "places" has it.  True: it is where it should be. */
static bool look(const struct ctl *c, struct move *m, const json_t *s, uint64_t now_ms)
{
	const json_t *to = member(s, m->to), *from = member(s, m->from);
	const json_t *leader = member(s, ctl_u(s, "leader"));
	bool voter = json_is_true(json_object_get(to, "voter"));

	if (voter && !from && leader)
		return true;
	if (c->json)
		return false;
	if (!leader) {
		say(m, "no leader answers");
	} else if (!to) {
		say(m, "an empty replica is made");
	} else if (voter) {
		say(m, ctl_u(s, "leader") == m->from ? "the leadership is handed over" :
						       "the old replica is removed");
	} else {
		say(m, "the new replica gets the log");
		if (!m->first_ms) {
			m->first_ms = now_ms;
			m->first = ctl_u(to, "match");
		}
		ctl_bar("entries", ctl_u(to, "match"), ctl_u(leader, "match"), m->first,
			now_ms - m->first_ms);
	}
	return false;
}

static int ask_again(struct ctl *c, struct move *m, uint64_t now_ms)
{
	json_t *o, *again = request(m);
	int rv;

	json_object_set_new(again, "again", json_true());
	m->asked_ms = now_ms;
	rv = ctl_call(c, again, &o);
	if (!rv)
		json_decref(o);
	return rv;
}

static int move_wait(struct ctl *c, struct move *m)
{
	m->begun_ms = m->asked_ms = clock_ms(&clock_real);
	for (;;) {
		json_t *o, *places = ctl_request("places");
		uint64_t now_ms;
		bool done;
		int rv;

		json_object_set_new(places, "shard", json_integer((json_int_t)m->shard));
		rv = ctl_call(c, places, &o);
		if (rv)
			return rv;
		now_ms = clock_ms(&clock_real);
		done = look(c, m, json_array_get(json_object_get(o, "shards"), 0), now_ms);
		if (done && c->json)
			return ctl_print(o);
		json_decref(o);
		if (done) {
			if (m->stage)
				ctl_bar_end();
			printf("shard %" PRIu64 " is on node %" PRIu64 " instead of node %" PRIu64
			       ", after %.1f s\n",
			       m->shard, m->to, m->from, (double)(now_ms - m->begun_ms) / 1000);
			return CTL_OK;
		}
		if (now_ms - m->asked_ms >= AGAIN_MS)
			rv = ask_again(c, m, now_ms);
		if (rv)
			return rv;
		ctl_nap();
	}
}

int ctl_shard_move(struct ctl *c)
{
	struct move m = { 0 };
	json_t *o;
	int rv;

	if (!ctl_number("SHARD", c->args[0], 0, 65535, &m.shard) ||
	    !ctl_number("FROM", c->args[1], 1, CONF_NODE_MAX, &m.from) ||
	    !ctl_number("TO", c->args[2], 1, CONF_NODE_MAX, &m.to))
		return CTL_USAGE;
	if (m.from == m.to)
		return cli_usage_error("shard move: FROM and TO are the same node");
	o = request(&m);
	if (c->dry_run) {
		json_object_set_new(o, "dry_run", json_true());
		return ctl_dry_run(c, o);
	}
	rv = ctl_call(c, o, &o);
	if (rv)
		return rv;
	if (c->wait) {
		json_decref(o);
		return move_wait(c, &m);
	}
	if (c->json)
		return ctl_print(o);
	json_decref(o);
	printf("asked; `quipuctl shard replicas %" PRIu64 "` shows how far it is\n", m.shard);
	return CTL_OK;
}

/* ---- leaderships ------------------------------------------------------------------------ */

static json_t *balance_plan(void)
{
	json_t *o = ctl_request("leaders-balance");

	json_object_set_new(o, "dry_run", json_true());
	return o;
}

/* Until no hand-over would make it more even, twice in a row. */
static int balance_wait(struct ctl *c)
{
	uint64_t begun = clock_ms(&clock_real), asked = begun, all = 0, left, quiet = 0;
	json_t *o = NULL;
	int rv;

	while (quiet < 2) {
		json_decref(o);
		rv = ctl_call(c, balance_plan(), &o);
		if (rv)
			return rv;
		left = ctl_u(o, "total");
		quiet = left || ctl_u(o, "unknown") ? 0 : quiet + 1;
		if (left > all)
			all = left;
		if (!c->json)
			ctl_bar("hand-overs", all - left, all, 0, clock_ms(&clock_real) - begun);
		if (clock_ms(&clock_real) - asked >= AGAIN_MS && left) {
			json_decref(o);
			o = NULL;
			rv = ctl_call(c, ctl_request("leaders-balance"), &o);
			if (rv)
				return rv;
			asked = clock_ms(&clock_real);
		}
		if (quiet < 2)
			ctl_nap();
	}
	if (c->json)
		return ctl_print(o);
	ctl_bar_end();
	json_decref(o);
	puts("leaderships are even");
	return CTL_OK;
}

int ctl_leaders_balance(struct ctl *c)
{
	json_t *o;
	int rv;

	if (c->dry_run)
		return ctl_dry_run(c, balance_plan());
	rv = ctl_call(c, ctl_request("leaders-balance"), &o);
	if (rv)
		return rv;
	if (!c->wait && c->json)
		return ctl_print(o);
	json_decref(o);
	if (c->wait)
		return balance_wait(c);
	puts("asked; `quipuctl leaders` shows who leads");
	return CTL_OK;
}
