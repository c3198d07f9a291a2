/* quipuctl backup: takes an incremental backup of a running cluster.
 *
 * Shards are copied one at a time, with these admin commands (gateway/admin/cluster/backup.c):
 *
 *   backup-index   returns a Raft index that covers all acknowledged writes
 *   backup-shard   makes a node with a healthy replica pin a snapshot that includes that index
 *   backup-read    returns a piece of one of the snapshot's files
 *   backup-end     releases the snapshot
 *
 * If a node fails or sends a corrupt file, the shard starts again with a snapshot from the next
 * node. Files that are already stored are reused, whichever node or earlier run they came from.
 *
 * The snapshots are taken at different times, so a slot that moved in between would be in two of
 * them or in none. The catalog is therefore written only if no move overlapped the backup. */
#include "base/clock.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "base/timestamp.h"
#include "gateway/admin/admin.h"
#include "tools/backup/store.h"
#include "tools/quipuctl/backup/backup.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/services/audit.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#define ROUNDS_MAX 4 /* attempts per shard and node */
#define ROUND_DELAY_US 1000000
#define POLL_DELAY_US 20000
#define SNAPSHOT_TIMEOUT_US 120000000ull
#define BUSY_TIMEOUT_US 120000000ull
#define RENEW_INTERVAL_US 5000000ull

struct backup_flags backup_flags = { .rate_mib = 64 };

/* The failure of an admin request, as ctl_fail() takes it. */
struct failure {
	char name[ADMIN_NAME_MAX];
	struct err err;
};

struct backup_job {
	struct ctl *c;
	struct admin_node *nodes; /* `error` is set if the node's last connection has failed */
	unsigned n_nodes;
	bool started[NODE_ID_MAX]; /* "backup" has been sent on the node's current connection */
	unsigned node;		   /* index of the node in use */
	json_t *cluster; /* response to the admin command "backup", which describes the cluster */
	uint64_t last_move; /* ID of the latest slot move when the backup began */
	json_t *shards;	    /* catalog entries of the shards copied so far */
	struct backup_store *store;
	struct progress progress;
	uint64_t bytes, reused;	 /* of these shards: the size, and the part that was not copied */
	struct shard_copy *copy; /* the snapshot that is pinned, or NULL */
};

/* One attempt to copy a shard from the node in use. */
struct shard_copy {
	struct backup_job *job;
	uint32_t shard;
	uint32_t file; /* the file that is being read */
	struct snap_manifest manifest;
	struct backup_check check;
	json_t *files; /* catalog entries */
	uint64_t bytes, reused;
	uint64_t renewed_us;
	bool node_failed; /* otherwise, an error concerns the destination */
	struct failure failure;
};

/* ---- Admin requests ---------------------------------------------------------------------- */

/* Sends the command "backup". The node records it for auditors, and only then serves files on
 * this connection. */
static int start_session(struct backup_job *job, struct failure *f)
{
	struct admin_node *node = &job->nodes[job->node];
	json_t *cluster = NULL;
	int rv = admin_node_call(node, ctl_add_claims(job->c, ctl_request("backup")), &cluster,
				 f->name, &f->err);

	if (!rv && !job->cluster)
		job->cluster = json_incref(cluster);
	if (!rv &&
	    (strcmp(ctl_string(cluster, "cluster_id"), ctl_string(job->cluster, "cluster_id")) ||
	     ctl_uint(cluster, "epoch") != ctl_uint(job->cluster, "epoch")))
		rv = err_set(&f->err, ERR_INVALID,
			     "%s belongs to another cluster, or to another epoch of this one",
			     node->address);
	json_decref(cluster);
	job->started[job->node] = !rv;
	node->error = rv ? f->err : (struct err){ 0 };
	return rv;
}

static bool has_session(const struct backup_job *job)
{
	const struct admin_client *client = job->nodes[job->node].client;

	return job->started[job->node] && client && !admin_client_is_closed(client);
}

