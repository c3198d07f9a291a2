/* quipuctl backup: takes an incremental backup of a running cluster, once or continuously.
 *
 * A backup consists of a snapshot of each shard, and a log of the Raft entries that lead from the
 * snapshots to a common restore point (archiver.h). A continuous backup keeps appending restore
 * points to the log, also while it replaces the snapshots.
 *
 * Snapshots are copied one at a time, with these admin commands (gateway/admin/cluster/backup.c):
 *
 *   backup-index   returns a Raft index that covers all acknowledged writes
 *   backup-shard   makes a node with a healthy replica pin a snapshot that includes that index
 *   backup-read    returns a piece of one of the snapshot's files
 *   backup-object  the same for an object of tiered storage
 *   backup-end     releases the snapshot
 *
 * If a node fails or sends a corrupt file, the shard starts again with a snapshot from the next
 * node. Files that are already stored are reused, whichever node or earlier run they came from. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/timestamp.h"
#include "gateway/admin/admin.h"
#include "media/s3/config.h"
#include "tools/lib/duration.h"
#include "tools/quipuctl/backup/archiver.h"
#include "tools/quipuctl/backup/backup.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/services/audit.h"

#include <inttypes.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define SNAPSHOT_TIMEOUT_US 120000000ull
#define BUSY_TIMEOUT_US 120000000ull
#define RENEW_INTERVAL_US 5000000ull
#define INTERVAL_MAX_S 300	       /* well below JOURNAL_KEEP_LEASE_US */
#define SNAPSHOT_INTERVAL_MAX_S 86400  /* bounds how long erased content stays in the backup */
#define LOG_BYTES_MIN (64u << 20)      /* a smaller log never causes new snapshots */
#define SNAPSHOT_RETRY_US 600000000ull /* after a failure, while the log continues */
#define RETRY_MAX_S 16		       /* longest delay after other failures */
#define GIVE_UP_US 600000000ull	       /* without a new restore point */

struct backup_flags backup_flags = { .rate_mib = 64,
				     .interval_s = 15,
				     .snapshot_interval_s = SNAPSHOT_INTERVAL_MAX_S };

/* What a continuous backup remembers when it starts again after a failure. */
struct follow_state {
	bool needs_new_log;
	char lock_token[BACKUP_TOKEN_LEN + 1];
	struct backup_log_mark reported; /* the file with the latest reported point */
	uint64_t snapshot_retry_us;	 /* earliest time of the next snapshots */
	uint64_t advanced_us;		 /* when the backup got its latest restore point */
};

struct backup_job {
	struct ctl *c;
	struct follow_state *follow; /* NULL unless the backup is continuous */
	struct backup_source source;
	struct backup_store *store;
	struct archiver archiver;
	uint64_t round_due_us;

	/* While snapshots are copied: */
	json_t *shards;	    /* catalog entries of the shards copied so far */
	json_t *signed_cut; /* for auditors, or NULL; it precedes the snapshots */
	struct progress progress;
	uint64_t bytes, reused;	 /* of these shards: the size, and the part that was not copied */
	struct shard_copy *copy; /* the snapshot that is pinned, or NULL */
};

/* One attempt to copy a shard from one node. */
struct shard_copy {
	struct backup_job *job;
	unsigned node;
	uint32_t shard;
	uint32_t file; /* the file that is being read */
	struct snap_manifest manifest;
	struct backup_check check;
	json_t *files; /* catalog entries */
	uint64_t bytes, reused;
	uint64_t renewed_us;
	struct failure *failure;
	bool source_failed; /* read_from_node() has described an error in `failure` */
};

/* ---- Restore points ---------------------------------------------------------------------- */

/* Returns true if the stored catalog names the log that is being written. */
static bool log_is_current(const struct backup_job *job)
{
	return !strcmp(backup_log_range(backup_current(job->store)).id, job->archiver.log.id);
}

