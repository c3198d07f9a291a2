/* quipuctl media: inspects attachment storage and CDN uploads (docs/internals/media.md). A node
 * reports on the shards that it leads, except that "stuck", "retry", "held" and "export" cover all
 * shards. */
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/crypto/hash.h"
#include "base/os/file.h"
#include "base/timestamp.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

static struct options {
	bool checksums, all;
} opt;

static double get_mib(const json_t *o, const char *name)
{
	return (double)ctl_uint(o, name) / (1 << 20);
}

static void show_gc_stats(const json_t *c)
{
	uint64_t ended = ctl_uint(c, "ended_s");

	printf("deleted since startup: %" PRIu64 " expired, %" PRIu64 " orphaned\n",
	       ctl_uint(c, "expired"), ctl_uint(c, "orphans"));
	if (ended)
		printf("last orphan scan: %" PRIu64 " objects, of which %" PRIu64
		       " will be deleted if the next scan also finds them orphaned\n",
		       ctl_uint(c, "scanned"), ctl_uint(c, "orphan_candidates"));
}

static void show_bucket(const json_t *b)
{
	uint64_t down_s = ctl_uint(b, "down_s");

	printf("bucket: %s/%s at %s; %" PRIu64 " requests, %" PRIu64 " retries\n",
	       ctl_string(b, "name"), ctl_string(b, "prefix"), ctl_string(b, "server"),
	       ctl_uint(b, "requests"), ctl_uint(b, "retries"));
	if (down_s)
		printf("the bucket has not responded for %" PRIu64 " s\n", down_s);
	if (*ctl_string(b, "reason"))
		printf("last error: %s\n", ctl_string(b, "reason"));
}

static void show_origin(const json_t *o)
{
	if (!o)
		return;
	printf("origin: %" PRIu64 " to upload, %.0f s behind; %" PRIu64 " to delete; %" PRIu64
	       " retrying, %" PRIu64 " stuck\n",
	       ctl_uint(o, "to_upload"), (double)ctl_uint(o, "lag_ms") / 1000,
	       ctl_uint(o, "to_delete"), ctl_uint(o, "retrying"), ctl_uint(o, "stuck"));
	if (*ctl_string(o, "reason"))
		printf("%s%s\n",
		       json_is_true(json_object_get(o, "backing_off")) ?
			       "uploads are paused after repeated failures: " :
			       "last error: ",
		       ctl_string(o, "reason"));
}

static void show_stuck(const json_t *o)
{
	struct table t;
	json_t *s;
	size_t i;

	table_init(&t, "object attempts reason");
	json_array_foreach(json_object_get(o, "stuck"), i, s) {
		table_cell(&t, "%s", ctl_string(s, "object"));
		table_cell(&t, "%" PRIu64, ctl_uint(s, "attempts"));
		table_cell(&t, "%s", ctl_string(s, "reason"));
	}
	table_print(&t, stdout);
}

static void show_retried(const json_t *o)
{
	printf("queued %" PRIu64 " objects for upload to the CDN origin\n", ctl_uint(o, "retried"));
}

static void show_status(const json_t *o)
{
	printf("%" PRIu64 " objects and uploads, %.1f MiB, in the %" PRIu64
	       " shards that this node leads\n",
	       ctl_uint(o, "objects"), get_mib(o, "bytes"), ctl_uint(o, "shards"));
	if (ctl_uint(o, "held_objects"))
		printf("kept only by legal holds: %" PRIu64 " objects, %.1f MiB\n",
		       ctl_uint(o, "held_objects"), get_mib(o, "held_bytes"));
	printf("storage: %.0f of %.0f MiB free, pressure level %s; %" PRIu64
	       " active transfers on this node\n",
	       get_mib(o, "free_bytes"), get_mib(o, "size_bytes"), ctl_string(o, "level"),
	       ctl_uint(o, "open"));
	if (json_object_get(o, "bucket"))
		show_bucket(json_object_get(o, "bucket"));
	show_gc_stats(json_object_get(o, "gc"));
	show_origin(json_object_get(o, "origin"));
}

static void show_gc_started(const json_t *o)
{
	(void)o;
	puts("started garbage collection; newly found orphans will be deleted by the next "
	     "run");
}

