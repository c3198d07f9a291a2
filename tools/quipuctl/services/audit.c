/* quipuctl audit: the state and the public keys of the signed message log. */
#include "base/clock.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/fields.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/services/audit.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <time.h>

#define FIRST_CHECKPOINT_WAIT_MS 10000
#define COVERAGE_WAIT_MS 5000
#define POLL_MS 100

static bool poll_again(uint64_t deadline_ms)
{
	if (clock_ms(&clock_real) >= deadline_ms)
		return false;
	nanosleep(&(struct timespec){ .tv_nsec = POLL_MS * 1000000L }, NULL);
	return true;
}

/* Like ctl_show(), but waits briefly for the first checkpoints of a new cluster. */
static int show_when_signed(struct ctl *c, const char *command, void (*show)(const json_t *o))
{
	uint64_t deadline_ms = clock_ms(&clock_real) + FIRST_CHECKPOINT_WAIT_MS;
	char name[ADMIN_NAME_MAX] = "";
	struct err e = { 0 };
	json_t *o;
	int rv;

	while ((rv = ctl_try_call(c, ctl_request(command), &o, name, &e)))
		if (strcmp(name, "not-signed") != 0 || !poll_again(deadline_ms))
			return ctl_fail(c, rv, name, &e);
	if (c->json)
		return ctl_print_json(o);
	show(o);
	json_decref(o);
	return CTL_OK;
}

static void show_trust(const json_t *o)
{
	fputs(ctl_string(o, "trust"), stdout);
}

static int ctl_audit_trust(struct ctl *c)
{
	return show_when_signed(c, "audit-trust", show_trust);
}

static void show_log_keys(const json_t *log)
{
	const json_t *key;
	size_t i;

	printf("origin   %s\nlog-key  %s\n", ctl_string(log, "origin"), ctl_string(log, "log_key"));
	json_array_foreach(json_object_get(log, "node_keys"), i, key)
		printf("node-key %s\n", json_string_value(key));
}

static void show_keys(const json_t *o)
{
	const json_t *shard;
	size_t i;

	json_array_foreach(json_object_get(o, "shards"), i, shard) {
		show_log_keys(shard);
		putchar('\n');
	}
	show_log_keys(json_object_get(o, "key_log"));
}

static int ctl_audit_keys(struct ctl *c)
{
	return show_when_signed(c, "audit-keys", show_keys);
}

static void add_age_cell(struct table *t, const json_t *log)
{
	if (json_object_get(log, "age_ms"))
		table_cell(t, "%" PRIu64 "s", ctl_uint(log, "age_ms") / 1000);
	else
		table_cell(t, "-");
}

static void add_checkpoint_cells(struct table *t, const json_t *shard)
{
	char ids[NODE_ID_LIMIT * 3] = "-";
	const json_t *id;
	size_t i, len = 0;

	add_age_cell(t, shard);
	json_array_foreach(json_object_get(shard, "cosigners"), i, id)
		if (len < sizeof ids)
			len += (size_t)snprintf(ids + len, sizeof ids - len, "%s%lld", i ? "," : "",
						json_integer_value(id));
	table_cell(t, "%s",
		   json_is_true(json_object_get(shard, "available")) ? ids : "unavailable");
}

static void add_key_log_row(struct table *t, const json_t *log)
{
	table_cell(t, "keys");
	table_cell(t, "%s", log ? "0" : "-");
	ctl_add_number_cell(t, log, "size");
	table_cell(t, "-");
	add_age_cell(t, log);
	table_cell(t, "%s", log ? "-" : "unavailable");
	ctl_add_number_cell(t, log, "witnessed");
	table_cell(t, "-");
}

static void show_status(const json_t *o)
{
	const json_t *shard;
	struct table t;
	size_t i;

	table_init(&t, "shard start end signed age cosigners witnessed signer-set");
	json_array_foreach(json_object_get(o, "shards"), i, shard) {
		ctl_add_number_cell(&t, shard, "shard");
		ctl_add_number_cell(&t, shard, "start");
		ctl_add_number_cell(&t, shard, "end");
		ctl_add_number_cell(&t, shard, "signed");
		add_checkpoint_cells(&t, shard);
		ctl_add_number_cell(&t, shard, "witnessed");
		ctl_add_number_cell(&t, shard, "signers_version");
	}
	add_key_log_row(&t, json_object_get(o, "key_log"));
	table_print(&t, stdout);
}

