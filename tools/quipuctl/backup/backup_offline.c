/* quipuctl's backup commands that need no running node: backup download and keygen. */
#include "base/crypto/secret.h"
#include "base/timestamp.h"
#include "media/s3/config.h"
#include "tools/backup/log.h"
#include "tools/quipuctl/backup/backup.h"
#include "tools/quipuctl/common/module.h"

#include <stdio.h>
#include <string.h>
#include <unistd.h>

int backup_print(const struct ctl *c, const struct backup_store *store, const char *outcome,
		 json_t *catalog, const struct backup_log_item *latest)
{
	uint64_t complete_ms = latest->file.point.time_ms;
	uint64_t log_bytes = backup_log_bytes(catalog, latest);
	uint32_t shards = backup_point_shards(&latest->file.point);
	char complete[TIMESTAMP_SIZE];

	if (c->json) {
		json_object_del(catalog, "shard");
		json_object_set_new(catalog, "shards", json_integer(shards));
		json_object_set_new(catalog, "log_bytes", json_integer((json_int_t)log_bytes));
		json_object_set_new(catalog, "complete_ms", json_integer((json_int_t)complete_ms));
		json_object_set_new(catalog, "ok", json_true());
		return ctl_print_json(json_incref(catalog));
	}
	timestamp_format(complete, complete_ms);
	printf("%s %s: cluster %s, %u shards, %.1f MiB of snapshots and %.1f MiB of log; "
	       "complete up to %s\n",
	       backup_store_name(store), outcome, ctl_string(catalog, "cluster"), shards,
	       (double)ctl_uint(catalog, "bytes") / (1 << 20), (double)log_bytes / (1 << 20),
	       complete);
	return CTL_OK;
}

static int download_file(struct backup_store *from, const json_t *entry, struct backup_store *to,
			 struct backup_check *check, struct err *e)
{
	const char *path = backup_entry_path(entry);
	char sha[BACKUP_SHA];

	if (!backup_is_snapshot_file(path))
		return err_set(e, ERR_FORMAT, "cannot download %s: a backup has no such file",
			       path);
	check->file = json_integer_value(json_object_get(entry, "file"));
	if (backup_reuse(to, path, backup_entry_bytes(entry), check, sha) &&
	    !strcmp(sha, backup_entry_sha(entry)))
		return 0;
	return backup_copy(from, entry, to, path, check, e);
}

static int download_shard(struct backup_store *from, const json_t *shard, struct backup_store *to,
			  struct err *e)
{
	struct snap_manifest m;
	struct backup_check check = { .manifest = &m };
	const json_t *entry;
	size_t i;
	int rv = backup_manifest(from, shard, &m, e);

	if (rv)
		return rv;
	check.previous = backup_previous_shard(to, m.shard);
	json_array_foreach(json_object_get(shard, "files"), i, entry)
		if (!rv)
			rv = download_file(from, entry, to, &check, e);
	snap_release(&m);
	return rv;
}

/* Copies the log up to file `last`. Files that the copy already has are not read from the
 * source. */
static int download_log(struct backup_store *from, const json_t *catalog, uint64_t last,
			struct backup_store *to, struct err *e)
{
	struct backup_log_range log = backup_log_range(catalog);
	struct backup_log_item item = { 0 };
	char path[BACKUP_PATH_MAX], sha[BACKUP_SHA];
	int rv = 0;

	for (uint64_t number = log.first; !rv && number <= last; number++) {
		if (!backup_log_read(to, log.id, number, &item, e))
			continue;
		backup_log_name(log.id, number, path);
		rv = backup_log_read(from, log.id, number, &item, e);
		if (!rv)
			rv = backup_put(to, path, &item.stored, sha, e);
	}
	buf_release(&item.stored);
	return rv;
}

static int download_backup(struct backup_store *from, const json_t *catalog, uint64_t last_log_file,
			   struct backup_store *to, struct err *e)
{
	const json_t *shard;
	size_t i;
	int rv = backup_update_begin(to, catalog, e);

	json_array_foreach(json_object_get(catalog, "shard"), i, shard)
		if (!rv)
			rv = download_shard(from, shard, to, e);
	if (!rv)
		rv = download_log(from, catalog, last_log_file, to, e);
	if (!rv)
		rv = backup_update_commit(to, catalog, e);
	return rv ? rv : backup_update_prune(to, false, e);
}

static int ctl_backup_download(struct ctl *c)
{
	struct progress progress = { .rate = backup_flags.rate_mib << 20 };
	struct backup_options source = { .location = c->args[0],
					 .key_file = backup_flags.encryption_key };
	struct backup_options destination = { .location = c->args[1], .progress = &progress };
	struct backup_store *from = NULL, *to = NULL;
	struct backup_log_item latest = { 0 };
	json_t *catalog = NULL;
	struct err e;
	int rv;

	if (s3_is_url(destination.location))
		return cli_usage_error("the copy is not encrypted, so DIR must be a directory");
	rv = backup_store_open(&from, &source, &e);
	if (!rv)
		rv = backup_load(from, &catalog, &e);
	if (!rv)
		rv = backup_log_latest(from, catalog, &latest, &e);
	if (!rv)
		rv = backup_store_open(&to, &destination, &e);
	if (!rv) {
		progress_begin(&progress, "download", ctl_uint(catalog, "bytes"), c->json);
		rv = download_backup(from, catalog, latest.number, to, &e);
		progress_end(&progress);
	}
	rv = rv ? ctl_fail(c, ERR_INVALID, "", &e) :
		  backup_print(c, to, "is ready", catalog, &latest);
	buf_release(&latest.stored);
	json_decref(catalog);
	backup_store_close(to);
	backup_store_close(from);
	return rv;
}

static int ctl_backup_keygen(struct ctl *c)
{
	const char *path = c->args[0];
	uint8_t key[32];
	struct err e;
	int rv = access(path, F_OK) ?
			 secret_load_key(path, key, true, &rand_real, &e) :
			 err_set(&e, ERR_EXISTS, "cannot create the key %s: the file exists", path);

	explicit_bzero(key, sizeof key);
	if (rv)
		return ctl_fail(c, ERR_INVALID, "", &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:o*}", "ok", 1, "key", json_string(path)));
	printf("created %s\n"
	       "Keep a copy apart from the backups, which cannot be restored without it.\n",
	       path);
	return CTL_OK;
}

static const struct cli_command command_table[] = {
	{ "backup download", "LOCATION DIR", "Make an unencrypted local copy of a backup",
	  RUN_ON(CTL_NO_NODE, ctl_backup_download), .options = "encryption-key rate",
	  .description = "quipu-audit can read the copy. Repeating the command copies only new "
			 "files. " ABOUT_LOCATION,
	  .example = "quipuctl backup download /backup/quipu copy --encryption-key backup.key" },
	{ "backup keygen", "FILE", "Generate a key for encrypting backups",
	  RUN_ON(CTL_NO_NODE, ctl_backup_keygen),
	  .description = "Never overwrites an existing file.",
	  .example = "quipuctl backup keygen backup.key" },
	{ 0 },
};

const struct ctl_module ctl_backup_offline_module = { .commands = command_table };