static int report_progress(struct backup_job *job, struct failure *f)
{
	bool advanced = job->follow && log_is_current(job);

	if (advanced && archiver_check_files(&job->archiver, backup_current(job->store), f))
		return f->err.code;
	if (advanced) {
		job->follow->advanced_us = clock_us(&clock_real);
		job->follow->reported = backup_log_written(&job->archiver.log);
	}
	archiver_report(&job->archiver, advanced ? backup_current(job->store) : NULL);
	return 0;
}

static int run_round(struct backup_job *job, bool allow_partial, struct failure *f)
{
	int rv;

	job->round_due_us = clock_us(&clock_real) + backup_flags.interval_s * 1000000;
	job->source.waited_us = 0;
	rv = archiver_round(&job->archiver, allow_partial, f);
	return rv ? rv : report_progress(job, f);
}

/* Keeps the log up to date while a snapshot is copied. A later round makes up for a failed node.
 * Slow rounds still leave a third of each interval to the snapshot. */
static int run_round_if_due(struct backup_job *job, struct failure *f)
{
	int rv;

	if (clock_us(&clock_real) < job->round_due_us)
		return 0;
	rv = run_round(job, false, f);
	/* The snapshots cannot be completed now, but the log can continue without them. */
	if (rv == ERR_AGAIN && job->follow && log_is_current(job))
		return failure_of_destination(f);
	if (rv && !f->by_node)
		return rv;
	if (rv) {
		fprintf(stderr, "quipuctl: warning: %s\n", f->err.msg);
		archiver_report(&job->archiver, NULL);
	}
	job->round_due_us = max_u64(job->round_due_us,
				    clock_us(&clock_real) + backup_flags.interval_s * 1000000 / 3);
	return 0;
}

/* ---- Copying one shard ------------------------------------------------------------------- */

static int call_node(struct shard_copy *s, json_t *request, json_t **response)
{
	return source_call(&s->job->source, s->node, request, response, s->failure);
}

static json_t *read_request(const struct shard_copy *s, uint32_t file, uint64_t offset,
			    uint64_t length)
{
	char id[17];

	snprintf(id, sizeof id, "%016" PRIx64, s->manifest.id);
	return json_pack("{s:s,s:I,s:s,s:I,s:I,s:I}", "command", "backup-read", "shard",
			 (json_int_t)s->shard, "snapshot", id, "file", (json_int_t)file, "offset",
			 (json_int_t)offset, "length", (json_int_t)length);
}

/* A node releases a snapshot that is not read. This keeps it while the destination is slow. */
static void renew_snapshot(void *arg)
{
	struct backup_job *job = arg;

	if (!job->copy || clock_us(&clock_real) - job->copy->renewed_us < RENEW_INTERVAL_US)
		return;
	source_notify(&job->source, job->copy->node, read_request(job->copy, 0, 0, 1));
	job->copy->renewed_us = clock_us(&clock_real);
}

/* Waits for a snapshot that includes `index`, and returns its encoded manifest. */
static int pin_snapshot(struct shard_copy *s, uint64_t index, struct buf *manifest)
{
	uint64_t deadline_us = clock_us(&clock_real) + SNAPSHOT_TIMEOUT_US;
	struct err *e = &s->failure->err;

	for (; clock_us(&clock_real) < deadline_us; usleep(SOURCE_POLL_DELAY_US)) {
		json_t *request, *response;
		int rv = run_round_if_due(s->job, s->failure);

		if (rv)
			return rv;
		request = source_request("backup-shard", s->shard);
		json_object_set_new(request, "index", json_integer((json_int_t)index));
		rv = call_node(s, request, &response);
		if (rv)
			return rv;
		rv = json_is_true(json_object_get(response, "ready")) ?
			     source_decode(response, "manifest", manifest, e) :
			     ERR_AGAIN;
		json_decref(response);
		if (rv != ERR_AGAIN)
			return rv ? rv :
				    snap_decode(&s->manifest, manifest->data, manifest->len, e);
	}
	return err_set(e, ERR_TIMEOUT, "no snapshot was ready within %llu s",
		       SNAPSHOT_TIMEOUT_US / 1000000);
}

