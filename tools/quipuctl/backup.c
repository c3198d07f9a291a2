/* quipuctl backup: takes an incremental backup of a running cluster.
 *
 * Shards are copied one at a time, with three admin commands:
 *
 *   backup-index   returns a Raft index that covers all acknowledged writes
 *   backup-shard   makes a node with a healthy replica pin a snapshot that includes that index
 *   backup-end     releases the snapshot, after its files are copied from the data directory
 *
 * A file that an earlier run copied is verified instead of being copied again, so an
 * interrupted backup can simply be repeated. The last steps write backup.json and delete the
 * backup files that it no longer lists. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/clock.h"
#include "base/codec/hex.h"
#include "tools/lib/backup_dir.h"
#include "tools/quipuctl/commands.h"

#include <dirent.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <fcntl.h>
#include <time.h>
#include <unistd.h>

#define ATTEMPTS_MAX 5 /* per shard; a replica can change during the copy */
#define SNAPSHOT_TIMEOUT_US 120000000ull
#define RENEW_INTERVAL_US 5000000ull

struct backup_job {
	struct ctl *c;
	struct admin_client *nodes[NODE_ID_MAX];
	char *data_dirs[NODE_ID_MAX];
	json_t *cluster; /* response to the admin command "backup", which describes the cluster */
	json_t *shards;	 /* backup.json entries of the shards copied so far */
	json_t *previous_files; /* path -> its entry in the previous backup.json */
	json_t *current_files;	/* the set of paths in this backup */
	struct progress progress;
	/* The lowest Lamport clock of any shard when its backup began. The backup is complete up
	 * to this time, which backup.json calls "cut". */
	uint64_t min_lamport;
	uint64_t bytes, copied, reused; /* bytes in total, newly copied and already present */
	unsigned node;			/* index of the node currently in use */
};

/* ---- Admin requests ---------------------------------------------------------------------- */

static int call_node(struct backup_job *job, unsigned node, json_t *request, json_t **response,
		     char name[ADMIN_NAME_MAX], struct err *e)
{
	name[0] = 0;
	if (!job->nodes[node]) {
		int rv = admin_client_open(&job->nodes[node], job->c->sockets[node], e);

		if (rv) {
			json_decref(request);
			return rv;
		}
	}
	return admin_client_call(job->nodes[node], ctl_add_claims(job->c, request), response, name,
				 e);
}

static json_t *shard_request(const char *command, uint32_t shard)
{
	return json_pack("{s:s,s:I}", "command", command, "shard", (json_int_t)shard);
}

static void sleep_between_polls(void)
{
	struct timespec t = { 0, 20000000 };

	nanosleep(&t, NULL);
}

/* Waits for a snapshot of the shard that includes `index`, trying each node in turn. */
static int wait_for_snapshot(struct backup_job *job, uint32_t shard, uint64_t index,
			     json_t **response, char name[ADMIN_NAME_MAX], struct err *e)
{
	uint64_t end = clock_us(&clock_real) + SNAPSHOT_TIMEOUT_US;
	unsigned tried = 0;

	for (;;) {
		json_t *q = shard_request("backup-shard", shard);
		int rv;

		json_object_set_new(q, "index", json_integer((json_int_t)index));
		rv = call_node(job, job->node, q, response, name, e);
		if (rv) {
			job->node = (job->node + 1) % job->c->n_sockets;
			if (++tried >= job->c->n_sockets)
				return rv;
			continue;
		}
		if (json_is_true(json_object_get(*response, "ready")))
			return 0;
		json_decref(*response);
		if (clock_us(&clock_real) > end)
			return err_set(e, ERR_TIMEOUT,
				       "cannot back up shard %u: no snapshot was ready within "
				       "%llu s",
				       shard, SNAPSHOT_TIMEOUT_US / 1000000);
		sleep_between_polls();
	}
}

/* ---- Copying one shard ------------------------------------------------------------------- */

struct shard_copy {
	struct backup_job *job;
	uint32_t shard, generation;
	uint64_t index, renewed_us;
	struct snap_manifest m;
};