/* Sends a request, of which it takes ownership, to the node in use. */
static int call_node(struct backup_job *job, json_t *request, json_t **response, struct failure *f)
{
	struct admin_node *node = &job->nodes[job->node];
	int rv = has_session(job) ? 0 : start_session(job, f);

	if (rv) {
		json_decref(request);
		return rv;
	}
	rv = admin_node_call(node, request, response, f->name, &f->err);
	if (rv && !f->name[0])
		node->error = f->err;
	if (rv && !strcmp(f->name, "rejected")) /* The connection may have been replaced. */
		job->started[job->node] = false;
	return rv;
}

/* Sends a request whose outcome does not matter, unless the connection has been lost. */
static void notify_node(struct backup_job *job, json_t *request)
{
	struct failure ignored;
	json_t *response;

	if (!has_session(job))
		json_decref(request);
	else if (!call_node(job, request, &response, &ignored))
		json_decref(response);
}

static json_t *shard_request(const char *command, uint32_t shard)
{
	return json_pack("{s:s,s:I}", "command", command, "shard", (json_int_t)shard);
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
	notify_node(job, read_request(job->copy, 0, 0, 1));
	job->copy->renewed_us = clock_us(&clock_real);
}

/* ---- Copying one shard ------------------------------------------------------------------- */

static int decode_field(const json_t *response, const char *name, struct buf *out, struct err *e)
{
	const json_t *text = json_object_get(response, name);

	if (!json_string_length(text) ||
	    !base64url_get(out, json_string_value(text), json_string_length(text)))
		return err_set(e, ERR_FORMAT, "invalid response: \"%s\" is not base64url", name);
	return 0;
}

/* Waits for a snapshot that includes `index`, and returns its encoded manifest. */
static int pin_snapshot(struct shard_copy *s, uint64_t index, struct buf *manifest)
{
	uint64_t deadline_us = clock_us(&clock_real) + SNAPSHOT_TIMEOUT_US;
	struct err *e = &s->failure.err;

	for (; clock_us(&clock_real) < deadline_us; usleep(POLL_DELAY_US)) {
		json_t *request = shard_request("backup-shard", s->shard), *response;
		int rv;

		json_object_set_new(request, "index", json_integer((json_int_t)index));
		rv = call_node(s->job, request, &response, &s->failure);
		if (rv)
			return rv;
		rv = json_is_true(json_object_get(response, "ready")) ?
			     decode_field(response, "manifest", manifest, e) :
			     ERR_AGAIN;
		json_decref(response);
		if (rv != ERR_AGAIN)
			return rv ? rv :
				    snap_decode(&s->manifest, manifest->data, manifest->len, e);
	}
	return err_set(e, ERR_TIMEOUT, "no snapshot was ready within %llu s",
		       SNAPSHOT_TIMEOUT_US / 1000000);
}

static int read_from_node(void *arg, uint64_t offset, struct buf *out, struct err *e)
{
	struct shard_copy *s = arg;
	uint64_t left = snap_file_bytes(&s->manifest, s->file) - offset;
	uint64_t deadline_us = clock_us(&clock_real) + BUSY_TIMEOUT_US;
	json_t *response;
	int rv;

	while ((rv = call_node(
			s->job,
			read_request(s, s->file, offset, min_u64(left, ADMIN_BACKUP_READ_MAX)),
			&response, &s->failure)) &&
	       !strcmp(s->failure.name, "busy") && clock_us(&clock_real) < deadline_us)
		usleep(POLL_DELAY_US);
	s->renewed_us = clock_us(&clock_real);
	if (!rv) {
		rv = decode_field(response, "data", out, &s->failure.err);
		json_decref(response);
	}
	s->node_failed = rv != 0;
	if (rv)
		*e = s->failure.err;
	return rv;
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
	if (rv == ERR_CORRUPT && file >= 0) {
		s->node_failed = true;
		snprintf(s->failure.name, sizeof s->failure.name, "corrupt");
		fprintf(stderr,
			"quipuctl: warning: %s sent a corrupt file; "
			"run \"quipuctl scrub %u\" on that node\n",
			s->job->nodes[s->job->node].address, s->shard);
	}
	if (rv) {
		s->failure.err = e;
		return rv;
	}
	s->bytes += bytes;
	json_array_insert_new(s->files, file < 0 ? 0 : json_array_size(s->files),
			      json_pack("{s:I,s:s,s:I,s:s}", "file", file, "path", path, "bytes",
					(json_int_t)bytes, "sha256", sha));
	return 0;
}

