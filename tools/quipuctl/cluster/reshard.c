/* quipuctl shard split and slots: add shards, and move hash slots between shards.
 *
 * A command plans its moves from the current slot table, has the cluster validate all of them, adds
 * the missing shards and queues the moves, which the cluster then carries out by itself. quipuctl
 * stores nothing: if it is interrupted, the same command plans what remains. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/minmax.h"
#include "base/rand.h"
#include "consensus/fsm/cmd.h"
#include "consensus/fsm/move_queue.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/cluster/plan.h"
#include "tools/quipuctl/common/fields.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* How long one request is retried before the plan has been accepted. */
#define CHECK_RETRY_MS 10000

static struct options {
	uint32_t shard_count;
	const char *from;
	bool wait, all;
} opt;

struct reshard {
	struct ctl *c;
	uint64_t retry_ms;
	json_t *state; /* the latest response to "slots" */
	/* ID of the first move that was unfinished at the start, or of the next move. */
	uint64_t first_move;
	/* For the progress bar: all slots to wait for, and those that are not queued yet. */
	uint64_t total, unqueued;
	uint64_t started_ms, initially_done;

	/* The plan, and the assignment of slots after it. */
	json_t *moves;
	uint32_t old_shards, shards;
	uint16_t owner[SLOT_COUNT];
	uint32_t owned[SHARDS_MAX]; /* slots per shard */
};

/* ---- Requests ---------------------------------------------------------------------------- */

#define REFUSE(job, e, ...) \
	(err_set(e, ERR_INVALID, __VA_ARGS__), ctl_fail_locally((job)->c, "rejected", e))

static int refresh(struct reshard *job, bool owners)
{
	json_t *o;
	int rv = ctl_call_retrying(job->c, job->retry_ms,
				   json_pack("{s:s,s:b}", "command", "slots", "owners", owners),
				   &o);

	if (rv)
		return rv;
	json_decref(job->state);
	job->state = o;
	return CTL_OK;
}

static json_t *queue_of(const struct reshard *job)
{
	return json_object_get(job->state, "moves");
}

static bool is_finished(const json_t *move)
{
	return json_is_true(json_object_get(move, "finished"));
}

static int load_table(struct reshard *job)
{
	const json_t *owners, *move;
	struct err e;
	size_t i;
	int rv = refresh(job, true);

	if (rv)
		return rv;
	owners = json_object_get(job->state, "owners");
	job->old_shards = job->shards = (uint32_t)min_u64(ctl_uint(job->state, "shards"),
							  SHARDS_MAX);
	memset(job->owned, 0, sizeof job->owned);
	for (i = 0; i < SLOT_COUNT; i++) {
		const json_t *owner = json_array_get(owners, i);

		if (!json_is_integer(owner) || (uint64_t)json_integer_value(owner) >= job->shards)
			return REFUSE(job, &e, "invalid response: slot %zu has no owner", i);
		job->owner[i] = (uint16_t)json_integer_value(owner);
		job->owned[job->owner[i]]++;
	}
	job->first_move = ctl_uint(job->state, "last_move") + 1;
	json_array_foreach(queue_of(job), i, move)
		if (!is_finished(move))
			job->first_move = min_u64(job->first_move, ctl_uint(move, "id"));
	return CTL_OK;
}

/* ---- Waiting ----------------------------------------------------------------------------- */

/* Returns the estimated number of slots that the moves up to `last` have yet to copy. This is 0
 * only if those moves have finished. */
static uint64_t slots_left(const struct reshard *job, uint64_t last)
{
	const json_t *move;
	uint64_t left = 0;
	size_t i;

	json_array_foreach(queue_of(job), i, move)
		if (!is_finished(move) && ctl_uint(move, "id") <= last)
			left += max_u64(1, ctl_uint(move, "slots") *
						   (100 - ctl_uint(move, "percent")) / 100);
	return left;
}

/* Starts to measure the progress of the unfinished and the planned moves. */
static void begin_progress(struct reshard *job)
{
	const json_t *move;
	size_t i;

	job->total = job->unqueued = 0;
	json_array_foreach(queue_of(job), i, move)
		job->total += is_finished(move) ? 0 : ctl_uint(move, "slots");
	job->initially_done = job->total - slots_left(job, UINT64_MAX);
	json_array_foreach(job->moves, i, move)
		job->unqueued += ctl_uint(move, "slots");
	job->total += job->unqueued;
	job->started_ms = clock_ms(&clock_real);
}