/* Repeats the snapshot request periodically, because the node releases an idle snapshot. */
static int renew_snapshot(struct shard_copy *s, char name[ADMIN_NAME_MAX], struct err *e)
{
	json_t *q, *response;
	int rv;

	if (clock_us(&clock_real) - s->renewed_us < RENEW_INTERVAL_US)
		return 0;
	q = shard_request("backup-shard", s->shard);
	json_object_set_new(q, "index", json_integer((json_int_t)s->index));
	rv = call_node(s->job, s->job->node, q, &response, name, e);
	if (!rv)
		json_decref(response);
	s->renewed_us = clock_us(&clock_real);
	return rv;
}

static int copy_file(struct shard_copy *s, uint32_t file, json_t *files, struct err *e)
{
	struct backup_job *job = s->job;
	uint64_t bytes = snap_file_bytes(&s->m, file);
	char name[BACKUP_PATH_MAX], from[BACKUP_PATH_MAX], sha[BACKUP_SHA];
	char *to, *source;
	const json_t *old;
	int rv = 0;

	if (!bytes)
		return 0;
	backup_name(&s->m, file, name);
	snap_file_path(&s->m, file, s->generation, from, sizeof from);
	to = xasprintf("%s/%s", job->c->to, name);
	source = xasprintf("%s/%s", job->data_dirs[job->node], from);
	old = json_object_get(job->previous_files, name);
	/* The name identifies the contents. An existing file is reused unless it is incomplete
	 * or its hash differs from the one in the previous backup. */
	if (backup_sha(to, bytes, sha, &job->progress, e) ||
	    (old && strcmp(sha, ctl_string(old, "sha256")))) {
		rv = backup_mkdirs(job->c->to, name, e);
		if (!rv)
			rv = backup_copy(source, to, bytes, sha, &job->progress, e);
		job->copied += bytes;
	} else {
		job->reused += bytes;
	}
	if (!rv) {
		job->bytes += bytes;
		json_array_append_new(files, json_pack("{s:I,s:s,s:I,s:s}", "file",
						       (json_int_t)file, "path", name, "bytes",
						       (json_int_t)bytes, "sha256", sha));
		json_object_set_new(job->current_files, name, json_true());
	}
	free(to);
	free(source);
	return rv;
}

static int copy_manifest(struct shard_copy *s, const struct buf *bytes, json_t *files,
			 struct err *e)
{
	char name[BACKUP_PATH_MAX], sha[BACKUP_SHA], *to;
	int rv;

	backup_manifest_name(&s->m, name);
	to = xasprintf("%s/%s", s->job->c->to, name);
	rv = backup_mkdirs(s->job->c->to, name, e);
	if (!rv)
		rv = backup_put(to, bytes->data, bytes->len, sha, e);
	if (!rv) {
		json_array_append_new(files, json_pack("{s:I,s:s,s:I,s:s}", "file", (json_int_t)-1,
						       "path", name, "bytes",
						       (json_int_t)bytes->len, "sha256", sha));
		json_object_set_new(s->job->current_files, name, json_true());
	}
	free(to);
	return rv;
}

static int copy_shard(struct shard_copy *s, const json_t *read_index, const json_t *response,
		      char name[ADMIN_NAME_MAX], struct err *e)
{
	const char *text = ctl_string(response, "manifest");
	struct buf bytes = BUF_INIT;
	json_t *files = json_array();
	char root[65];
	uint32_t i;
	int rv = ERR_FORMAT;

	s->generation = (uint32_t)ctl_uint(response, "generation");
	s->renewed_us = clock_us(&clock_real);
	if (!base64url_get(&bytes, text, strlen(text)))
		err_set(e, ERR_FORMAT,
			"cannot back up shard %u: the snapshot manifest is not valid "
			"base64url",
			s->shard);
	else
		rv = snap_decode(&s->m, bytes.data, bytes.len, e);
	if (!rv)
		rv = copy_manifest(s, &bytes, files, e);
	for (i = 0; !rv && i < snap_files(&s->m); i++) {
		rv = copy_file(s, i, files, e);
		if (!rv)
			rv = renew_snapshot(s, name, e);
	}
	if (!rv) {
		hex_encode(root, s->m.root, 32);
		json_array_append_new(
			s->job->shards,
			json_pack("{s:I,s:I,s:I,s:I,s:I,s:s,s:O}", "shard", (json_int_t)s->shard,
				  "index", (json_int_t)s->m.index, "term", (json_int_t)s->m.term,
				  "records", (json_int_t)s->m.leaves, "clock",
				  (json_int_t)ctl_uint(read_index, "clock"), "root", root, "files",
				  files));
		if (ctl_uint(read_index, "clock") < s->job->min_lamport)
			s->job->min_lamport = ctl_uint(read_index, "clock");
	}
	json_decref(files);
	buf_release(&bytes);
	snap_release(&s->m);
	return rv;
}