static int ctl_media_verify(struct ctl *c)
{
	json_t *o, *name;
	size_t i;
	int rv = ctl_call(
		c, json_pack("{s:s,s:b}", "command", "media-verify", "bytes", opt.checksums), &o);
	bool has_errors, incomplete;

	if (rv)
		return rv;
	has_errors = ctl_uint(o, "missing") || ctl_uint(o, "corrupt");
	incomplete = ctl_uint(o, "failed") > 0;
	if (c->json) {
		ctl_print_json(o);
		return has_errors ? CTL_ERRORS : incomplete ? CTL_WARNINGS : CTL_OK;
	}
	printf("%" PRIu64 " objects in %" PRIu64 " shards: %" PRIu64 " missing, %" PRIu64
	       " corrupt\n",
	       ctl_uint(o, "checked"), ctl_uint(o, "shards"), ctl_uint(o, "missing"),
	       ctl_uint(o, "corrupt"));
	json_array_foreach(json_object_get(o, "failed_objects"), i, name)
		printf("  %s\n", json_string_value(name));
	if (incomplete)
		printf("%" PRIu64 " shards did not respond; run the command again\n",
		       ctl_uint(o, "failed"));
	json_decref(o);
	return has_errors ? CTL_ERRORS : incomplete ? CTL_WARNINGS : CTL_OK;
}

static int ctl_media_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("media"), show_status);
}

static int ctl_media_gc(struct ctl *c)
{
	return ctl_show(c, ctl_request("media-gc"), show_gc_started);
}

static int ctl_media_stuck(struct ctl *c)
{
	return ctl_show(c, ctl_request("media-stuck"), show_stuck);
}

static int ctl_media_retry(struct ctl *c)
{
	json_t *o;

	if (opt.all && c->n_args)
		return cli_usage_error("--all cannot be combined with OBJECT");
	o = ctl_request("media-retry");
	if (opt.all)
		json_object_set_new(o, "all", json_true());
	if (c->n_args)
		json_object_set_new(o, "object", json_string(c->args[0]));
	return ctl_show(c, o, show_retried);
}

static void show_held(const json_t *objects)
{
	char time[TIMESTAMP_SIZE];
	struct table t;
	json_t *o;
	size_t i;

	table_init(&t, "object bytes uploaded kind");
	json_array_foreach(objects, i, o) {
		table_cell(&t, "%s", ctl_string(o, "object"));
		table_cell(&t, "%" PRIu64, ctl_uint(o, "size"));
		table_cell(&t, "%s", timestamp_format(time, ctl_uint(o, "created_ms")));
		table_cell(&t, "%s",
			   json_is_true(json_object_get(o, "backup")) ? "backup" : "attachment");
	}
	table_print(&t, stdout);
}

static int ctl_media_held(struct ctl *c)
{
	json_t *objects, *page = NULL;
	uint64_t account;
	int rv;

	if ((rv = ctl_find_account(c, c->args[0], &account)))
		return rv;
	objects = json_array();
	do {
		json_t *request = json_pack("{s:s,s:o,s:O*}", "command", "media-held", "account",
					    ctl_account_json(account), "first",
					    json_object_get(page, "next"));

		json_decref(page);
		page = NULL;
		rv = ctl_call(c, request, &page);
		json_array_extend(objects, json_object_get(page, "objects"));
	} while (!rv && json_object_get(page, "next"));
	json_decref(page);
	if (!rv && c->json)
		return ctl_print_json(json_pack("{s:o}", "objects", objects));
	if (!rv)
		show_held(objects);
	json_decref(objects);
	return rv;
}

/* Reads the bytes at `offset` of the object that "media-export" has selected. */
static int read_export(struct ctl *c, uint64_t offset, struct buf *out, struct err *e)
{
	json_t *response;
	const char *text;
	int rv = ctl_call(c,
			  json_pack("{s:s,s:I}", "command", "media-export-read", "offset",
				    (json_int_t)offset),
			  &response);

	if (rv)
		return rv;
	text = ctl_string(response, "data");
	buf_clear(out);
	if (!*text || !base64_get(out, text, strlen(text)))
		err_set(e, ERR_FORMAT, "the node has sent invalid data for %s", c->args[1]);
	json_decref(response);
	return CTL_OK;
}

/* Returns the exit status of a failed request. Sets `e` after any other error. */
static int download_export(struct ctl *c, const json_t *object, int fd, struct err *e)
{
	struct digest *hash = digest_new(DIGEST_SHA256);
	uint8_t digest[DIGEST_LEN];
	char hex[2 * SHA256_LEN + 1];
	struct buf part = BUF_INIT;
	int rv = CTL_OK;

	for (uint64_t at = 0; at < ctl_uint(object, "size") && !rv && !e->code; at += part.len) {
		rv = read_export(c, at, &part, e);
		if (!rv && !e->code && !file_write_all(fd, part.data, part.len, c->args[2], e))
			digest_put(hash, part.data, part.len);
	}
	buf_release(&part);
	digest_end(hash, digest);
	hex_encode(hex, digest, SHA256_LEN);
	if (!rv && !e->code && strcmp(hex, ctl_string(object, "sha256")))
		err_set(e, ERR_CORRUPT, "the held copy of %s does not match its digest",
			c->args[1]);
	if (!rv && !e->code && fsync(fd))
		err_errno(e, errno, "cannot write %s", c->args[2]);
	return rv;
}

