/* The quipuctl commands "shard move" and "shard balance". Both submit a request to the placement
 * controller and, with --wait, poll until it has been carried out. */
#include "base/clock.h"
#include "tools/quipuctl/cluster/plan.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>

/* ---- Moving a replica -------------------------------------------------------------------- */

struct move {
	uint64_t shard, from, to;
	uint64_t epoch; /* of a node table that is at least as new as the request */
	uint64_t started_ms;
	uint64_t first_match; /* match index of the new replica when it was first observed */
	uint64_t first_ms;    /* time of that observation, or 0 */
	const char *stage;    /* the stage that was printed last */
};

static json_t *build_move_request(const struct move *m)
{
	return json_pack("{s:s,s:I,s:I,s:I}", "command", "shard-move", "shard",
			 (json_int_t)m->shard, "from", (json_int_t)m->from, "to",
			 (json_int_t)m->to);
}

static const json_t *find_replica(const json_t *s, uint64_t id)
{
	const json_t *m;
	size_t i;

	json_array_foreach(json_object_get(s, "members"), i, m)
		if (ctl_uint(m, "id") == id)
			return m;
	return NULL;
}

static void print_stage(struct move *m, const char *stage)
{
	if (m->stage == stage)
		return;
	if (m->stage)
		ctl_progress_end();
	m->stage = stage;
	fprintf(stderr, "shard %" PRIu64 ": %s\n", m->shard, stage);
}

/* Returns true if the reported members are known to be committed. */
static bool is_settled(const json_t *s)
{
	return ctl_uint(s, "leader") && !json_is_true(json_object_get(s, "busy"));
}

/* Prints the progress of the move and returns true when it is complete. `s` is the shard's
 * entry in a "placement" response. */
static bool report_progress(const struct ctl *c, struct move *m, const json_t *s, uint64_t now_ms)
{
	const json_t *to = find_replica(s, m->to), *from = find_replica(s, m->from);
	const json_t *leader = find_replica(s, ctl_uint(s, "leader"));
	bool voter = json_is_true(json_object_get(to, "voter"));

	if (voter && !from && is_settled(s))
		return true;
	if (c->json)
		return false;
	if (!leader) {
		print_stage(m, "waiting for a leader");
	} else if (!to) {
		print_stage(m, "creating the new replica");
	} else if (voter) {
		print_stage(m, ctl_uint(s, "leader") == m->from ? "transferring leadership" :
								  "removing the old replica");
	} else {
		print_stage(m, "copying the log to the new replica");
		if (!m->first_ms) {
			m->first_ms = now_ms;
			m->first_match = ctl_uint(to, "match");
		}
		ctl_progress("entries", ctl_uint(to, "match"), ctl_uint(leader, "match"),
			     m->first_match, now_ms - m->first_ms);
	}
	return false;
}

/* Returns true if a "placement" response shows that the controller has deleted the request. */
static bool request_is_gone(const struct move *m, const json_t *response, const json_t *s)
{
	const json_t *request = json_object_get(s, "move");

	return ctl_uint(response, "epoch") >= m->epoch &&
	       (ctl_uint(request, "from") != m->from || ctl_uint(request, "to") != m->to);
}

static int fail_abandoned(const struct ctl *c, const struct move *m)
{
	struct err e = { 0 };

	err_set(&e, ERR_INVALID,
		"cannot move shard %" PRIu64 ": the controller has abandoned the request; see "
		"placement_abandoned in the log of shard 0's leader",
		m->shard);
	return ctl_fail_locally(c, "rejected", &e);
}