static json_t *piece_request(const struct shard_copy *s, uint64_t offset)
{
	const struct tier_object *o = s->check.object;
	uint64_t size = o ? o->bytes : snap_file_bytes(&s->manifest, s->file);
	json_t *request = read_request(s, s->file, offset,
				       min_u64(size - offset, ADMIN_BACKUP_READ_MAX));

	if (!o)
		return request;
	json_object_del(request, "file");
	json_object_update_new(request,
			       json_pack("{s:s,s:I,s:I,s:I}", "command", "backup-object", "kind",
					 (json_int_t)o->kind, "base", (json_int_t)o->base, "number",
					 (json_int_t)o->number));
	return request;
}

static int read_piece(struct shard_copy *s, uint64_t offset, struct buf *out)
{
	uint64_t deadline_us = clock_us(&clock_real) + BUSY_TIMEOUT_US;
	json_t *response;
	int rv;

	for (;; usleep(SOURCE_POLL_DELAY_US)) {
		rv = run_round_if_due(s->job, s->failure);
		if (!rv)
			rv = call_node(s, piece_request(s, offset), &response);
		s->renewed_us = clock_us(&clock_real);
		if (!rv)
			break;
		if (strcmp(s->failure->name, "busy") || s->renewed_us >= deadline_us)
			return rv;
	}
	rv = source_decode(response, "data", out, &s->failure->err);
	json_decref(response);
	return rv;
}

static int read_from_node(void *arg, uint64_t offset, struct buf *out, struct err *e)
{
	struct shard_copy *s = arg;
	int rv = read_piece(s, offset, out);

	s->source_failed = rv != 0;
	if (rv)
		*e = s->failure->err;
	return rv;
}

static int fail_copy(struct shard_copy *s, json_int_t file, const struct err *e)
{
	s->failure->err = *e;
	if (s->source_failed)
		return e->code;
	if (e->code != ERR_CORRUPT || file < 0)
		return failure_of_destination(s->failure);
	s->failure->by_node = true;
	snprintf(s->failure->name, sizeof s->failure->name, "corrupt");
	fprintf(stderr,
		"quipuctl: warning: %s sent a corrupt file; "
		"run \"quipuctl scrub %u\" on that node\n",
		s->job->source.nodes[s->node].address, s->shard);
	return e->code;
}

/* Stores a file, unless it is already stored. `file` is -1 for the manifest. */
static int copy_file(struct shard_copy *s, json_int_t file, const struct buf *manifest)
{
	struct backup_store *store = s->job->store;
	char path[BACKUP_PATH_MAX], sha[BACKUP_SHA];
	uint64_t bytes = manifest->len;
	struct err e;
	int rv = 0;

	if (file < 0) {
		backup_manifest_name(&s->manifest, path);
	} else if (s->check.object) {
		bytes = s->check.object->bytes;
		backup_object_name(s->shard, s->check.object, path);
	} else {
		s->file = (uint32_t)file;
		bytes = snap_file_bytes(&s->manifest, s->file);
		backup_name(&s->manifest, s->file, path);
	}
	if (!bytes)
		return 0;
	s->check.file = file;
	if (file < 0)
		rv = backup_put(store, path, manifest, sha, &e);
	else if (backup_reuse(store, path, bytes, &s->check, sha))
		s->reused += bytes;
	else
		rv = backup_write(store, path, bytes, read_from_node, s, &s->check, sha, &e);
	if (rv)
		return fail_copy(s, file, &e);
	s->bytes += bytes;
	json_array_insert_new(s->files, file < 0 ? 0 : json_array_size(s->files),
			      json_pack("{s:I,s:s,s:I,s:s}", "file", file, "path", path, "bytes",
					(json_int_t)bytes, "sha256", sha));
	return 0;
}