static int ctl_media_export(struct ctl *c)
{
	struct err e = { 0 };
	json_t *object = NULL;
	uint64_t account;
	int fd, rv;

	if ((rv = ctl_find_account(c, c->args[0], &account)))
		return rv;
	fd = open(c->args[2], O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (fd < 0) {
		err_errno(&e, errno, "cannot create %s", c->args[2]);
		return ctl_fail_locally(c, "file", &e);
	}
	rv = ctl_call(c,
		      json_pack("{s:s,s:o,s:s?}", "command", "media-export", "account",
				ctl_account_json(account), "object", c->args[1]),
		      &object);
	if (!rv)
		rv = download_export(c, object, fd, &e);
	close(fd);
	if (e.code)
		rv = ctl_fail_locally(c, "file", &e);
	if (!rv && c->json)
		return ctl_print_json(object);
	if (rv)
		unlink(c->args[2]);
	else
		printf("wrote %" PRIu64 " bytes to %s\n", ctl_uint(object, "size"), c->args[2]);
	json_decref(object);
	return rv;
}

static const struct cli_option option_table[] = {
	{ "checksums", 0, NULL, "Also read every object and verify its contents.",
	  CLI_FLAG(struct options, checksums) },
	{ "all", 0, NULL, "Upload all objects again, for example to fill a new origin.",
	  CLI_FLAG(struct options, all) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "media", "", "Manage stored attachments and CDN uploads", .handler = NULL },
	{ "media status", "", "Show media storage usage and the CDN upload backlog",
	  RUN_ON(CTL_EACH_NODE, ctl_media_status),
	  .description = "Object counts cover the shards that this node leads.",
	  .example = "quipuctl media status" },
	{ "media gc", "", "Start garbage collection of media objects",
	  RUN_ON(CTL_EACH_NODE, ctl_media_gc),
	  .description = "Deletes expired attachments in the background. A stored object that "
			 "has no metadata record (an orphan) is deleted when two consecutive "
			 "scans find it.",
	  .example = "quipuctl media gc" },
	{ "media verify", "", "Check that all media objects exist in storage",
	  RUN_ON(CTL_EACH_NODE, ctl_media_verify), .options = "checksums",
	  .description = "Covers the shards that this node leads. Exits with status 4 if a "
			 "shard did not respond, or 5 if an object is missing or corrupt.",
	  .example = "quipuctl media verify --checksums" },
	{ "media stuck", "", "List objects whose upload to the CDN origin has failed",
	  RUN(ctl_media_stuck),
	  .description = "The origin is the directory or bucket from which the CDN fetches "
			 "attachments. The listed objects are not uploaded again until you run "
			 "\"quipuctl media retry\".",
	  .example = "quipuctl media stuck" },
	{ "media retry", "[OBJECT]", "Retry failed uploads to the CDN origin", RUN(ctl_media_retry),
	  .options = "all",
	  .description = "The origin is the directory or bucket from which the CDN fetches "
			 "attachments. With OBJECT, an ID listed by \"quipuctl media stuck\", "
			 "retries only that object.",
	  .example = "quipuctl media retry" },
	{ "media held", "ACCOUNT", "List the deleted objects that a legal hold keeps",
	  RUN(ctl_media_held),
	  .description = "Lists the account's objects that have expired, or that were deleted by "
			 "the account or with it, under the IDs that clients knew. " ABOUT_ACCOUNT,
	  .example = "quipuctl media held 1f0c6a52d93be470" },
	{ "media export", "ACCOUNT OBJECT FILE", "Save a deleted object that a legal hold keeps",
	  RUN(ctl_media_export),
	  .description = "Writes the object, as its client has encrypted it, to a new file. The "
			 "command is recorded for auditors. OBJECT is an ID listed by "
			 "\"quipuctl media held\". " ABOUT_ACCOUNT,
	  .example = "quipuctl media export 1f0c6a52d93be470 5be1c07a94d2386f01b7e4c9a3d8f62c "
		     "object.bin" },
	{ 0 },
};

const struct ctl_module ctl_media_module = { command_table, option_table, &opt };