static void show_progress(const struct reshard *job)
{
	uint64_t left = min_u64(job->unqueued + slots_left(job, UINT64_MAX), job->total);

	ctl_progress("slots", job->total - left, job->total, job->initially_done,
		     clock_ms(&clock_real) - job->started_ms);
}

static int check_not_cancelled(const struct reshard *job)
{
	const json_t *move;
	struct err e;
	size_t i;

	json_array_foreach(queue_of(job), i, move)
		if (ctl_uint(move, "id") >= job->first_move &&
		    !strcmp(ctl_string(move, "phase"), "cancelled"))
			return REFUSE(job, &e, "move %" PRIu64 " was cancelled",
				      ctl_uint(move, "id"));
	return CTL_OK;
}

/* Waits until all queued moves, except the newest `spare` ones, have finished. */
static int wait_for_moves(struct reshard *job, uint64_t spare)
{
	int rv = refresh(job, false);
	uint64_t last = max_u64(ctl_uint(job->state, "last_move"), spare) - spare;
	bool visible = !job->c->json && slots_left(job, last);

	while (!rv && slots_left(job, last)) {
		ctl_poll_delay();
		rv = refresh(job, false);
		if (!rv && visible)
			show_progress(job);
	}
	if (visible)
		ctl_progress_end();
	return rv ? rv : check_not_cancelled(job);
}

/* ---- Planning ---------------------------------------------------------------------------- */

/* Plans to move the highest `limit` slots that `source` owns from `first` to `last`. */
static void plan_move(struct reshard *job, uint32_t source, uint32_t target, uint32_t first,
		      uint32_t last, uint32_t limit)
{
	uint32_t count = 0, lowest = 0, highest = 0;

	for (uint32_t slot = last + 1; slot-- > first && count < limit;) {
		if (job->owner[slot] != source)
			continue;
		job->owner[slot] = (uint16_t)target;
		lowest = slot;
		if (!count++)
			highest = slot;
	}
	job->owned[source] -= count;
	job->owned[target] += count;
	if (count)
		json_array_append_new(job->moves,
				      json_pack("{s:i,s:i,s:i,s:i,s:i}", "source", source, "target",
						target, "slots", count, "first", lowest, "last",
						highest));
}

/* Returns an unfinished move whose field `role`, "source" or "target", is `shard`, or NULL. */
static const json_t *find_unfinished(const struct reshard *job, const char *role, uint32_t shard)
{
	const json_t *move;
	size_t i;

	json_array_foreach(queue_of(job), i, move)
		if (!is_finished(move) && ctl_uint(move, role) == shard)
			return move;
	return NULL;
}

static int check_exists(const struct reshard *job, uint64_t shard)
{
	struct err e;

	if (shard < job->shards)
		return CTL_OK;
	return REFUSE(job, &e, "shard %" PRIu64 " does not exist; the last shard is %u", shard,
		      job->shards - 1);
}

static int plan_split(struct reshard *job, uint32_t source)
{
	uint32_t target = job->shards - 1;
	struct err e;

	if (check_exists(job, source))
		return CTL_FAILED;
	if (find_unfinished(job, "source", source) || find_unfinished(job, "target", source))
		return REFUSE(job, &e,
			      "cannot split shard %u: it has an unfinished move; follow "
			      "that move with \"quipuctl slots status --wait\"",
			      source);
	if (job->owned[source] < 2)
		return REFUSE(job, &e, "cannot split shard %u: it owns fewer than two slots",
			      source);
	/* An interrupted split may have added its shard already. */
	if (job->owned[target] || find_unfinished(job, "target", target))
		target++;
	if (target == SHARDS_MAX)
		return REFUSE(job, &e, "cannot split shard %u: the limit is %d shards", source,
			      SHARDS_MAX);
	job->shards = target + 1;
	plan_move(job, source, target, 0, SLOT_COUNT - 1, job->owned[source] / 2);
	return CTL_OK;
}

/* Returns by how many slots a shard exceeds an even share. */
static int surplus(const struct reshard *job, uint32_t shard)
{
	return (int)job->owned[shard] -
	       (int)(SLOT_COUNT / job->shards + (shard < SLOT_COUNT % job->shards));
}

/* Taking from the fullest shard alternates between the sources, so moves run in parallel. */
static void fill_shard(struct reshard *job, uint32_t target)
{
	while (surplus(job, target) < 0) {
		uint32_t source = 0;

		for (uint32_t i = 1; i < job->shards; i++)
			if (surplus(job, i) > surplus(job, source))
				source = i;
		plan_move(job, source, target, 0, SLOT_COUNT - 1,
			  (uint32_t)min_u64((uint64_t)surplus(job, source),
					    (uint64_t)-surplus(job, target)));
	}
}