static void add_to_catalog(struct shard_copy *s, uint64_t clock)
{
	const struct snap_manifest *m = &s->manifest;
	const char *aligned_root = s->check.aligned_root;
	char root[65];

	/* The rows of an unchanged shard are not read from a bucket. */
	if (m->leaves == ctl_uint(s->check.previous, "records"))
		aligned_root =
			json_string_value(json_object_get(s->check.previous, "aligned_root"));
	if (s->check.history_unknown)
		fprintf(stderr,
			"quipuctl: warning: shard %u has no hashes with which to compare its log "
			"with the previous backup\n",
			s->shard);
	json_array_append_new(s->job->shards,
			      json_pack("{s:I,s:I,s:I,s:I,s:I,s:s,s:s*,s:O}", "shard",
					(json_int_t)s->shard, "index", (json_int_t)m->index, "term",
					(json_int_t)m->term, "records", (json_int_t)m->leaves,
					"clock", (json_int_t)clock, "root",
					hex_encode(root, m->root, 32), "aligned_root", aligned_root,
					"files", s->files));
	s->job->bytes += s->bytes;
	s->job->reused += s->reused;
}

static int copy_shard(struct shard_copy *s)
{
	struct backup_job *job = s->job;
	struct buf manifest = BUF_INIT;
	json_t *position = NULL;
	int rv = call_node(job, shard_request("backup-index", s->shard), &position, &s->failure);

	if (!rv)
		rv = pin_snapshot(s, ctl_uint(position, "index"), &manifest);
	s->node_failed = rv != 0;
	if (!rv) {
		job->copy = s;
		s->renewed_us = clock_us(&clock_real);
		s->files = json_array();
		s->check.manifest = &s->manifest;
		s->check.previous = backup_previous_shard(job->store, s->shard);
		for (json_int_t file = 0; !rv && file < snap_files(&s->manifest); file++)
			rv = copy_file(s, file, &manifest);
		if (!rv) /* last, so that a refused snapshot leaves no file behind */
			rv = copy_file(s, -1, &manifest);
		if (!rv)
			add_to_catalog(s, ctl_uint(position, "clock"));
		job->copy = NULL;
		notify_node(job, shard_request("backup-end", s->shard));
		json_decref(s->files);
		snap_release(&s->manifest);
	}
	json_decref(position);
	buf_release(&manifest);
	return rv;
}

/* Tries the nodes in turn, starting with the one that served the previous shard. The first round
 * skips nodes that have failed, because each may cost a timeout. Returns the exit status. */
static int back_up_shard(struct backup_job *job, uint32_t shard)
{
	struct failure reported = { 0 };
	uint64_t done = job->progress.done;

	for (unsigned i = 0; i < ROUNDS_MAX * job->n_nodes; i++) {
		struct shard_copy s = { .job = job, .shard = shard };

		if (i)
			job->node = (job->node + 1) % job->n_nodes;
		if (i < job->n_nodes && job->nodes[job->node].error.code)
			continue;
		if (i && i % job->n_nodes == 0)
			usleep(ROUND_DELAY_US);
		if (!copy_shard(&s))
			return CTL_OK;
		job->progress.done = done;
		err_wrap(&s.failure.err, "cannot back up shard %u", shard);
		if (!s.node_failed)
			return ctl_fail(job->c, ERR_INVALID, s.failure.name, &s.failure.err);
		/* That a node has no replica is the least useful explanation. */
		if (!reported.err.code || strcmp(s.failure.name, "not-found"))
			reported = s.failure;
	}
	return ctl_fail(job->c, reported.err.code, reported.name, &reported.err);
}

/* ---- The whole cluster ------------------------------------------------------------------- */

