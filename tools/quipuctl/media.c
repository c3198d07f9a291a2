/* quipuctl media: inspects attachment storage and CDN uploads (docs/internals/media.md). A node
 * reports on the shards that it leads, except that "stuck" and "retry" cover all shards. */
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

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

int ctl_media_verify(struct ctl *c)
{
	json_t *o, *name;
	size_t i;
	int rv = ctl_call(
		c, json_pack("{s:s,s:b}", "command", "media-verify", "bytes", c->checksums), &o);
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

int ctl_media_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("media"), show_status);
}

int ctl_media_gc(struct ctl *c)
{
	return ctl_show(c, ctl_request("media-gc"), show_gc_started);
}

int ctl_media_stuck(struct ctl *c)
{
	return ctl_show(c, ctl_request("media-stuck"), show_stuck);
}

int ctl_media_retry(struct ctl *c)
{
	json_t *o;

	if (c->all && c->n_args)
		return cli_usage_error("--all cannot be combined with OBJECT");
	o = ctl_request("media-retry");
	if (c->all)
		json_object_set_new(o, "all", json_true());
	if (c->n_args)
		json_object_set_new(o, "object", json_string(c->args[0]));
	return ctl_show(c, o, show_retried);
}
