/* quipuctl top: shows live throughput and latency per node and worker. A node's rates and
 * percentiles are the difference between two consecutive samples. Workers compute their own. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/server/hist.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/monitoring/status.h"

#include <inttypes.h>
#include <poll.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define REFRESH_MS 2000
#define ONCE_MS 1000
#define RESPONSE_TIMEOUT_MS 3000 /* a slower node is shown as "down" */

static struct options {
	bool once;
} opt;

/* One node's responses at one point in time. */
struct sample {
	uint64_t at_us; /* 0 if the node did not respond */
	json_t *status, *stats, *histograms, *shards, *workers;
};

struct node_row {
	struct sample previous, current;
	uint64_t id; /* 0 until the node has responded once */
};

struct top {
	struct node_row node[NODE_ID_MAX];
	unsigned n;
	uint64_t lag[NODE_ID_LIMIT]; /* largest replication lag per node ID, in entries */
	json_t *workers;
};

/* ---- Sampling ---------------------------------------------------------------------------- */

static void release_sample(struct sample *s)
{
	json_decref(s->status);
	json_decref(s->stats);
	json_decref(s->histograms);
	json_decref(s->shards);
	json_decref(s->workers);
	memset(s, 0, sizeof *s);
}

static bool call_node(struct admin_node *node, const char *command, json_t **response)
{
	char name[ADMIN_NAME_MAX];

	return !admin_node_call(node, ctl_request(command), response, name, &node->error);
}

/* Updates the followers' lag from the shards that the sampled node leads. */
static void update_lag(struct top *t, const json_t *shards)
{
	json_t *s, *v;
	size_t i, k;

	json_array_foreach(json_object_get(shards, "shards"), i, s) {
		if (strcmp(ctl_string(s, "role"), "leader") != 0)
			continue;
		json_array_foreach(json_object_get(s, "voters"), k, v) {
			uint64_t id = ctl_uint(v, "id"), last = ctl_uint(s, "last");
			uint64_t match = ctl_uint(v, "match");

			if (id < NODE_ID_LIMIT && last > match && last - match > t->lag[id])
				t->lag[id] = last - match;
		}
	}
}

static void sample_node(struct admin_node *node, unsigned i, void *arg)
{
	struct node_row *r = &((struct top *)arg)->node[i];

	release_sample(&r->previous);
	r->previous = r->current;
	memset(&r->current, 0, sizeof r->current);
	node->timeout_ms = RESPONSE_TIMEOUT_MS;
	if (!call_node(node, "status", &r->current.status) ||
	    !call_node(node, "stats", &r->current.stats)) {
		release_sample(&r->current);
		return;
	}
	r->current.at_us = clock_us(&clock_real);
	r->id = ctl_uint(r->current.status, "id");
	/* These are optional. */
	call_node(node, "histograms", &r->current.histograms);
	call_node(node, "shards", &r->current.shards);
	call_node(node, "workers", &r->current.workers);
}

static void sample_cluster(struct top *t, struct admin_cluster *cluster)
{
	admin_cluster_for_each(cluster, sample_node, t);
	memset(t->lag, 0, sizeof t->lag);
	json_array_clear(t->workers);
	for (unsigned i = 0; i < t->n; i++) {
		update_lag(t, t->node[i].current.shards);
		ctl_merge_workers(t->workers, t->node[i].current.workers);
	}
}

/* ---- Statistics -------------------------------------------------------------------------- */

static uint64_t get_stat(const struct sample *s, const char *name)
{
	return ctl_uint(json_object_get(s->stats, "stats"), name);
}

/* Returns true if both samples exist and the process did not restart between them. */
static bool samples_comparable(const struct node_row *r)
{
	return r->previous.at_us && r->current.at_us > r->previous.at_us &&
	       ctl_uint(r->current.status, "uptime_s") >=
		       ctl_uint(r->previous.status, "uptime_s") &&
	       get_stat(&r->current, "sends") >= get_stat(&r->previous, "sends");
}

/* Returns a counter's increase per second, or -1 if it is unknown. */
static double counter_rate(const struct node_row *r, const char *name)
{
	if (!samples_comparable(r))
		return -1;
	return (double)(get_stat(&r->current, name) - get_stat(&r->previous, name)) * 1e6 /
	       (double)(r->current.at_us - r->previous.at_us);
}

static const json_t *get_buckets(const struct sample *s, const char *name)
{
	return json_object_get(json_object_get(json_object_get(s->histograms, "histograms"), name),
			       "cells");
}

