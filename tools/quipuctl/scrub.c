/* Commands about damage: compare the replicas of a shard, repair one. */
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#define TRIES 20       /* while a shard has no leader, or is asked by others */
#define RENEW_TRIES 50 /* a damaged file of the journal may be needed for longer */

static void pause_ms(unsigned ms)
{
	struct timespec t = { ms / 1000, (long)(ms % 1000) * 1000000 };

	nanosleep(&t, NULL);
}

/* SHARD or "all": [*first, *end) */
static int shards_of(struct ctl *c, const char *text, uint64_t *first, uint64_t *end)
{
	json_t *o;
	int rv;

	if (strcmp(text, "all")) {
		if (!ctl_number("SHARD", text, 0, 65535, first))
			return CTL_USAGE;
		*end = *first + 1;
		return CTL_OK;
	}
	rv = ctl_call(c, ctl_request("status"), &o);
	if (rv)
		return rv;
	*first = 0;
	*end = ctl_u(o, "shards");
	json_decref(o);
	return CTL_OK;
}

/* ---- verify -------------------------------------------------------------------------- */

static void ids_cell(struct table *t, const json_t *list)
{
	char text[256] = "-";
	size_t i, at = 0;

	for (i = 0; i < json_array_size(list) && at < sizeof text - 8; i++)
		at += (size_t)snprintf(text + at, sizeof text - at, "%s%" JSON_INTEGER_FORMAT,
				       i ? "," : "", json_integer_value(json_array_get(list, i)));
	table_cell(t, "%s", text);
}

static int verify_one(struct ctl *c, uint64_t shard, json_t **o)
{
	char name[ADMIN_NAME_MAX];
	struct err e;
	unsigned tries;
	int rv = 0;

	for (tries = 0; tries < TRIES; tries++) {
		rv = ctl_try(c,
			     json_pack("{s:s,s:I}", "verb", "verify", "shard", (json_int_t)shard),
			     o, name, &e);
		if (!rv)
			return CTL_OK;
		if (strcmp(name, "busy") && strcmp(name, "no-leader"))
			break;
		pause_ms(200);
	}
	return ctl_fail(c, rv, name, &e);
}

int ctl_verify(struct ctl *c)
{
	uint64_t i = 0, end = 0;
	json_t *all = json_array(), *o;
	struct table t;
	bool bad = false, silent = false;
	int rv;

	rv = shards_of(c, c->args[0], &i, &end);
	if (rv) {
		json_decref(all);
		return rv;
	}
	table_init(&t, "shard index same differ silent result");
	for (; i < end; i++) {
		bool split, differ;

		rv = verify_one(c, i, &o);
		if (rv) {
			json_decref(all);
			return rv;
		}
		split = json_is_true(json_object_get(o, "split"));
		differ = json_array_size(json_object_get(o, "differ")) > 0;
		bad |= split || differ;
		silent |= json_array_size(json_object_get(o, "silent")) > 0;
		table_cell(&t, "%" PRIu64, i);
		table_cell(&t, "%" PRIu64, ctl_u(o, "index"));
		ids_cell(&t, json_object_get(o, "same"));
		ids_cell(&t, json_object_get(o, "differ"));
		ids_cell(&t, json_object_get(o, "silent"));
		table_cell(&t, "%s", split ? "no-majority" : differ ? "differs" : "equal");
		json_object_set_new(o, "shard", json_integer((json_int_t)i));
		json_object_del(o, "ok");
		json_array_append_new(all, o);
	}
	if (c->json)
		ctl_print(json_pack("{s:b,s:O}", "ok", 1, "shards", all));
	else
		table_print(&t, stdout);
	json_decref(all);
	return bad ? CTL_ERRORS : silent ? CTL_WARNINGS : CTL_OK;
}

/* ---- scrub --------------------------------------------------------------------------- */