static int ctl_audit_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("audit-status"), show_status);
}

static int ctl_audit_rotate_key(struct ctl *c)
{
	return ctl_execute(
		c, ctl_request("audit-rotate-key"),
		"created a new cosigning key; each shard of this node now moves to a new "
		"signer set; within seconds, quipuctl audit status shows a higher version");
}

/* Returns the number of shards whose checkpoint in `now` is being renewed, or is smaller than their
 * log in `before`. */
static size_t count_uncovered(const json_t *before, const json_t *now)
{
	const char *size = ctl_uint(now, "witness_ms") ? "witnessed" : "signed";
	const json_t *shard;
	size_t i, count = 0;

	json_array_foreach(json_object_get(now, "shards"), i, shard) {
		const json_t *earlier = json_array_get(json_object_get(before, "shards"), i);

		count += !json_object_get(shard, "signed") ||
			 json_is_true(json_object_get(shard, "renewing")) ||
			 ctl_uint(shard, size) < ctl_uint(earlier, "end");
	}
	return count;
}

bool ctl_take_signed_cut(struct ctl *c, json_t **cut)
{
	uint64_t deadline_ms;
	char name[ADMIN_NAME_MAX];
	json_t *before, *now;
	struct err e = { 0 };
	size_t uncovered;

	*cut = NULL;
	if (ctl_try_call(c, ctl_request("audit-cut"), &now, name, &e))
		return false;
	*cut = json_incref(json_object_get(now, "cut"));
	json_decref(now);
	if (ctl_try_call(c, ctl_request("audit-status"), &before, name, &e))
		return false;
	deadline_ms = clock_ms(&clock_real) + COVERAGE_WAIT_MS + ctl_uint(before, "witness_ms");
	uncovered = count_uncovered(before, before);
	while (uncovered && ctl_uint(before, "checkpoint_ms") && poll_again(deadline_ms) &&
	       !ctl_try_call(c, ctl_request("audit-status"), &now, name, &e)) {
		uncovered = count_uncovered(before, now);
		json_decref(now);
	}
	json_decref(before);
	return !uncovered;
}

static const struct cli_command command_table[] = {
	{ "audit", "", "Show the state and the keys of the signed message log",
	  .description = "The replicas of each shard sign checkpoints of its log. Auditors verify "
			 "the log against them with quipu-audit." },
	{ "audit status", "", "Show how much of each shard's log is signed", RUN(ctl_audit_status),
	  .description =
		  "The records from offset \"start\" up to \"end\" can be read. \"signed\" "
		  "and \"witnessed\" are the sizes of the latest checkpoints that the "
		  "replicas and outside witnesses have signed. An idle shard signs nothing, "
		  "so its age grows. \"signer-set\" is the version of the shard's keys.\n"
		  "The row \"keys\" is the key transparency log, and its age is that of the "
		  "witnesses' signatures. While \"witnessed\" is below \"end\", messages wait "
		  "for the accounts whose keys have changed.",
	  .example = "quipuctl audit status" },
	{ "audit trust", "", "Print the trust file that auditors need", RUN(ctl_audit_trust),
	  .description = "The file has the cluster's public keys and contains no secret. Give it "
			 "to auditors over a channel that prevents tampering.",
	  .example = "quipuctl audit trust >cluster.trust" },
	{ "audit keys", "", "Print the origin and verifier keys of each log", RUN(ctl_audit_keys),
	  .description = "The keys are in the format of c2sp.org/signed-note. An outside witness "
			 "needs every origin with its log key: one for each shard, and the last "
			 "one for the key transparency log.",
	  .example = "quipuctl audit keys" },
	{ "audit rotate-key", "", "Replace the key with which this node cosigns checkpoints",
	  RUN_ON(CTL_ONE_NODE, ctl_audit_rotate_key),
	  .description = "The replicas of each shard endorse the new key, so existing trust files "
			 "remain valid. Rotate one node at a time, while all nodes are up.",
	  .example = "quipuctl audit rotate-key" },
	{ 0 },
};

const struct ctl_module ctl_audit_module = { .commands = command_table };