/* The rows were not read if the previous backup has the same snapshot, and so the same objects. */
static void keep_objects(struct shard_copy *s)
{
	json_t *entry;
	size_t i;

	json_array_foreach(json_object_get(s->check.previous, "files"), i, entry) {
		if (json_integer_value(json_object_get(entry, "file")) < snap_files(&s->manifest))
			continue;
		json_array_append(s->files, entry);
		s->bytes += backup_entry_bytes(entry);
		s->reused += backup_entry_bytes(entry);
	}
}

static int copy_objects(struct shard_copy *s, const struct buf *manifest)
{
	struct cursor in = cursor_of(s->check.objects->data, s->check.objects->len);
	struct tier_object o;
	int rv = 0;

	if (!s->check.has_checked_rows)
		keep_objects(s);
	s->check.object = &o;
	for (json_int_t file = snap_files(&s->manifest); !rv && cursor_left(&in); file++) {
		struct bytes stored;

		stored.data = cursor_lv(&in, SIZE_MAX, &stored.len);
		if (!tier_object_decode(&o, stored))
			rv = err_set(&s->failure->err, ERR_CORRUPT,
				     "the snapshot lists a malformed object");
		else if (!(rv = run_round_if_due(s->job, s->failure)))
			rv = copy_file(s, file, manifest);
	}
	s->check.object = NULL;
	return rv;
}

static void add_to_catalog(struct shard_copy *s, uint64_t clock)
{
	const struct snap_manifest *m = &s->manifest;
	const char *aligned_root = s->check.aligned_root;
	const char *history = *s->check.history ? s->check.history :
						  ctl_string(s->check.previous, "history");
	char root[65];

	/* The rows of an unchanged shard may not have been read. */
	if (!*aligned_root && m->leaves == ctl_uint(s->check.previous, "records"))
		aligned_root =
			json_string_value(json_object_get(s->check.previous, "aligned_root"));
	if (s->check.history_unknown)
		fprintf(stderr,
			"quipuctl: warning: shard %u has no hashes with which to compare its log "
			"with the previous backup\n",
			s->shard);
	json_array_append_new(s->job->shards,
			      json_pack("{s:I,s:I,s:I,s:I,s:I,s:s,s:s*,s:s,s:O}", "shard",
					(json_int_t)s->shard, "index", (json_int_t)m->index, "term",
					(json_int_t)m->term, "records", (json_int_t)m->leaves,
					"clock", (json_int_t)clock, "root",
					hex_encode(root, m->root, 32), "aligned_root", aligned_root,
					"history", history, "files", s->files));
	s->job->bytes += s->bytes;
	s->job->reused += s->reused;
}

/* Returns the history that the shard must continue, in the form of a catalog entry, or NULL. The
 * backup's latest restore point may have more records than its snapshot. */
static json_t *previous_history(const struct backup_job *job, uint32_t shard)
{
	json_t *entry = json_deep_copy(backup_previous_shard(job->store, shard));
	struct bytes list = job->archiver.previous.file.point.positions;
	uint64_t records = ctl_uint(entry, "records");
	struct backup_position position;
	char root[BACKUP_SHA];

	for (uint32_t i = 0; i <= shard; i++)
		if (!backup_position_next(&list, &position))
			return entry;
	if (position.records <= records)
		return entry;
	if (!entry)
		entry = json_object();
	if (position.records / TREE_ROW_HASHES != records / TREE_ROW_HASHES)
		json_object_del(entry, "aligned_root");
	json_object_set_new(entry, "records", json_integer((json_int_t)position.records));
	json_object_set_new(entry, "root", json_string(hex_encode(root, position.root, 32)));
	return entry;
}

