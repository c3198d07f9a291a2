/* Follows the Raft logs of all shards with the admin commands of
 * gateway/admin/cluster/backup_log.c. Any replica can supply a committed entry, so each request may
 * go to another node. */
#include "tools/quipuctl/backup/archiver.h"
#include "base/clock.h"
#include "base/minmax.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define FILE_BYTES (16u << 20) /* at which a round continues in another file */
#define APPLY_WAIT_US 500000   /* for a follower to apply an entry, before another node is tried */
#define REPORT_TIMEOUT_MS 3000

/* The cluster ID is only a hash of the cluster's name. A cluster that has lost all of its disks and
 * started empty has the same ID and epoch, and soon the same Raft indexes. */
static bool share_a_disk(struct bytes nodes, struct bytes other_nodes)
{
	static const uint8_t unknown[16];
	struct backup_node a, b;

	while (backup_node_next(&nodes, &a))
		for (struct bytes list = other_nodes; backup_node_next(&list, &b);)
			if (!memcmp(a.disk_id, b.disk_id, 16) && memcmp(a.disk_id, unknown, 16))
				return true;
	return false;
}

static void remember_nodes(struct archiver *a)
{
	buf_clear(&a->known_nodes);
	buf_put(&a->known_nodes, a->cut.nodes.data, a->cut.nodes.len);
}

static int resume_log(struct archiver *a, const json_t *catalog, struct failure *f)
{
	struct bytes list = a->previous.file.point.positions;
	struct backup_position position;

	for (uint32_t shard = 0; backup_position_next(&list, &position); shard++) {
		a->shards[shard].index = position.index;
		a->shards[shard].restrictions = position.restrictions;
	}
	archiver_follow_all(a);
	cut_assign(&a->cut, &a->previous.file.point);
	return backup_log_resume(&a->log, a->store, catalog, &a->previous, &f->err) ?
		       failure_of_destination(f) :
		       0;
}

/* A damaged log is replaced, like any other damaged file. */
static int load_previous(struct archiver *a, const json_t *catalog, struct failure *f)
{
	int rv = backup_log_latest(a->store, catalog, &a->previous, &f->err);

	if (rv != ERR_CORRUPT && rv != ERR_FORMAT && rv != ERR_NOT_FOUND)
		return rv ? failure_of_destination(f) : 0;
	fprintf(stderr, "quipuctl: warning: replacing a damaged log: %s\n", f->err.msg);
	a->previous.file = (struct backup_log_file){ 0 };
	return 0;
}

int archiver_open(struct archiver *a, struct backup_source *source, struct backup_store *store,
		  bool resume, struct failure *f)
{
	const json_t *catalog = backup_current(store);
	const struct backup_point *previous = &a->previous.file.point;

	a->source = source;
	if (backup_store_share(&a->store, store, &f->err))
		return failure_of_destination(f);
	archiver_report(a, NULL);
	if (catalog && load_previous(a, catalog, f))
		return f->err.code;
	resume = resume && previous->positions.len &&
		 ctl_uint(catalog, "epoch") == ctl_uint(source->cluster, "epoch");
	if (resume)
		cut_assign(&a->cut, previous);
	if (cut_take(&a->cut, source, resume, f))
		return f->err.code;
	resume = resume && share_a_disk(previous->nodes, a->cut.point.nodes);
	if (!resume && a->cut.point.partial_ms && cut_take(&a->cut, source, false, f))
		return f->err.code;
	if (backup_point_shards(&a->cut.point) < backup_point_shards(previous)) {
		err_set(&f->err, ERR_EXISTS,
			"cannot back up to %s: it contains a backup with more "
			"shards; " BACKUP_HISTORY_ADVICE,
			backup_store_name(store));
		return failure_of_destination(f);
	}
	remember_nodes(a);
	if (resume)
		return resume_log(a, catalog, f);
	backup_log_begin(&a->log, a->store);
	return 0;
}

void archiver_close(struct archiver *a)
{
	backup_log_release(&a->log);
	backup_store_close(a->store);
	cut_release(&a->cut);
	buf_release(&a->previous.stored);
	buf_release(&a->known_nodes);
}

uint64_t archiver_begin_snapshots(struct archiver *a)
{
	/* The earlier files will be deleted, so the next ones must repeat all restrictions. */
	for (uint32_t shard = 0; shard < SHARDS_MAX; shard++)
		a->shards[shard].restrictions = 0;
	a->log.bytes = 0;
	return a->log.next;
}

void archiver_add_snapshot(struct archiver *a, uint32_t shard, uint64_t index)
{
	if (shard < a->followed)
		return;
	a->shards[shard].index = index;
	a->followed = shard + 1;
}

void archiver_follow_all(struct archiver *a)
{
	a->followed = SHARDS_MAX;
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

static int add_run(const struct entry_request *r, const struct buf *entries, struct err *e)
{
	uint64_t *index = &r->archiver->shards[r->shard].index, count = 0, term;
	struct backup_run run = { r->shard, *index + 1, buf_bytes(entries) };
	struct bytes rest = run.entries, payload;

	while (backup_take_entry(&rest, &term, &payload))
		count++;
	if (rest.len || count > r->last - *index)
		return err_set(e, ERR_FORMAT, "invalid response to backup-entries");
	backup_run_put(&r->archiver->log.runs, &run);
	*index += count;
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
			    json_integer((json_int_t)r->archiver->shards[r->shard].index + 1));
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

static int copy_entries(struct archiver *a, uint32_t shard, uint64_t last, struct failure *f)
{
	struct entry_request request = { a, shard, last };
	int rv = 0;

	if (last < a->shards[shard].index) {
		err_set(&f->err, ERR_TRUNCATED, "its Raft log is shorter than the backup's");
		return failure_of_destination(f);
	}
	while (!rv && a->shards[shard].index < last) {
		rv = source_try_nodes(a->source, fetch_entries, &request, f);
		if (rv && !strcmp(f->name, "not-found")) {
			f->err.code = ERR_TRUNCATED;
			rv = failure_of_destination(f);
		}
		if (!rv)
			rv = flush_if_full(a, f);
	}
	return rv;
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
	if (!share_a_disk(buf_bytes(&a->known_nodes), a->cut.point.nodes)) {
		err_set(&f->err, ERR_TRUNCATED,
			"cannot continue the backup's log: all nodes have new disks");
		return failure_of_destination(f);
	}
	remember_nodes(a);
	list = a->cut.point.positions;
	for (uint32_t shard = 0; shard < a->followed && backup_position_next(&list, &position);
	     shard++)
		if (copy_entries(a, shard, position.index, f) ||
		    copy_restrictions(a, shard, position.restrictions, f))
			return err_wrap(&f->err, "cannot continue the backup's log of shard %u",
					shard);
	return backup_log_append(&a->log, &a->cut.point, &f->err) ? failure_of_destination(f) : 0;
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

void archiver_report(struct archiver *a, const json_t *catalog)
{
	struct report report = { a->source, ctl_request("backup-progress") };

	if (catalog) {
		uint64_t now_ms = clock_wall_ms(&clock_real);
		uint64_t age_s = (clock_us(&clock_real) - a->cut.started_us) / 1000000;
		uint64_t snapshot_age_s =
			(now_ms - min_u64(now_ms, ctl_uint(catalog, "started_ms"))) / 1000;

		json_object_set_new(report.request, "age_s", json_integer((json_int_t)age_s));
		json_object_set_new(report.request, "snapshot_age_s",
				    json_integer((json_int_t)snapshot_age_s));
	}
	admin_cluster_for_each(ctl_cluster(a->source->c), send_report, &report);
	json_decref(report.request);
}