static void scrub_row(struct table *t, const json_t *s)
{
	bool runs = json_is_true(json_object_get(s, "runs"));
	uint64_t ms = ctl_u(s, "ms"), of = ctl_u(s, "of"), at = ctl_u(s, "records");
	time_t ended = (time_t)ctl_u(s, "ended_s");
	char when[32] = "never";
	struct tm tm;

	if (ended && gmtime_r(&ended, &tm))
		strftime(when, sizeof when, "%Y-%m-%dT%H:%M:%SZ", &tm);
	if (json_object_get(s, "shard"))
		table_cell(t, "%" PRIu64, ctl_u(s, "shard"));
	else
		table_cell(t, "node");
	table_cell(t, "%s",
		   runs					     ? "reads" :
		   json_is_true(json_object_get(s, "waits")) ? "waits" :
							       "-");
	table_cell(t, "%.1f", (double)ctl_u(s, "bytes") / (1 << 20));
	if (runs && ms)
		table_cell(t, "%.1f", (double)ctl_u(s, "bytes") / 1048.576 / (double)ms);
	else
		table_cell(t, "-");
	if (runs && of && at)
		table_cell(t, "%.0f", (double)ms / 1000 * (double)(of - at) / (double)at);
	else
		table_cell(t, "-");
	table_cell(t, "%s", when);
	table_cell(t, "%s", json_is_true(json_object_get(s, "found")) ? "yes" : "no");
}

static int scrub_print(struct ctl *c, json_t *o)
{
	json_t *node = json_object_get(o, "node"), *s;
	struct table t;
	size_t i;

	if (c->json)
		return ctl_print(o);
	table_init(&t, "shard state MiB MiB/s left_s ended damage");
	json_array_foreach(json_object_get(o, "shards"), i, s)
		scrub_row(&t, s);
	if (node)
		scrub_row(&t, node);
	table_print(&t, stdout);
	if (node && *ctl_s(node, "why"))
		printf("node: %s: %s\n", ctl_s(node, "why"),
		       json_is_true(json_object_get(node, "renews")) ?
			       "do not stop this node before it is written anew" :
			       "it has been written anew");
	json_decref(o);
	return CTL_OK;
}

/* Starts a scrub of `target` unless `status_only` is set, and prints the scrub status. */
static int run_scrub(struct ctl *c, const char *target, bool look)
{
	bool own = !strcmp(target, "node");
	bool all = own || !strcmp(target, "all"), more, found;
	json_t *request, *o, *s, *node;
	unsigned tries = 0;
	uint64_t shard = 0;
	size_t i;
	int rv;

	if (!all && !ctl_number("SHARD", target, 0, 65535, &shard))
		return CTL_USAGE;
	for (;;) {
		request = json_pack("{s:s,s:b,s:b}", "verb", "scrub", "status", look, "node", own);
		if (!all)
			json_object_set_new(request, "shard", json_integer((json_int_t)shard));
		rv = ctl_call(c, request, &o);
		if (rv)
			return rv;
		node = json_object_get(o, "node"); /* older servers have none */
		more = json_is_true(json_object_get(node, "waits")) ||
		       (json_is_true(json_object_get(node, "renews")) && tries++ < RENEW_TRIES);
		found = json_is_true(json_object_get(node, "found"));
		json_array_foreach(json_object_get(o, "shards"), i, s) {
			more |= json_is_true(json_object_get(s, "waits"));
			found |= json_is_true(json_object_get(s, "found"));
		}
		look = true;
		if (!c->wait || !more)
			break;
		json_decref(o);
		pause_ms(200);
	}
	rv = scrub_print(c, o);
	return rv ? rv : c->wait && found ? CTL_ERRORS : CTL_OK;
}

int ctl_scrub(struct ctl *c)
{
	return run_scrub(c, c->args[0], false);
}

int ctl_scrub_status(struct ctl *c)
{
	return run_scrub(c, "all", true);
}

/* ---- repair -------------------------------------------------------------------------- */

int ctl_repair(struct ctl *c)
{
	uint64_t shard;

	if (!ctl_number("SHARD", c->args[0], 0, 65535, &shard))
		return CTL_USAGE;
	return ctl_done(c,
			json_pack("{s:s,s:I,s:b}", "verb", "repair", "shard", (json_int_t)shard,
				  "force", c->force),
			c->force ? "this replica is believed, and goes on" :
				   "this replica is made anew from another one: "
				   "quipuctl shards says how far it is");
}