static int copy_snapshot(struct shard_copy *s, const struct buf *manifest, uint64_t clock)
{
	json_t *previous = previous_history(s->job, s->shard);
	struct buf objects = BUF_INIT;
	int rv = 0;

	s->files = json_array();
	s->check = (struct backup_check){ .manifest = &s->manifest,
					  .previous = previous,
					  .objects = &objects };
	if (backup_check_manifest(&s->check, &s->failure->err))
		rv = failure_of_destination(s->failure);
	for (json_int_t file = 0; !rv && file < snap_files(&s->manifest); file++) {
		rv = run_round_if_due(s->job, s->failure);
		if (!rv)
			rv = copy_file(s, file, manifest);
	}
	if (!rv)
		rv = copy_objects(s, manifest);
	if (!rv) /* last, so that a refused snapshot leaves no file behind */
		rv = copy_file(s, -1, manifest);
	if (!rv)
		add_to_catalog(s, clock);
	buf_release(&objects);
	json_decref(s->files);
	json_decref(previous);
	return rv;
}

/* Copies the next shard from one node. */
static int copy_shard(void *arg, unsigned node, struct failure *f)
{
	struct backup_job *job = arg;
	struct shard_copy s = { .job = job,
				.node = node,
				.shard = (uint32_t)json_array_size(job->shards),
				.failure = f };
	uint64_t done = job->progress.done;
	struct buf manifest = BUF_INIT;
	json_t *position = NULL;
	int rv = call_node(&s, source_request("backup-index", s.shard), &position);

	if (!rv)
		rv = pin_snapshot(&s, ctl_uint(position, "index"), &manifest);
	if (!rv) {
		job->copy = &s;
		s.renewed_us = clock_us(&clock_real);
		rv = copy_snapshot(&s, &manifest, ctl_uint(position, "clock"));
		job->copy = NULL;
		source_notify(&job->source, node, source_request("backup-end", s.shard));
		snap_release(&s.manifest);
	}
	if (rv)
		job->progress.done = done;
	json_decref(position);
	buf_release(&manifest);
	return rv ? err_wrap(&f->err, "cannot back up shard %u", s.shard) : 0;
}

/* ---- The whole cluster ------------------------------------------------------------------- */

/* Estimates the size of the backup for the progress display. Returns 0 if it is unknown. */
static uint64_t estimate_size(struct backup_job *job)
{
	struct failure ignored;
	uint64_t sum = 0;
	json_t *o, *s;
	size_t i;

	if (source_call(&job->source, job->source.preferred, ctl_request("retention"), &o,
			&ignored))
		return 0;
	json_array_foreach(json_object_get(o, "shards"), i, s)
		sum += ctl_uint(s, "bytes") + ctl_uint(s, "remote_bytes");
	json_decref(o);
	return sum;
}

static int commit_catalog(struct backup_job *job, uint64_t started_ms, struct backup_log_range log,
			  struct err *e)
{
	const json_t *cluster = job->source.cluster;
	const struct archiver *archiver = &job->archiver;
	json_t *o = json_pack(
		"{s:I,s:s,s:s,s:I,s:I,s:I,s:I,s:I,s:I,s:{s:s,s:I,s:I,s:I},s:O}", "format",
		(json_int_t)BACKUP_FORMAT, "cluster", ctl_string(cluster, "cluster"), "cluster_id",
		ctl_string(cluster, "cluster_id"), "shards",
		(json_int_t)json_array_size(job->shards), "level",
		(json_int_t)archiver->cut.point.level, "epoch",
		(json_int_t)ctl_uint(cluster, "epoch"), "started_ms", (json_int_t)started_ms,
		"ended_ms", (json_int_t)clock_wall_ms(&clock_real), "bytes", (json_int_t)job->bytes,
		"log", "id", log.id, "earlier_bytes", (json_int_t)log.earlier_bytes, "first",
		(json_int_t)log.first, "last", (json_int_t)archiver->log.next - 1, "shard",
		job->shards);
	int rv;

	json_object_set(o, "initial_shards", json_object_get(cluster, "initial_shards"));
	if (job->signed_cut)
		json_object_set(o, "signed_cut", job->signed_cut);
	backup_set_checksum(o);
	rv = archiver_check_snapshots(archiver, o, e);
	if (!rv)
		rv = backup_update_commit(job->store, o, e);
	json_decref(o);
	return rv;
}