static void add_buckets(struct hist *h, const json_t *buckets, bool subtract)
{
	json_t *bucket;
	size_t i;

	json_array_foreach(buckets, i, bucket) {
		json_int_t at = json_integer_value(json_array_get(bucket, 0));
		json_int_t n = json_integer_value(json_array_get(bucket, 1));

		if (at < 0 || at >= (json_int_t)HIST_BUCKETS)
			continue;
		h->buckets[at] += subtract ? -(uint64_t)n : (uint64_t)n;
		h->count += subtract ? -(uint64_t)n : (uint64_t)n;
	}
}

/* Returns the 99th percentile, in milliseconds, of the values recorded between the two samples,
 * or -1 if there is no data. */
static double interval_p99(const struct node_row *r, const char *name)
{
	struct hist *h;
	double ms = -1;

	if (!samples_comparable(r) || !get_buckets(&r->current, name))
		return -1;
	h = xcalloc(1, sizeof *h);
	add_buckets(h, get_buckets(&r->current, name), false);
	add_buckets(h, get_buckets(&r->previous, name), true);
	h->max = UINT64_MAX;
	if (h->count)
		ms = (double)hist_percentile(h, 0.99) / 1000;
	free(h);
	return ms;
}

/* ---- Output ------------------------------------------------------------------------------ */

static void add_number_cell(struct table *t, double v, int digits)
{
	if (v < 0)
		table_cell(t, "-");
	else
		table_cell(t, "%.*f", digits, v);
}

static void show_row(struct top *t, struct table *out, const struct node_row *r)
{
	const json_t *disk = json_object_get(r->current.status, "disk");

	if (r->id)
		table_cell(out, "%" PRIu64, r->id);
	else
		table_cell(out, "?");
	table_cell(out, "%s", ctl_node_state(r->current.status));
	if (!r->current.at_us) {
		unsigned i;

		for (i = 0; i < 9; i++)
			table_cell(out, "-");
	} else {
		add_number_cell(out, counter_rate(r, "acks"), 0);
		add_number_cell(out, counter_rate(r, "sends"), 0);
		add_number_cell(out, counter_rate(r, "deliveries"), 0);
		add_number_cell(out, interval_p99(r, "ack_seconds"), 1);
		add_number_cell(out, interval_p99(r, "journal_fsync_seconds"), 1);
		table_cell(out, "%" PRIu64, get_stat(&r->current, "connections"));
		table_cell(out, "%" PRIu64 "/%" PRIu64, ctl_uint(r->current.status, "led"),
			   ctl_uint(r->current.status, "shards"));
		table_cell(out, "%" PRIu64 "%% %s", ctl_disk_percent(r->current.status),
			   ctl_string(disk, "level"));
		table_cell(out, "%" PRIu64, ctl_uint(r->current.status, "faulty"));
	}
	table_cell(out, "%" PRIu64, r->id < NODE_ID_LIMIT ? t->lag[r->id] : 0);
}

/* Returns the workers' acknowledgements per second. */
static double show_workers(const json_t *workers, FILE *f)
{
	struct table out;
	double acks = 0;
	json_t *w;
	size_t i;

	table_init(&out, "worker roles acks/s sends/s deliv/s ack_p99_ms conns nodes");
	json_array_foreach(workers, i, w) {
		const json_t *load = json_object_get(w, "load");
		double p99_us = (double)ctl_uint(load, "ack_p99_us");

		table_cell(&out, "%s", ctl_string(w, "name"));
		table_cell(&out, "%s", ctl_string(w, "roles"));
		table_cell(&out, "%" PRIu64, ctl_uint(load, "acks_s"));
		table_cell(&out, "%" PRIu64, ctl_uint(load, "sends_s"));
		table_cell(&out, "%" PRIu64, ctl_uint(load, "deliveries_s"));
		add_number_cell(&out, p99_us ? p99_us / 1000 : -1, 1);
		table_cell(&out, "%" PRIu64, ctl_uint(load, "connections"));
		table_cell(&out, "%" PRIu64, ctl_uint(w, "nodes"));
		acks += (double)ctl_uint(load, "acks_s");
	}
	fputc('\n', f);
	table_print(&out, f);
	return acks;
}

static void show_table(struct top *t, FILE *f, const char *hint)
{
	double acks = 0;
	struct table out;
	unsigned i;

	table_init(&out, "node state acks/s sends/s deliv/s ack_p99_ms fsync_p99_ms conns led "
			 "disk faulty behind");
	for (i = 0; i < t->n; i++) {
		double a = counter_rate(&t->node[i], "acks");

		show_row(t, &out, &t->node[i]);
		acks += a > 0 ? a : 0;
	}
	table_print(&out, f);
	if (json_array_size(t->workers))
		acks += show_workers(t->workers, f);
	fprintf(f, "%.0f acks/s in total%s\n", acks, hint);
}

