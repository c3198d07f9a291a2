/* Follows the Raft logs of all shards with the admin commands of
 * gateway/admin/cluster/backup_log.c. Any replica can supply a committed entry, so each request may
 * go to another node. */
#include "tools/quipuctl/backup/archiver.h"
#include "base/alloc.h"
#include "base/clock.h"
#include "base/minmax.h"
#include "consensus/fsm/fsm.h"
#include "consensus/raft/raft_group.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define FILE_BYTES (16u << 20) /* at which a round continues in another file */
#define APPLY_WAIT_US 500000   /* for a follower to apply an entry, before another node is tried */
#define REPORT_TIMEOUT_MS 3000
#define DAMAGED_FILES_MAX 256	/* at the end of a log, in the search for an intact point */
#define LISTING_SLOW_US 1000000 /* above which not every round has a listing */
#define LISTING_PAUSE_FACTOR 10 /* bounds the share of time that is spent on listings */

static void report_damage(struct archiver *a);

/* Makes the log start after the positions of `point`. */
static void start_at(struct archiver *a, const struct backup_point *point)
{
	struct bytes list = point->positions;
	struct backup_position position;

	for (uint32_t shard = 0; backup_position_next(&list, &position); shard++) {
		a->shards[shard].tail = (struct log_tail){ position.index, position.history };
		a->shards[shard].restrictions = position.restrictions;
	}
}

static int resume_log(struct archiver *a, const json_t *catalog, struct failure *f)
{
	start_at(a, &a->previous.file.point);
	cut_assign(&a->cut, &a->previous.file.point);
	return backup_log_resume(&a->log, a->store, catalog, &a->previous, &f->err) ?
		       failure_of_destination(f) :
		       0;
}

static bool is_damage(int rv)
{
	return rv == ERR_CORRUPT || rv == ERR_FORMAT || rv == ERR_NOT_FOUND;
}

/* The log may be the only copy of records that the cluster has lost, so the new snapshots must
 * extend the latest point that is still readable. */
static int find_intact_point(struct archiver *a, const json_t *catalog, struct err *e)
{
	struct backup_log_range log = backup_log_range(catalog);
	uint64_t number = a->previous.number;

	for (unsigned i = 0; i < DAMAGED_FILES_MAX && number > log.first; i++) {
		int rv = backup_log_read(a->store, log.id, --number, &a->previous, e);

		if (rv ? !is_damage(rv) : a->previous.file.point.positions.len > 0)
			return rv;
	}
	a->previous.file = (struct backup_log_file){ 0 };
	return 0;
}

/* Clears *resume if the backup is damaged. New snapshots and a new log then replace it. */
static int load_previous(struct archiver *a, const json_t *catalog,
			 const struct backup_log_mark **resume, struct err *e)
{
	int rv = backup_log_latest(a->store, catalog, &a->previous, e);
	bool has_point = !rv;

	if (!rv && *resume)
		rv = backup_log_check_chain(a->store, catalog, a->previous.number, **resume, e);
	if (!rv && *resume)
		rv = backup_log_check_files(a->store, catalog, a->previous.number, e);
	if (!is_damage(rv))
		return rv;
	fprintf(stderr, "quipuctl: warning: replacing a damaged backup: %s\n", e->msg);
	if (*resume)
		report_damage(a);
	*resume = NULL;
	return has_point ? 0 : find_intact_point(a, catalog, e);
}

int archiver_open(struct archiver *a, struct backup_source *source, struct backup_store *store,
		  const struct backup_log_mark *resume, struct failure *f)
{
	const json_t *catalog = backup_current(store);
	const struct backup_point *previous = &a->previous.file.point;

	a->source = source;
	if (backup_store_share(&a->store, store, &f->err))
		return failure_of_destination(f);
	if (resume && !catalog)
		report_damage(a);
	else
		archiver_report(a, NULL);
	if (catalog && load_previous(a, catalog, &resume, &f->err))
		return failure_of_destination(f);
	if (!previous->positions.len ||
	    ctl_uint(catalog, "epoch") != ctl_uint(source->cluster, "epoch"))
		resume = NULL;
	if (resume)
		cut_assign(&a->cut, previous);
	if (cut_take(&a->cut, source, resume != NULL, f))
		return f->err.code;
	if (backup_point_shards(&a->cut.point) < backup_point_shards(previous)) {
		err_set(&f->err, ERR_EXISTS,
			"cannot back up to %s: it contains a backup with more "
			"shards; " BACKUP_HISTORY_ADVICE,
			backup_store_name(store));
		return failure_of_destination(f);
	}
	if (resume)
		return resume_log(a, catalog, f);
	start_at(a, &a->cut.point);
	backup_log_begin(&a->log, a->store);
	return 0;
}

void archiver_close(struct archiver *a)
{
	backup_log_release(&a->log);
	backup_store_close(a->store);
	cut_release(&a->cut);
	buf_release(&a->previous.stored);
}