static void print_summary(struct backup_job *job, uint64_t started_ms)
{
	const char *to = backup_store_name(job->store);
	uint64_t copied = job->bytes - job->reused, complete_ms = job->archiver.cut.point.time_ms;
	char complete[TIMESTAMP_SIZE];

	timestamp_format(complete, complete_ms);
	if (job->c->json)
		ctl_print_json(json_pack(
			"{s:b,s:o*,s:I,s:I,s:I,s:I,s:I,s:I}", "ok", 1, "to", json_string(to),
			"shards", (json_int_t)json_array_size(job->shards), "bytes",
			(json_int_t)job->bytes, "copied", (json_int_t)copied, "reused",
			(json_int_t)job->reused, "started_ms", (json_int_t)started_ms,
			"complete_ms", (json_int_t)complete_ms));
	else
		printf("backed up %zu shards, %.1f MiB (%.1f MiB new); complete up to %s\n",
		       json_array_size(job->shards), (double)job->bytes / (1 << 20),
		       (double)copied / (1 << 20), complete);
	fflush(stdout);
}

static void prune(struct backup_job *job, bool keep_sealed)
{
	struct err e;

	if (backup_update_prune(job->store, keep_sealed, &e))
		fprintf(stderr, "quipuctl: warning: obsolete files remain: %s\n", e.msg);
}

/* Stores new snapshots of all shards and a restore point, and deletes what they replace. */
static int take_snapshots(struct backup_job *job, struct failure *f)
{
	uint64_t started_ms = clock_wall_ms(&clock_real);
	struct backup_log_range log = archiver_begin_snapshots(&job->archiver);

	if (job->follow) /* Repeated failures must not fill the destination. */
		prune(job, true);
	job->c->target = &job->source.nodes[job->source.preferred];
	json_decref(job->signed_cut);
	if (!ctl_take_signed_cut(job->c, &job->signed_cut))
		fputs("quipuctl: warning: the newest records have no signed checkpoint, so they "
		      "cannot be verified from this backup; see quipuctl audit status\n",
		      stderr);
	json_array_clear(job->shards);
	job->bytes = job->reused = 0;
	progress_begin(&job->progress, "backup", estimate_size(job), job->c->json);
	while (json_array_size(job->shards) < backup_point_shards(&job->archiver.cut.point))
		if (source_try_nodes(&job->source, copy_shard, job, f))
			return f->err.code;
	progress_end(&job->progress);
	job->progress.quiet = true;
	if (run_round(job, false, f))
		return f->err.code;
	if (commit_catalog(job, started_ms, log, &f->err))
		return failure_of_destination(f);
	if (report_progress(job, f))
		return f->err.code;
	prune(job, false);
	print_summary(job, started_ms);
	return 0;
}

/* ---- Continuous backup ------------------------------------------------------------------- */

/* Snapshots replace the log when it has reached their size. That bounds the storage and the time
 * of a restore, and copies at most one byte of snapshots for each byte of log. */
static bool snapshots_are_due(const struct backup_job *job)
{
	const json_t *catalog = backup_current(job->store);
	uint64_t age_ms = clock_wall_ms(&clock_real) - ctl_uint(catalog, "started_ms");
	uint64_t log_bytes = job->archiver.log.bytes - backup_log_range(catalog).earlier_bytes;

	return !job->archiver.cut.point.partial_ms &&
	       clock_us(&clock_real) >= job->follow->snapshot_retry_us &&
	       (age_ms >= backup_flags.snapshot_interval_s * 1000 ||
		log_bytes >= max_u64(ctl_uint(catalog, "bytes"), LOG_BYTES_MIN));
}

static int replace_snapshots(struct backup_job *job, struct failure *f)
{
	uint64_t delay_us = min_u64(SNAPSHOT_RETRY_US, backup_flags.snapshot_interval_s * 1000000);
	int rv = take_snapshots(job, f);

	if (rv)
		job->follow->snapshot_retry_us = clock_us(&clock_real) + delay_us;
	return rv;
}