static int plan_even_shares(struct reshard *job, uint32_t count)
{
	struct err e;

	while (count >= job->shards && ctl_uint(job->state, "unfinished")) {
		int rv;

		if (job->c->dry_run)
			return REFUSE(job, &e,
				      "cannot plan the split while moves are unfinished; see "
				      "\"quipuctl slots status\"");
		job->retry_ms = CTL_WAIT_RETRY_MS;
		begin_progress(job);
		rv = wait_for_moves(job, 0);
		if (rv || (rv = load_table(job)))
			return rv;
	}
	if (count < job->shards)
		return REFUSE(job, &e,
			      "cannot split into %u shards: the cluster has %u, and "
			      "shards cannot be removed",
			      count, job->shards);
	job->shards = count;
	for (uint32_t target = 0; target < count; target++)
		fill_shard(job, target);
	return CTL_OK;
}

/* ---- Executing the plan ------------------------------------------------------------------ */

/* Returns true if an interrupted run has queued this move. */
static bool is_queued(const struct reshard *job, const json_t *planned)
{
	static const char *const fields[] = { "source", "target", "slots", "first", "last" };
	const json_t *move;
	size_t i;

	json_array_foreach(queue_of(job), i, move) {
		bool same = ctl_uint(move, "id") >= job->first_move && !is_finished(move);

		for (size_t k = 0; k < sizeof fields / sizeof *fields; k++)
			same &= ctl_uint(move, fields[k]) == ctl_uint(planned, fields[k]);
		if (same)
			return true;
	}
	return false;
}

static int add_shard(struct reshard *job, uint32_t shard, bool dry_run)
{
	return ctl_call_retrying(job->c, job->retry_ms,
				 json_pack("{s:s,s:i,s:i,s:b}", "command", "shard-add", "shard",
					   shard, "count", job->shards, "dry_run", dry_run),
				 NULL);
}

static int submit_move(struct reshard *job, json_t *move, bool dry_run)
{
	json_t *request = json_pack("{s:s,s:I,s:b}", "command", "slots-move", "token",
				    (json_int_t)(1 + rand_below(&rand_real, U53_MAX)), "dry_run",
				    dry_run);

	json_object_update(request, move);
	if (dry_run && ctl_uint(move, "target") >= job->old_shards)
		json_object_set_new(request, "new_target", json_true());
	return ctl_call_retrying(job->c, job->retry_ms, request, NULL);
}

static int validate_plan(struct reshard *job)
{
	int rv = job->shards > job->old_shards ? add_shard(job, job->old_shards, true) : CTL_OK;

	for (size_t i = json_array_size(job->moves); !rv && i--;) {
		json_t *move = json_array_get(job->moves, i);

		if (is_queued(job, move))
			json_array_remove(job->moves, i);
		else
			rv = submit_move(job, move, true);
	}
	return rv;
}

static int submit_plan(struct reshard *job)
{
	int rv = CTL_OK;

	job->retry_ms = CTL_WAIT_RETRY_MS;
	begin_progress(job);
	for (uint32_t shard = job->old_shards; !rv && shard < job->shards; shard++)
		rv = add_shard(job, shard, false);
	for (size_t i = 0; !rv && i < json_array_size(job->moves); i++) {
		rv = wait_for_moves(job, MOVES_MAX - 1); /* for a free place in the queue */
		if (!rv)
			rv = submit_move(job, json_array_get(job->moves, i), false);
		job->unqueued -= ctl_uint(json_array_get(job->moves, i), "slots");
	}
	return rv || !opt.wait ? rv : wait_for_moves(job, 0);
}

/* Prints an array of objects, with a column for each of the space-separated `fields`. */
static void print_objects(const json_t *objects, const char *fields)
{
	const json_t *o;
	struct table t;
	size_t i;

	if (!json_array_size(objects))
		return;
	table_init(&t, fields);
	json_array_foreach(objects, i, o) {
		for (unsigned k = 0; k < t.columns; k++) {
			if (json_is_string(json_object_get(o, t.cell[k])))
				table_cell(&t, "%s", ctl_string(o, t.cell[k]));
			else
				ctl_add_number_cell(&t, o, t.cell[k]);
		}
	}
	table_print(&t, stdout);
}