struct backup_log_range archiver_begin_snapshots(struct archiver *a)
{
	/* The earlier files will be deleted, so the next ones must repeat all restrictions. */
	for (uint32_t shard = 0; shard < SHARDS_MAX; shard++)
		a->shards[shard].restrictions = 0;
	return (struct backup_log_range){ .id = a->log.id,
					  .first = a->log.next,
					  .earlier_bytes = a->log.bytes };
}

/* ---- Rounds ------------------------------------------------------------------------------ */

static int flush_if_full(struct archiver *a, struct failure *f)
{
	if (a->log.runs.len + a->log.restrictions.len < FILE_BYTES)
		return 0;
	return backup_log_append(&a->log, NULL, &f->err) ? failure_of_destination(f) : 0;
}

/* A request for the entries of a shard that follow those already copied. */
struct entry_request {
	struct archiver *archiver;
	uint32_t shard;
	uint64_t last;
};

/* Skips the entries that `tail` includes, and all after a gap. Returns false if one is
 * malformed. */
static bool extend_tail(struct log_tail *tail, struct backup_run run)
{
	struct bytes payload;
	uint64_t term;

	for (uint64_t index = run.first; backup_take_entry(&run.entries, &term, &payload);
	     index++) {
		if (index != tail->index + 1)
			continue;
		tail->index = index;
		if (payload.data[0] == RAFT_GROUP_COMMAND)
			tail->history = fsm_history_extend(tail->history, index, payload);
	}
	return !run.entries.len;
}

static bool ends_at(struct log_tail tail, const struct backup_position *position)
{
	return tail.index == position->index && tail.history == position->history;
}

static int add_run(const struct entry_request *r, const struct buf *entries, struct err *e)
{
	struct log_tail tail = r->archiver->shards[r->shard].tail;
	struct backup_run run = { r->shard, tail.index + 1, buf_bytes(entries) };

	if (!extend_tail(&tail, run) || tail.index > r->last)
		return err_set(e, ERR_FORMAT, "invalid response to backup-entries");
	backup_run_put(&r->archiver->log.runs, &run);
	r->archiver->shards[r->shard].tail = tail;
	return 0;
}

static int fetch_entries(void *arg, unsigned node, struct failure *f)
{
	const struct entry_request *r = arg;
	uint64_t deadline_us = clock_us(&clock_real) + APPLY_WAIT_US;
	json_t *request = source_request("backup-entries", r->shard), *response;
	struct buf entries = BUF_INIT;
	int rv;

	json_object_set_new(request, "first",
			    json_integer((json_int_t)r->archiver->shards[r->shard].tail.index + 1));
	json_object_set_new(request, "last", json_integer((json_int_t)r->last));
	while ((rv = source_call(r->archiver->source, node, json_incref(request), &response, f)) &&
	       !strcmp(f->name, "unavailable") && clock_us(&clock_real) < deadline_us)
		usleep(SOURCE_POLL_DELAY_US);
	json_decref(request);
	if (rv)
		return rv;
	rv = source_decode(response, "entries", &entries, &f->err);
	if (!rv)
		rv = add_run(r, &entries, &f->err);
	json_decref(response);
	buf_release(&entries);
	return rv;
}

static int copy_entries(struct archiver *a, uint32_t shard, const struct backup_position *to,
			struct failure *f)
{
	struct entry_request request = { a, shard, to->index };
	int rv = 0;

	while (!rv && a->shards[shard].tail.index < to->index) {
		rv = source_try_nodes(a->source, fetch_entries, &request, f);
		if (rv && !strcmp(f->name, "not-found")) {
			f->err.code = ERR_TRUNCATED;
			rv = failure_of_destination(f);
		}
		if (!rv)
			rv = flush_if_full(a, f);
	}
	if (rv || ends_at(a->shards[shard].tail, to))
		return rv;
	err_set(&f->err, ERR_TRUNCATED, "its Raft log lacks entries that the backup has");
	return failure_of_destination(f);
}

static int add_restrictions(struct archiver *a, uint32_t shard, const json_t *response,
			    struct err *e)
{
	struct buf page = BUF_INIT;
	struct restriction restriction;
	int rv = source_decode(response, "restrictions", &page, e);
	struct bytes list = buf_bytes(&page);

	for (; !rv && restriction_next(&list, &restriction); a->shards[shard].restrictions++)
		restriction_put(&a->log.restrictions, &restriction);
	if (!rv && list.len)
		rv = err_set(e, ERR_FORMAT, "invalid response to backup-restrictions");
	buf_release(&page);
	return rv;
}

static int copy_restrictions(struct archiver *a, uint32_t shard, uint64_t end, struct failure *f)
{
	int rv = 0;

	while (!rv && a->shards[shard].restrictions < end) {
		json_t *request = source_request("backup-restrictions", shard), *response = NULL;

		json_object_set_new(request, "first",
				    json_integer((json_int_t)a->shards[shard].restrictions));
		json_object_set_new(request, "end", json_integer((json_int_t)end));
		rv = source_call_any(a->source, request, &response, f);
		if (!rv)
			rv = add_restrictions(a, shard, response, &f->err);
		if (!rv)
			rv = flush_if_full(a, f);
		json_decref(response);
	}
	return rv;
}