/* Starts a session with the first node that responds. Returns the exit status. */
static int find_node(struct backup_job *job)
{
	struct failure f = { 0 };

	for (job->node = 0; job->node < job->n_nodes; job->node++)
		if (!job->nodes[job->node].error.code && !start_session(job, &f))
			return CTL_OK;
	return f.err.code ? ctl_fail(job->c, f.err.code, f.name, &f.err) :
			    ctl_fail_node(job->c, &job->nodes[0]);
}

/* Sends the command "slots", a linearizable read of the shard count and the moves.
 * Returns the exit status. */
static int read_layout(struct backup_job *job, json_t **out)
{
	struct failure f = { 0 };

	for (unsigned i = 1; i <= ROUNDS_MAX * job->n_nodes; i++) {
		*out = NULL;
		if (!call_node(job, ctl_request("slots"), out, &f))
			return CTL_OK;
		job->node = (job->node + 1) % job->n_nodes;
		if (i % job->n_nodes == 0)
			usleep(ROUND_DELAY_US);
	}
	err_wrap(&f.err, "cannot back up shard 0");
	return ctl_fail(job->c, f.err.code, f.name, &f.err);
}

/* Fails if a move is unfinished, or if a move or a shard has been added since the call with
 * `first` set. Returns the exit status. */
static int check_no_resharding(struct backup_job *job, bool first)
{
	json_t *layout = NULL;
	struct err e;
	int status = read_layout(job, &layout);

	if (status)
		return status;
	if (first) {
		job->last_move = ctl_uint(layout, "last_move");
		json_object_set(job->cluster, "shards", json_object_get(layout, "shards"));
	}
	if (ctl_uint(layout, "unfinished") || ctl_uint(layout, "last_move") != job->last_move ||
	    ctl_uint(layout, "shards") != ctl_uint(job->cluster, "shards")) {
		err_set(&e, ERR_BUSY,
			"cannot back up during resharding; any previous backup "
			"remains valid. Run \"quipuctl slots status --wait\" and "
			"repeat the backup");
		status = ctl_fail(job->c, e.code, "busy", &e);
	}
	json_decref(layout);
	return status;
}

/* Estimates the size of the backup for the progress display. Returns 0 if it is unknown. */
static uint64_t estimate_size(struct backup_job *job)
{
	struct failure ignored;
	uint64_t sum = 0;
	json_t *o, *s;
	size_t i;

	if (call_node(job, ctl_request("retention"), &o, &ignored))
		return 0;
	json_array_foreach(json_object_get(o, "shards"), i, s)
		sum += ctl_uint(s, "bytes");
	json_decref(o);
	return sum;
}

static int commit_catalog(struct backup_job *job, uint64_t started_ms, struct err *e)
{
	json_t *o = json_pack(
		"{s:I,s:s,s:s,s:I,s:I,s:I,s:I,s:I,s:I,s:O}", "format", (json_int_t)BACKUP_FORMAT,
		"cluster", ctl_string(job->cluster, "cluster"), "cluster_id",
		ctl_string(job->cluster, "cluster_id"), "shards",
		(json_int_t)ctl_uint(job->cluster, "shards"), "level",
		(json_int_t)ctl_uint(job->cluster, "level"), "epoch",
		(json_int_t)ctl_uint(job->cluster, "epoch"), "started_ms", (json_int_t)started_ms,
		"ended_ms", (json_int_t)clock_wall_ms(&clock_real), "bytes", (json_int_t)job->bytes,
		"shard", job->shards);
	int rv;

	json_object_set(o, "initial_shards", json_object_get(job->cluster, "initial_shards"));
	backup_set_checksum(o);
	rv = backup_update_commit(job->store, o, e);
	json_decref(o);
	return rv;
}

static int print_summary(struct backup_job *job, uint64_t started_ms)
{
	const char *to = backup_store_name(job->store);
	uint64_t copied = job->bytes - job->reused;
	char begun[TIMESTAMP_SIZE];

	if (job->c->json)
		return ctl_print_json(
			json_pack("{s:b,s:o*,s:I,s:I,s:I,s:I,s:I}", "ok", 1, "to", json_string(to),
				  "shards", (json_int_t)json_array_size(job->shards), "bytes",
				  (json_int_t)job->bytes, "copied", (json_int_t)copied, "reused",
				  (json_int_t)job->reused, "started_ms", (json_int_t)started_ms));
	timestamp_format(begun, started_ms);
	printf("backed up %zu shards, %.1f MiB (%.1f MiB new); complete up to %s\n",
	       json_array_size(job->shards), (double)job->bytes / (1 << 20),
	       (double)copied / (1 << 20), begun);
	return CTL_OK;
}