static int attempt_shard(struct backup_job *job, uint32_t shard, char name[ADMIN_NAME_MAX],
			 struct err *e)
{
	struct shard_copy s = { .job = job, .shard = shard };
	json_t *read_index, *response;
	int rv = call_node(job, job->node, shard_request("backup-index", shard), &read_index, name,
			   e);

	if (rv)
		return rv;
	s.index = ctl_uint(read_index, "index");
	rv = wait_for_snapshot(job, shard, s.index, &response, name, e);
	if (!rv) {
		json_t *end;
		char other[ADMIN_NAME_MAX];
		struct err ignored;

		rv = copy_shard(&s, read_index, response, name, e);
		json_decref(response);
		if (!call_node(job, job->node, shard_request("backup-end", shard), &end, other,
			       &ignored))
			json_decref(end);
	}
	json_decref(read_index);
	return rv;
}

static int back_up_shard(struct backup_job *job, uint32_t i)
{
	char name[ADMIN_NAME_MAX] = "";
	unsigned attempts = 0;
	struct err e;
	int rv;

	do {
		if (attempts) {
			admin_client_free(job->nodes[job->node]);
			job->nodes[job->node] = NULL;
			job->node = (job->node + 1) % job->c->n_sockets;
		}
		rv = attempt_shard(job, i, name, &e);
	} while (rv && rv != ERR_NOSPACE && strcmp(name, "feature-level") &&
		 ++attempts < ATTEMPTS_MAX);
	return rv ? ctl_fail(job->c, rv, name, &e) : CTL_OK;
}

/* ---- The backup directory ---------------------------------------------------------------- */

/* Returns true if a backup could have created this directory entry at this depth. */
static bool is_backup_entry(const char *name, bool is_dir, unsigned depth)
{
	static const char *const suffixes[] = { ".snap", ".seg", ".idx", ".part" };
	const char *dot = strrchr(name, '.');
	unsigned i;

	if (is_dir && depth)
		return depth == 1 && !strcmp(name, "seg");
	if (is_dir)
		return strlen(name) == 4 && strspn(name, "0123456789") == 4;
	if (!depth)
		return !strcmp(name, "lock") || !strcmp(name, BACKUP_JSON) ||
		       !strcmp(name, BACKUP_JSON ".part");
	for (i = 0; i < sizeof suffixes / sizeof suffixes[0]; i++)
		if (dot && !strcmp(dot, suffixes[i]))
			return true;
	return false;
}

/* Deletes leftovers of earlier and interrupted backups. Unrelated files are kept. */
static void delete_stale_files(struct backup_job *job, const char *subdir, unsigned depth)
{
	char *path = *subdir ? xasprintf("%s/%s", job->c->to, subdir) : xstrdup(job->c->to);
	DIR *d = opendir(path);
	struct dirent *de;

	while (d && (de = readdir(d))) {
		char *name = *subdir ? xasprintf("%s/%s", subdir, de->d_name) : xstrdup(de->d_name);
		char *full = xasprintf("%s/%s", job->c->to, name);
		struct stat st;

		if (!lstat(full, &st) && is_backup_entry(de->d_name, S_ISDIR(st.st_mode), depth)) {
			if (S_ISDIR(st.st_mode))
				delete_stale_files(job, name, depth + 1);
			else if (S_ISREG(st.st_mode) && depth &&
				 !json_object_get(job->current_files, name))
				unlink(full);
		}
		free(full);
		free(name);
	}
	if (d)
		closedir(d);
	free(path);
}

/* Checks that a directory without backup.json is empty or holds only an interrupted backup.
 * This protects unrelated data from a mistyped --to. */