static void set_number_or_null(json_t *o, const char *name, double v)
{
	json_object_set_new(o, name, v < 0 ? json_null() : json_real(v));
}

static int show_json(struct top *t)
{
	json_t *rows = json_array();
	unsigned i;

	for (i = 0; i < t->n; i++) {
		struct node_row *r = &t->node[i];
		json_t *o = json_pack("{s:I,s:s}", "id", (json_int_t)r->id, "state",
				      ctl_node_state(r->current.status));

		set_number_or_null(o, "acks_s", counter_rate(r, "acks"));
		set_number_or_null(o, "sends_s", counter_rate(r, "sends"));
		set_number_or_null(o, "deliveries_s", counter_rate(r, "deliveries"));
		set_number_or_null(o, "ack_p99_ms", interval_p99(r, "ack_seconds"));
		set_number_or_null(o, "fsync_p99_ms", interval_p99(r, "journal_fsync_seconds"));
		if (r->current.at_us) {
			json_object_set_new(
				o, "connections",
				json_integer((json_int_t)get_stat(&r->current, "connections")));
			json_object_set(o, "led", json_object_get(r->current.status, "led"));
			json_object_set(o, "faulty", json_object_get(r->current.status, "faulty"));
			json_object_set_new(
				o, "disk_percent",
				json_integer((json_int_t)ctl_disk_percent(r->current.status)));
		}
		json_object_set_new(
			o, "behind",
			json_integer((json_int_t)(r->id < NODE_ID_LIMIT ? t->lag[r->id] : 0)));
		json_array_append_new(rows, o);
	}
	ctl_print_json(json_pack("{s:b,s:o,s:O}", "ok", 1, "nodes", rows, "workers", t->workers));
	return fflush(stdout) ? CTL_FAILED : CTL_OK;
}

/* Overwrites the screen line by line, because clearing it first would flicker. */
static int redraw(struct top *t)
{
	char *text = NULL, *p, *nl;
	size_t n;
	FILE *f = open_memstream(&text, &n);

	show_table(t, f, "; press Ctrl-C to quit");
	fclose(f);
	fputs("\033[H", stdout);
	for (p = text; (nl = strchr(p, '\n')); p = nl + 1)
		printf("%.*s\033[K\n", (int)(nl - p), p);
	fputs("\033[J", stdout);
	free(text);
	return fflush(stdout) ? CTL_FAILED : CTL_OK;
}

static int ctl_top(struct ctl *c)
{
	bool tty = isatty(1) && !c->json && !opt.once, any_reachable = false;
	struct admin_cluster *cluster = ctl_cluster(c);
	struct top *t;
	unsigned i;
	int rv = CTL_OK;

	t = xcalloc(1, sizeof *t);
	t->workers = json_array();
	for (; t->n < cluster->n; t->n++)
		t->node[t->n].id = cluster->nodes[t->n].id;
	if (tty)
		fputs("\033[2J", stdout);
	sample_cluster(t, cluster);
	for (i = 0; c->context && i < t->n; i++)
		if (!t->node[i].current.at_us)
			fprintf(stderr, "quipuctl: %s\n", cluster->nodes[i].error.msg);
	do {
		poll(NULL, 0, opt.once ? ONCE_MS : REFRESH_MS);
		sample_cluster(t, cluster);
		if (c->json)
			rv = show_json(t);
		else if (tty)
			rv = redraw(t);
		else
			show_table(t, stdout, "");
		if (!tty && !opt.once && fflush(stdout))
			rv = CTL_FAILED;
	} while (!opt.once && rv == CTL_OK);
	for (i = 0; i < t->n; i++) {
		any_reachable |= t->node[i].current.at_us != 0;
		release_sample(&t->node[i].previous);
		release_sample(&t->node[i].current);
	}
	json_decref(t->workers);
	free(t);
	return rv || any_reachable ? rv : CTL_UNREACHABLE;
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_option option_table[] = {
	{ "once", 0, NULL, "Measure for one second, print the result and exit.",
	  CLI_FLAG(struct options, once) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "top", "", "Show throughput and latency every two seconds",
	  RUN_ON(CTL_ALL_NODES, ctl_top), .options = "once",
	  .description = "Prints one row per node of a context, or per --data option.\n"
			 "\"deliv/s\" counts deliveries to clients, \"led\" the shards that "
			 "the node leads, and \"faulty\" its corrupt replicas. \"behind\" is "
			 "its largest replication lag, in Raft entries.",
	  .example = "quipuctl top --data node1 --data node2" },
	{ 0 },
};

const struct ctl_module ctl_top_module = { command_table, option_table, &opt };