static int back_up_cluster(struct backup_job *job)
{
	uint64_t started_ms = clock_wall_ms(&clock_real);
	struct err e;
	int status = find_node(job);

	if (!status)
		status = check_no_resharding(job, true);
	if (status)
		return status;
	if (backup_update_begin(job->store, job->cluster, &e))
		return ctl_fail(job->c, ERR_INVALID, "", &e);
	job->c->target = &job->nodes[job->node];
	if (ctl_await_checkpoints(job->c))
		fputs("quipuctl: warning: the newest records have no signed checkpoint, so they "
		      "cannot be verified from this backup; see quipuctl audit status\n",
		      stderr);
	progress_begin(&job->progress, "backup", estimate_size(job), job->c->json);
	for (uint32_t i = 0; i < ctl_uint(job->cluster, "shards") && !status; i++)
		status = back_up_shard(job, i);
	if (!status)
		status = check_no_resharding(job, false);
	if (status)
		return status;
	progress_end(&job->progress);
	job->progress.quiet = true;
	if (commit_catalog(job, started_ms, &e))
		return ctl_fail(job->c, ERR_INVALID, "", &e);
	if (backup_update_prune(job->store, &e))
		fprintf(stderr, "quipuctl: warning: obsolete files remain: %s\n", e.msg);
	return print_summary(job, started_ms);
}

static int ctl_backup(struct ctl *c)
{
	struct backup_job job = { .c = c, .progress = { .rate = backup_flags.rate_mib << 20 } };
	struct backup_options options = { .location = backup_flags.to,
					  .key_file = backup_flags.encryption_key,
					  .progress = &job.progress,
					  .check_objects = backup_flags.checksums,
					  .heartbeat = renew_snapshot,
					  .heartbeat_arg = &job };
	struct err e;
	int status;

	if (!backup_flags.to)
		return cli_usage_error("option --to is required");
	if (backup_store_open(&job.store, &options, &e))
		return ctl_fail(c, ERR_INVALID, "", &e);
	job.nodes = ctl_cluster(c)->nodes;
	job.n_nodes = ctl_cluster(c)->n;
	job.shards = json_array();
	status = back_up_cluster(&job);
	backup_store_close(job.store);
	json_decref(job.cluster);
	json_decref(job.shards);
	return status;
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_option option_table[] = {
	{ "to", 0, "LOCATION", "Directory or S3 URL to write the backup to (required).",
	  CLI_STRING(struct backup_flags, to) },
	{ "encryption-key", 0, "FILE",
	  "Key with which the backup is encrypted, from \"quipuctl backup keygen\".",
	  CLI_STRING(struct backup_flags, encryption_key) },
	{ "checksums", 0, NULL,
	  "Download the objects of the previous backup in S3, and replace those that are corrupt. "
	  "Files in a directory are always checked.",
	  CLI_FLAG(struct backup_flags, checksums), .id = "backup-checksums" },
	{ "rate", 0, "N", "Copy at most N MiB per second; 0 means unlimited (default: 64).",
	  CLI_NUMBER(struct backup_flags, rate_mib, 0, 100000) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "backup", "", "Back up a running cluster", RUN_ON(CTL_ALL_NODES, ctl_backup),
	  .options = "to encryption-key rate backup-checksums",
	  .description = "Copies a snapshot of every shard from a node that has a replica, and "
			 "continues with another node if one fails. With local sockets, repeat "
			 "--data until the given nodes together have every shard. If the "
			 "destination contains an earlier backup, only new files are "
			 "copied. " ABOUT_LOCATION,
	  .example = "quipuctl backup --to /backup/quipu --encryption-key backup.key" },
	{ 0 },
};

const struct ctl_module ctl_backup_module = { command_table, option_table, &backup_flags };