static void sleep_until(uint64_t due_us)
{
	for (uint64_t now_us; (now_us = clock_us(&clock_real)) < due_us;)
		usleep((useconds_t)min_u64(due_us - now_us, 500000));
}

/* Returns 0 when the members of the cluster have changed, so that the caller finds the new ones. */
static int follow_log(struct backup_job *job, struct failure *f)
{
	const struct buf *nodes = &job->archiver.cut.nodes;
	uint64_t members = xxh3(nodes->data, nodes->len);
	int rv = log_is_current(job) ? run_round(job, true, f) : take_snapshots(job, f);

	job->follow->needs_new_log = !log_is_current(job);
	while (!rv && members == xxh3(nodes->data, nodes->len)) {
		sleep_until(job->round_due_us);
		rv = run_round(job, true, f);
		if (!rv && snapshots_are_due(job))
			rv = replace_snapshots(job, f);
	}
	job->follow->needs_new_log |= rv == ERR_TRUNCATED;
	return rv;
}

static int run_job(struct backup_job *job, struct failure *f)
{
	struct backup_options options = {
		.location = backup_flags.to,
		.key_file = backup_flags.encryption_key,
		.progress = &job->progress,
		.trust_catalog = !backup_flags.checksums &&
				 (job->follow || s3_is_url(backup_flags.to)),
		.lock_token = job->follow ? job->follow->lock_token : NULL,
		.heartbeat = renew_snapshot,
		.heartbeat_arg = job,
	};
	bool resume = job->follow && !job->follow->needs_new_log;

	if (backup_store_open(&job->store, &options, &f->err))
		return failure_of_destination(f);
	if (source_open(&job->source, job->c, f))
		return f->err.code;
	if (backup_update_begin(job->store, job->source.cluster, &f->err))
		return failure_of_destination(f);
	if (archiver_open(&job->archiver, &job->source, job->store,
			  resume ? &job->follow->reported : NULL, f))
		return f->err.code;
	job->round_due_us = clock_us(&clock_real) + backup_flags.interval_s * 1000000;
	return job->follow ? follow_log(job, f) : take_snapshots(job, f);
}

static int back_up(struct ctl *c, struct follow_state *follow, struct failure *f)
{
	struct backup_job *job = xcalloc(1, sizeof *job);
	int rv;

	job->c = c;
	job->follow = follow;
	job->shards = json_array();
	job->progress.rate = backup_flags.rate_mib << 20;
	rv = run_job(job, f);
	archiver_close(&job->archiver);
	backup_store_close(job->store);
	source_close(&job->source);
	json_decref(job->shards);
	json_decref(job->signed_cut);
	free(job);
	return rv;
}

/* Returns true if repeating the attempt cannot help, or would disturb another backup. */
static bool is_permanent(const struct failure *f)
{
	int code = f->err.code;

	return !strcmp(f->name, "forbidden") ||
	       (!f->by_node && (code == ERR_EXISTS || code == ERR_LOCKED || code == ERR_PERM ||
				code == ERR_CONFIG || code == ERR_VERSION || code == ERR_FORMAT));
}

/* A backup can be interrupted at any point. The first process of a container needs a handler. */
static void exit_at_once(int signal_number)
{
	(void)signal_number;
	_exit(CTL_OK);
}

/* Exits after a long outage too, so that the supervisor restarts it with current certificates. It
 * first tries a new log if it needs one, because the next process would not know that. */