static int check_destination_unused(const char *to, struct err *e)
{
	DIR *d = opendir(to);
	struct dirent *de;
	int rv = 0;

	if (!d)
		return err_errno(e, errno, "cannot read directory %s", to);
	while (!rv && (de = readdir(d))) {
		char *full = xasprintf("%s/%s", to, de->d_name);
		struct stat st;

		if (de->d_name[0] != '.' && strcmp(de->d_name, "lost+found") &&
		    (lstat(full, &st) || !is_backup_entry(de->d_name, S_ISDIR(st.st_mode), 0)))
			rv = err_set(e, ERR_EXISTS,
				     "cannot back up to %s: it contains the unrelated file "
				     "%s; use an empty directory",
				     to, de->d_name);
		free(full);
	}
	closedir(d);
	return rv;
}

static void index_files_by_path(const json_t *backup, json_t *names)
{
	const json_t *s, *f;
	size_t i, k;

	json_array_foreach(json_object_get(backup, "shard"), i, s)
		json_array_foreach(json_object_get(s, "files"), k, f)
			json_object_set(names, ctl_string(f, "path"), (json_t *)(uintptr_t)f);
}

/* Creates and locks the destination, and loads the file list of a previous backup, which must
 * belong to the same cluster. */
static int open_destination(struct backup_job *job, int *lock, struct err *e)
{
	const char *to = job->c->to;
	json_t *old = NULL;
	char *path;
	int rv;

	if (mkdir(to, 0700) && errno != EEXIST)
		return err_errno(e, errno, "cannot create directory %s", to);
	path = xasprintf("%s/" BACKUP_JSON, to);
	rv = access(path, F_OK) ? check_destination_unused(to, e) : 0;
	free(path);
	if (rv)
		return rv;
	path = xasprintf("%s/lock", to);
	*lock = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
	rv = *lock < 0 ? err_errno(e, errno, "cannot open %s", path) : 0;
	if (!rv && flock(*lock, LOCK_EX | LOCK_NB))
		rv = err_set(e, ERR_INVALID, "cannot lock %s: another backup is writing to it", to);
	free(path);
	if (rv)
		return rv;
	rv = backup_load(to, &old, e);
	if (rv == ERR_NOT_FOUND)
		return 0;
	if (!rv && strcmp(ctl_string(old, "cluster_id"), ctl_string(job->cluster, "cluster_id")))
		rv = err_set(e, ERR_INVALID,
			     "cannot back up to %s: it contains a backup of another cluster (%s)",
			     to, ctl_string(old, "cluster"));
	if (!rv)
		index_files_by_path(old, job->previous_files);
	json_decref(old);
	return rv;
}

/* Estimates the size of the backup for the progress display. Returns 0 if it is unknown. */
static uint64_t estimate_size(struct backup_job *job)
{
	char name[ADMIN_NAME_MAX];
	uint64_t sum = 0;
	json_t *o, *s;
	struct err e;
	size_t i;

	if (call_node(job, 0, ctl_request("retention"), &o, name, &e))
		return 0;
	json_array_foreach(json_object_get(o, "shards"), i, s)
		sum += ctl_uint(s, "bytes");
	json_decref(o);
	return sum;
}

static int save_catalog(struct backup_job *job, uint64_t started_ms, struct err *e)
{
	json_t *o = json_pack(
		"{s:I,s:s,s:s,s:I,s:I,s:I,s:I,s:I,s:I,s:I,s:O}", "format",
		(json_int_t)BACKUP_FORMAT, "cluster", ctl_string(job->cluster, "cluster"),
		"cluster_id", ctl_string(job->cluster, "cluster_id"), "shards",
		(json_int_t)ctl_uint(job->cluster, "shards"), "level",
		(json_int_t)ctl_uint(job->cluster, "level"), "epoch",
		(json_int_t)ctl_uint(job->cluster, "epoch"), "begun_ms", (json_int_t)started_ms,
		"ended_ms", (json_int_t)clock_wall_ms(&clock_real), "cut",
		(json_int_t)job->min_lamport, "bytes", (json_int_t)job->bytes, "shard",
		job->shards);
	int rv = backup_save(job->c->to, o, e);

	json_decref(o);
	return rv;
}