int archiver_round(struct archiver *a, bool allow_partial, struct failure *f)
{
	struct backup_position position;
	struct bytes list;

	if (cut_take(&a->cut, a->source, allow_partial, f))
		return f->err.code;
	list = a->cut.point.positions;
	for (uint32_t shard = 0; backup_position_next(&list, &position); shard++)
		if (copy_entries(a, shard, &position, f) ||
		    copy_restrictions(a, shard, position.restrictions, f))
			return err_wrap(&f->err, "cannot continue the backup's log of shard %u",
					shard);
	return backup_log_append(&a->log, &a->cut.point, &f->err) ? failure_of_destination(f) : 0;
}

/* ---- Checking new snapshots -------------------------------------------------------------- */

static int extend_tails(void *arg, const struct backup_log_item *item, struct err *e)
{
	struct log_tail *tails = arg;
	struct backup_run run;

	(void)e;
	for (struct bytes list = item->file.runs; backup_run_next(&list, &run);)
		extend_tail(&tails[run.shard], run);
	return 0;
}

/* A snapshot and the entries may come from different replicas, or from before and after a disk has
 * gone back in time. This follows the steps of a restore, but computes only the history hashes. */
int archiver_check_snapshots(const struct archiver *a, const json_t *catalog, struct err *e)
{
	struct log_tail *tails = xcalloc(SHARDS_MAX, sizeof *tails);
	struct bytes list = a->cut.point.positions;
	struct backup_position position;
	const json_t *entry;
	size_t shard;
	int rv;

	json_array_foreach(json_object_get(catalog, "shard"), shard, entry)
		tails[shard] = (struct log_tail){
			ctl_uint(entry, "index"), strtoull(ctl_string(entry, "history"), NULL, 16)
		};
	rv = backup_log_walk(a->store, catalog, a->log.next - 1, extend_tails, tails, e);
	for (shard = 0; !rv && backup_position_next(&list, &position); shard++)
		if (!ends_at(tails[shard], &position))
			rv = err_set(
				e, ERR_CORRUPT,
				"the snapshot of shard %zu has another history than its leader",
				shard);
	free(tails);
	return rv ? err_wrap(e, "cannot complete the backup") : 0;
}

/* ---- Reports ----------------------------------------------------------------------------- */

struct report {
	struct backup_source *source;
	json_t *request;
};

/* Runs in a thread per node. A node without a session gets a connection of its own, so that one
 * that hangs costs only a short timeout, and a restarted one is not mistaken for having a
 * session. */
static void send_report(struct admin_node *node, unsigned i, void *arg)
{
	const struct report *report = arg;
	struct admin_node temporary = { .address = node->address,
					.identity = node->identity,
					.id = node->id,
					.timeout_ms = REPORT_TIMEOUT_MS };
	char name[ADMIN_NAME_MAX];
	json_t *response;

	if (report->source->started[i] && !admin_client_is_closed(node->client)) {
		source_notify(report->source, i, json_deep_copy(report->request));
		return;
	}
	if (!admin_node_call(&temporary, json_deep_copy(report->request), &response, name,
			     &node->error)) {
		json_decref(response);
		node->error = (struct err){ 0 };
	}
	admin_client_free(temporary.client);
}

static void broadcast(struct archiver *a, json_t *request)
{
	struct report report = { a->source, request };

	admin_cluster_for_each(ctl_cluster(a->source->c), send_report, &report);
	json_decref(request);
}

/* Withdraws the earlier reports, with an age that exceeds the Unix time. */
static void report_damage(struct archiver *a)
{
	broadcast(a, json_pack("{s:s,s:I,s:I}", "command", "backup-progress", "age_s",
			       (json_int_t)U53_MAX, "snapshot_age_s", (json_int_t)U53_MAX));
}

int archiver_check_files(struct archiver *a, const json_t *catalog, struct failure *f)
{
	uint64_t started_us = clock_us(&clock_real), took_us;
	int rv;

	if (started_us < a->listing_due_us)
		return 0;
	rv = backup_log_check_files(a->store, catalog, a->log.next - 1, &f->err);
	took_us = clock_us(&clock_real) - started_us;
	if (took_us > LISTING_SLOW_US)
		a->listing_due_us = started_us + took_us * LISTING_PAUSE_FACTOR;
	if (is_damage(rv))
		report_damage(a);
	return rv ? failure_of_destination(f) : 0;
}

void archiver_report(struct archiver *a, const json_t *catalog)
{
	json_t *request = ctl_request("backup-progress");

	if (catalog) {
		uint64_t now_ms = clock_wall_ms(&clock_real);
		uint64_t age_s = (clock_us(&clock_real) - a->cut.started_us) / 1000000;
		uint64_t snapshot_age_s =
			(now_ms - min_u64(now_ms, ctl_uint(catalog, "started_ms"))) / 1000;

		json_object_set_new(request, "age_s", json_integer((json_int_t)age_s));
		json_object_set_new(request, "snapshot_age_s",
				    json_integer((json_int_t)snapshot_age_s));
	}
	broadcast(a, request);
}