static int back_up_continuously(struct ctl *c)
{
	struct follow_state follow = { .advanced_us = clock_us(&clock_real) };
	unsigned delay_s = 1;

	signal(SIGTERM, exit_at_once);
	for (;;) {
		uint64_t advanced_us = follow.advanced_us;
		bool tries_new_log = follow.needs_new_log, is_overdue;
		struct failure f = { 0 };

		if (!back_up(c, &follow, &f))
			continue;
		is_overdue = clock_us(&clock_real) - follow.advanced_us > GIVE_UP_US;
		if (is_permanent(&f) || (is_overdue && (tries_new_log || !follow.needs_new_log)))
			return failure_report(c, &f);
		delay_s = follow.advanced_us != advanced_us ?
				  1 :
				  (unsigned)min_u64(2 * delay_s, RETRY_MAX_S);
		fprintf(stderr, "quipuctl: warning: %s; retrying in %u s\n", f.err.msg, delay_s);
		sleep(delay_s);
	}
}

static int ctl_backup(struct ctl *c)
{
	struct failure f = { 0 };

	if (!backup_flags.to)
		return cli_usage_error("option --to is required");
	if (backup_flags.follow)
		return back_up_continuously(c);
	return back_up(c, NULL, &f) ? failure_report(c, &f) : CTL_OK;
}

/* ---- Command line --------------------------------------------------------------------------- */

static int parse_interval(const char *value, uint64_t max_s, uint64_t *seconds, struct err *e)
{
	if (duration_parse(value, seconds) && *seconds <= max_s)
		return 0;
	return err_set(e, ERR_INVALID, "expected a duration from 1s to %s, such as 30s",
		       duration_format(max_s));
}

static int set_interval(void *flags, const char *value, struct err *e)
{
	return parse_interval(value, INTERVAL_MAX_S, &((struct backup_flags *)flags)->interval_s,
			      e);
}

static int set_snapshot_interval(void *flags, const char *value, struct err *e)
{
	return parse_interval(value, SNAPSHOT_INTERVAL_MAX_S,
			      &((struct backup_flags *)flags)->snapshot_interval_s, e);
}

static const struct cli_option option_table[] = {
	{ "to", 0, "LOCATION", "Directory or S3 URL to write the backup to (required).",
	  CLI_STRING(struct backup_flags, to) },
	{ "encryption-key", 0, "FILE",
	  "Key with which the backup is encrypted, from \"quipuctl backup keygen\".",
	  CLI_STRING(struct backup_flags, encryption_key) },
	{ "follow", 0, NULL, "Keep running, and keep the backup up to date.",
	  CLI_FLAG(struct backup_flags, follow), .id = "backup-follow" },
	{ "interval", 0, "DURATION", "Time between two restore points (default: 15s; at most 5m).",
	  CLI_CUSTOM(set_interval), .id = "backup-interval" },
	{ "snapshot-interval", 0, "DURATION",
	  "With --follow, replace the snapshots at least this often, which deletes expired and "
	  "erased data from the backup (default and maximum: 24h).",
	  CLI_CUSTOM(set_snapshot_interval) },
	{ "checksums", 0, NULL,
	  "Read the files of the previous backup, and replace those that are corrupt. This is the "
	  "default for a directory, except with --follow.",
	  CLI_FLAG(struct backup_flags, checksums), .id = "backup-checksums" },
	{ "rate", 0, "N", "Copy at most N MiB per second; 0 means unlimited (default: 64).",
	  CLI_NUMBER(struct backup_flags, rate_mib, 0, 100000) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "backup", "", "Back up a running cluster, once or continuously",
	  RUN_ON(CTL_ALL_NODES, ctl_backup),
	  .options = "to encryption-key backup-follow backup-interval snapshot-interval rate "
		     "backup-checksums",
	  .description = "Copies a snapshot of every shard from a node that has a replica, and "
			 "then the Raft entries up to a common restore point. It "
			 "continues with another node if one fails. With local sockets, repeat "
			 "--data until the given nodes together have every shard. If the "
			 "destination contains an earlier backup, only new files are "
			 "copied. " ABOUT_LOCATION,
	  .example = "quipuctl backup --to /backup/quipu --encryption-key backup.key" },
	{ 0 },
};

const struct ctl_module ctl_backup_module = { command_table, option_table, &backup_flags };