static int print_summary(struct backup_job *job)
{
	progress_end(&job->progress);
	if (job->c->json)
		return ctl_print_json(json_pack(
			"{s:b,s:s,s:I,s:I,s:I,s:I,s:I}", "ok", 1, "to", job->c->to, "shards",
			(json_int_t)json_array_size(job->shards), "bytes", (json_int_t)job->bytes,
			"copied", (json_int_t)job->copied, "reused", (json_int_t)job->reused, "cut",
			(json_int_t)job->min_lamport));
	printf("backed up %zu shards, %.1f MiB (%.1f MiB new); complete up to Lamport time %" PRIu64
	       "\n",
	       json_array_size(job->shards), (double)job->bytes / (1 << 20),
	       (double)job->copied / (1 << 20), job->min_lamport);
	return CTL_OK;
}

static int back_up_cluster(struct backup_job *job)
{
	uint64_t started_ms = clock_wall_ms(&clock_real);
	char name[ADMIN_NAME_MAX];
	struct err e;
	int rv, lock = -1;
	uint32_t i;

	rv = call_node(job, 0, ctl_request("backup"), &job->cluster, name, &e);
	if (rv)
		return ctl_fail(job->c, rv, name, &e);
	rv = open_destination(job, &lock, &e);
	if (rv) {
		rv = ctl_fail(job->c, ERR_INVALID, "", &e);
		goto out;
	}
	if (ctl_await_checkpoints(job->c))
		fputs("quipuctl: warning: the newest records have no signed checkpoint, so they "
		      "cannot be verified from this backup; see quipuctl audit status\n",
		      stderr);
	progress_begin(&job->progress, "backup", estimate_size(job), job->c->json);
	job->min_lamport = UINT64_MAX;
	for (i = 0; i < ctl_uint(job->cluster, "shards") && !rv; i++)
		rv = back_up_shard(job, i);
	if (rv)
		goto out;
	rv = save_catalog(job, started_ms, &e);
	if (rv) {
		rv = ctl_fail(job->c, ERR_INVALID, "", &e);
		goto out;
	}
	delete_stale_files(job, "", 0);
	rv = print_summary(job);
out:
	if (lock >= 0)
		close(lock);
	return rv;
}

int ctl_backup_verify(struct ctl *c)
{
	const char *dir = c->args[0];
	struct progress p = { 0 };
	unsigned n_failed;
	struct err e;
	json_t *o;
	int rv = backup_load(dir, &o, &e);

	if (rv)
		return ctl_fail(c, ERR_INVALID, "", &e);
	progress_begin(&p, "verify", ctl_uint(o, "bytes"), c->json);
	rv = backup_verify(dir, o, &p, &n_failed, &e);
	progress_end(&p);
	if (rv) {
		fprintf(stderr, "quipuctl: %u files failed verification\n", n_failed);
		rv = ctl_fail(c, ERR_INVALID, "", &e);
	} else if (c->json) {
		json_object_del(o, "shard");
		json_object_set_new(o, "ok", json_true());
		return ctl_print_json(o);
	} else {
		printf("%s is intact: cluster %s, %" PRIu64
		       " shards, %.1f MiB; complete up to Lamport time %" PRIu64 "\n",
		       dir, ctl_string(o, "cluster"), ctl_uint(o, "shards"),
		       (double)ctl_uint(o, "bytes") / (1 << 20), ctl_uint(o, "cut"));
	}
	json_decref(o);
	return rv;
}

int ctl_backup(struct ctl *c)
{
	struct backup_job job = { .c = c, .progress = { .rate = c->rate_mib << 20 } };
	unsigned i;
	int rv;

	if (!c->to)
		return cli_usage_error("option --to is required");
	for (i = 0; i < c->n_sockets; i++) {
		const char *slash = strrchr(c->sockets[i], '/');

		job.data_dirs[i] = slash ? xasprintf("%.*s", (int)(slash - c->sockets[i]),
						     c->sockets[i]) :
					   xstrdup(".");
	}
	job.shards = json_array();
	job.previous_files = json_object();
	job.current_files = json_object();
	rv = back_up_cluster(&job);
	for (i = 0; i < c->n_sockets; i++) {
		free(job.data_dirs[i]);
		admin_client_free(job.nodes[i]);
	}
	json_decref(job.cluster);
	json_decref(job.shards);
	json_decref(job.previous_files);
	json_decref(job.current_files);
	return rv;
}
