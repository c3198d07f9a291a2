/* quipuctl media: inspects attachment storage and CDN uploads (docs/internals/media.md). A node
 * reports on the shards that it leads, except that "stuck" and "retry" cover all shards. */
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>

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
	{ 0 },
};

const struct ctl_module ctl_media_module = { command_table, option_table, &opt };