static int run_plan(struct reshard *job)
{
	const struct ctl *c = job->c;
	int rv = validate_plan(job);

	if (!rv && !c->json) {
		print_objects(job->moves, "source target slots first last");
		printf("shards to add: %u, moves: %zu\n", job->shards - job->old_shards,
		       json_array_size(job->moves));
		fflush(stdout);
	}
	if (!rv && !c->dry_run)
		rv = submit_plan(job);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:i,s:i,s:O}", "ok", 1, "shards", job->shards,
						"added", job->shards - job->old_shards, "moves",
						job->moves));
	if (!c->dry_run && (opt.wait || json_array_size(job->moves)))
		puts(opt.wait ?
			     "all moves have finished" :
			     "queued the moves; run `quipuctl slots status` to see their progress");
	return CTL_OK;
}

/* ---- Commands ---------------------------------------------------------------------------- */

static struct reshard *new_job(struct ctl *c)
{
	struct reshard *job = xcalloc(1, sizeof *job);

	job->c = c;
	job->retry_ms = CHECK_RETRY_MS;
	job->moves = json_array();
	return job;
}

static int end_job(struct reshard *job, int status)
{
	json_decref(job->state);
	json_decref(job->moves);
	free(job);
	return status;
}

static int ctl_shard_split(struct ctl *c)
{
	struct reshard *job;
	uint64_t shard = 0;
	int rv;

	if (!c->n_args == !opt.shard_count)
		return cli_usage_error("give either SHARD or --count");
	if (c->n_args && !ctl_parse_number("SHARD", c->args[0], 0, SHARDS_MAX - 1, &shard))
		return CTL_USAGE;
	job = new_job(c);
	rv = load_table(job);
	if (!rv)
		rv = c->n_args ? plan_split(job, (uint32_t)shard) :
				 plan_even_shares(job, opt.shard_count);
	return end_job(job, rv ? rv : run_plan(job));
}

static bool parse_range(const char *text, uint64_t *first, uint64_t *last)
{
	char *copy = xstrdup(text), *dash = strchr(copy, '-');
	bool valid;

	if (dash)
		*dash = 0;
	valid = ctl_parse_number("SLOTS", copy, 0, SLOT_COUNT - 1, first) &&
		ctl_parse_number("SLOTS", dash ? dash + 1 : copy, *first, SLOT_COUNT - 1, last);
	free(copy);
	return valid;
}

static int ctl_slots_move(struct ctl *c)
{
	uint64_t first, last, target, only = 0;
	struct reshard *job;
	int rv;

	if (!parse_range(c->args[0], &first, &last) ||
	    !ctl_parse_number("TARGET", c->args[1], 0, SHARDS_MAX - 1, &target) ||
	    (opt.from && !ctl_parse_number("--from", opt.from, 0, SHARDS_MAX - 1, &only)))
		return CTL_USAGE;
	if (opt.from && only == target)
		return cli_usage_error("--from and TARGET are the same shard");
	if (opt.from && opt.all)
		return cli_usage_error("give either --from or --all");
	if (first < last && !opt.from && !opt.all && !c->dry_run)
		return cli_usage_error("a range can take slots from every shard: select one with "
				       "--from, or confirm with --all; --dry-run shows the plan");
	job = new_job(c);
	rv = load_table(job);
	if (!rv)
		rv = check_exists(job, max_u64(target, only));
	for (uint32_t source = 0; !rv && source < job->shards; source++)
		if (source != target && (!opt.from || source == only))
			plan_move(job, source, (uint32_t)target, (uint32_t)first, (uint32_t)last,
				  SLOT_COUNT);
	return end_job(job, rv ? rv : run_plan(job));
}

static void print_shares(const struct reshard *job)
{
	struct table t;

	table_init(&t, "shard slots share");
	for (uint32_t shard = 0; shard < job->shards; shard++) {
		table_cell(&t, "%u", shard);
		table_cell(&t, "%u", job->owned[shard]);
		table_cell(&t, "%.2f%%", 100.0 * job->owned[shard] / SLOT_COUNT);
	}
	table_print(&t, stdout);
}

static int ctl_slots_list(struct ctl *c)
{
	struct reshard *job = new_job(c);
	int rv = load_table(job);

	if (!rv && c->json)
		ctl_print_json(json_incref(job->state));
	else if (!rv)
		print_shares(job);
	return end_job(job, rv);
}