static int wait_for_move(struct ctl *c, struct move *m)
{
	bool request_gone = false;

	m->started_ms = clock_ms(&clock_real);
	for (;;) {
		json_t *o, *query = ctl_request("placement");
		const json_t *s;
		uint64_t now_ms;
		bool done, abandoned;
		int rv;

		json_object_set_new(query, "shard", json_integer((json_int_t)m->shard));
		rv = ctl_call_retrying(c, CTL_WAIT_RETRY_MS, query, &o);
		if (rv)
			return rv;
		now_ms = clock_ms(&clock_real);
		s = json_array_get(json_object_get(o, "shards"), 0);
		done = report_progress(c, m, s, now_ms);
		/* A response's members can be older than its request, so the next one decides. */
		abandoned = request_gone && is_settled(s);
		request_gone = request_is_gone(m, o, s);
		if (done && c->json)
			return ctl_print_json(o);
		json_decref(o);
		if (done) {
			if (m->stage)
				ctl_progress_end();
			printf("moved shard %" PRIu64 " to node %" PRIu64 " from node %" PRIu64
			       " in %.1f s\n",
			       m->shard, m->to, m->from, (double)(now_ms - m->started_ms) / 1000);
			return CTL_OK;
		}
		if (abandoned)
			return fail_abandoned(c, m);
		ctl_poll_delay();
	}
}

static int ctl_shard_move(struct ctl *c)
{
	struct move m = { 0 };
	json_t *o;
	int rv;

	if (!ctl_parse_number("SHARD", c->args[0], 0, 65535, &m.shard) ||
	    !ctl_parse_number("FROM", c->args[1], 1, NODE_ID_MAX, &m.from) ||
	    !ctl_parse_number("TO", c->args[2], 1, NODE_ID_MAX, &m.to))
		return CTL_USAGE;
	if (m.from == m.to)
		return cli_usage_error("FROM and TO are the same node");
	o = build_move_request(&m);
	if (c->dry_run) {
		json_object_set_new(o, "dry_run", json_true());
		return ctl_dry_run(c, o);
	}
	rv = ctl_call(c, o, &o);
	if (rv)
		return rv;
	if (c->wait) {
		m.epoch = ctl_uint(o, "epoch");
		json_decref(o);
		return wait_for_move(c, &m);
	}
	if (c->json)
		return ctl_print_json(o);
	json_decref(o);
	printf("requested the move; run `quipuctl shard replicas %" PRIu64
	       "` to see its progress\n",
	       m.shard);
	return CTL_OK;
}

/* ---- Balancing leadership ---------------------------------------------------------------- */

static json_t *build_balance_dry_run(void)
{
	json_t *o = ctl_request("leaders-balance");

	json_object_set_new(o, "dry_run", json_true());
	return o;
}

static int wait_for_balance(struct ctl *c, struct node_set expected)
{
	const struct plan_wait wait = { .query = build_balance_dry_run(),
					.resubmit = "leaders-balance",
					.expected = expected,
					.success = "leadership is balanced" };

	return ctl_wait_for_plan(c, &wait);
}

static int ctl_shard_balance(struct ctl *c)
{
	struct node_set expected = { 0 };
	json_t *o;
	int rv;

	if (c->dry_run)
		return ctl_dry_run(c, build_balance_dry_run());
	rv = c->wait ? ctl_add_up_nodes(c, &expected) : CTL_OK;
	if (!rv)
		rv = ctl_call(c, ctl_request("leaders-balance"), &o);
	if (rv)
		return rv;
	if (!c->wait && c->json)
		return ctl_print_json(o);
	json_decref(o);
	if (c->wait)
		return wait_for_balance(c, expected);
	puts("requested rebalancing; run `quipuctl shard list` to see the result");
	return CTL_OK;
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_command command_table[] = {
	{ "shard move", "SHARD FROM TO", "Move a replica from one node to another",
	  RUN(ctl_shard_move), .options = "dry-run wait",
	  .description = "FROM and TO are node IDs. The new replica catches up before the old "
			 "one is removed.",
	  .example = "quipuctl shard move 3 1 4 --wait" },
	{ "shard balance", "", "Spread shard leadership evenly across the nodes",
	  RUN(ctl_shard_balance), .options = "dry-run wait",
	  .example = "quipuctl shard balance --wait" },
	{ 0 },
};

const struct ctl_module ctl_move_module = { .commands = command_table };