static int ctl_slots_find(struct ctl *c)
{
	struct reshard *job;
	uint32_t slot;
	uint64_t id;
	int rv;

	if (!ctl_parse_account(c->args[0], &id))
		return CTL_USAGE;
	slot = slot_of_key(id);
	job = new_job(c);
	rv = load_table(job);
	if (!rv && c->json)
		ctl_print_json(json_pack("{s:b,s:i,s:i}", "ok", 1, "slot", slot, "shard",
					 job->owner[slot]));
	else if (!rv)
		printf("slot %u, in shard %u\n", slot, job->owner[slot]);
	return end_job(job, rv);
}

static int ctl_slots_status(struct ctl *c)
{
	struct reshard *job = new_job(c);
	int rv = refresh(job, false);

	job->retry_ms = CTL_WAIT_RETRY_MS;
	begin_progress(job);
	job->first_move = UINT64_MAX; /* A cancelled move is not an error here. */
	if (!rv && opt.wait)
		rv = wait_for_moves(job, 0);
	if (!rv && c->json) {
		ctl_print_json(json_incref(job->state));
	} else if (!rv) {
		print_objects(queue_of(job),
			      "id source target slots phase percent rows records bytes pause_ms");
		printf("unfinished moves: %" PRIu64 "\n", ctl_uint(job->state, "unfinished"));
	}
	return end_job(job, rv);
}

static int ctl_slots_cancel(struct ctl *c)
{
	uint64_t id;

	if (!ctl_parse_number("ID", c->args[0], 1, U53_MAX, &id))
		return CTL_USAGE;
	return ctl_execute(
		c, json_pack("{s:s,s:I}", "command", "slots-cancel", "id", (json_int_t)id),
		"requested the cancellation; run `quipuctl slots status` to see the result");
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_option option_table[] = {
	{ "wait", 0, NULL, "Show progress and wait until the slot moves have finished.",
	  CLI_FLAG(struct options, wait), .id = "slots-wait" },
	{ "count", 0, "N", "Add shards until there are N, and give all shards equally many slots.",
	  CLI_NUMBER(struct options, shard_count, 1, SHARDS_MAX), .id = "shard-count" },
	{ "from", 0, "SHARD", "Move only the slots that this shard owns.",
	  CLI_STRING(struct options, from), .id = "source-shard" },
	{ "all", 0, NULL, "Confirm that the slots are taken from all shards that own any of them.",
	  CLI_FLAG(struct options, all), .id = "all-sources" },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "shard split", "[SHARD]", "Add shards and move slots to them", RUN(ctl_shard_split),
	  .options = "shard-count dry-run slots-wait",
	  .description = "With SHARD, half of that shard's slots move to a new shard, or to the "
			 "last shard if it is empty. With --count, all shards are split; repeat "
			 "the command to resume it after an interruption. Queued moves continue "
			 "without quipuctl. Shards cannot be removed.",
	  .example = "quipuctl shard split --count 16 --wait" },
	{ "slots", "", "Inspect and move hash slots",
	  .description = "Each account and group hashes to one of 16384 slots, and each slot "
			 "belongs to one shard." },
	{ "slots list", "", "Show how many slots each shard owns", RUN(ctl_slots_list),
	  .description = "With --json, \"owners\" lists the shard of every slot.",
	  .example = "quipuctl slots list" },
	{ "slots find", "ID", "Show the slot and shard of an account or group", RUN(ctl_slots_find),
	  .example = "quipuctl slots find 5f3a9c0e7b21d486" },
	{ "slots move", "SLOTS TARGET", "Move slots to another shard", RUN(ctl_slots_move),
	  .options = "source-shard all-sources dry-run slots-wait",
	  .description = "SLOTS is a number from 0 to 16383, or a range such as 100-199. TARGET "
			 "is an existing shard. The slots are served while they are copied, and "
			 "pause briefly at the end. Repeating the command is safe. A range needs "
			 "--from or --all, because neighboring slots belong to different shards.",
	  .example = "quipuctl slots move 0-1023 5 --from 2 --wait" },
	{ "slots status", "", "Show the progress of the last 64 slot moves", RUN(ctl_slots_status),
	  .options = "slots-wait", .example = "quipuctl slots status" },
	{ "slots cancel", "ID", "Cancel a slot move", RUN(ctl_slots_cancel),
	  .description = "A move that has already copied everything may still finish.",
	  .example = "quipuctl slots cancel 12" },
	{ 0 },
};

const struct ctl_module ctl_reshard_module = { command_table, option_table, &opt };
