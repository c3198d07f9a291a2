/* Commands about files (docs/internals/media.md).  Each node answers for the shards that it leads; of
 * what is stuck on its way to the origin, for all. */
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static double mib(const json_t *o, const char *name)
{
	return (double)ctl_u(o, name) / (1 << 20);
}

static void show_collector(const json_t *c)
{
	uint64_t ended = ctl_u(c, "ended_s");

	printf("collected since the start: %" PRIu64 " due, %" PRIu64 " lost\n", ctl_u(c, "due"),
	       ctl_u(c, "lost"));
	if (ended)
		printf("names last looked through: %" PRIu64 ", %" PRIu64
		       " of nobody go when they are found again\n",
		       ctl_u(c, "names"), ctl_u(c, "suspects"));
}

static void show_bucket(const json_t *b)
{
	uint64_t down_s = ctl_u(b, "down_s");

	printf("bucket: %s/%s at %s; %" PRIu64 " requests, %" PRIu64 " sent again\n",
	       ctl_s(b, "name"), ctl_s(b, "prefix"), ctl_s(b, "server"), ctl_u(b, "requests"),
	       ctl_u(b, "again"));
	if (down_s)
		printf("it has not answered for %" PRIu64 " s\n", down_s);
	if (*ctl_s(b, "why"))
		printf("last trouble: %s\n", ctl_s(b, "why"));
}

static void show_origin(const json_t *o)
{
	if (!o)
		return;
	printf("origin: %" PRIu64 " to come, %.0f s behind; %" PRIu64 " to leave; %" PRIu64
	       " late, %" PRIu64 " stuck\n",
	       ctl_u(o, "comes"), (double)ctl_u(o, "lag_ms") / 1000, ctl_u(o, "leaves"),
	       ctl_u(o, "late"), ctl_u(o, "stuck"));
	if (*ctl_s(o, "why"))
		printf("%s%s\n",
		       json_is_true(json_object_get(o, "rests")) ? "nothing gets there: " :
								   "the last failure: ",
		       ctl_s(o, "why"));
}

static void show_stuck(const json_t *o)
{
	struct table t;
	json_t *s;
	size_t i;

	table_init(&t, "object tries why");
	json_array_foreach(json_object_get(o, "stuck"), i, s) {
		table_cell(&t, "%s", ctl_s(s, "object"));
		table_cell(&t, "%" PRIu64, ctl_u(s, "tries"));
		table_cell(&t, "%s", ctl_s(s, "why"));
	}
	table_print(&t, stdout);
}

static void show_retried(const json_t *o)
{
	printf("%" PRIu64 " objects are brought to the origin again\n", ctl_u(o, "retried"));
}

static void show_status(const json_t *o)
{
	printf("%" PRIu64 " objects and uploads, %.1f MiB, in the %" PRIu64
	       " shards that this node leads\n",
	       ctl_u(o, "objects"), mib(o, "bytes"), ctl_u(o, "shards"));
	printf("folder: %.0f of %.0f MiB free, level %s; %" PRIu64 " up- and downloads here now\n",
	       mib(o, "free_bytes"), mib(o, "size_bytes"), ctl_s(o, "level"), ctl_u(o, "open"));
	if (json_object_get(o, "bucket"))
		show_bucket(json_object_get(o, "bucket"));
	show_collector(json_object_get(o, "collector"));
	show_origin(json_object_get(o, "origin"));
}

static void show_gc(const json_t *o)
{
	(void)o;
	puts("a collection has begun; what it finds without an owner goes with the next one");
}

int ctl_media_verify(struct ctl *c)
{
	json_t *o, *name;
	size_t i;
	int rv = ctl_call(c, json_pack("{s:s,s:b}", "verb", "media-verify", "bytes", c->checksums),
			  &o);
	bool bad, silent;

	if (rv)
		return rv;
	bad = ctl_u(o, "missing") || ctl_u(o, "damaged");
	silent = ctl_u(o, "failed") > 0;
	if (c->json) {
		ctl_print(o);
		return bad ? CTL_ERRORS : silent ? CTL_WARNINGS : CTL_OK;
	}
	printf("%" PRIu64 " objects of %" PRIu64 " shards: %" PRIu64 " missing, %" PRIu64
	       " damaged\n",
	       ctl_u(o, "seen"), ctl_u(o, "shards"), ctl_u(o, "missing"), ctl_u(o, "damaged"));
	json_array_foreach(json_object_get(o, "bad"), i, name)
		printf("  %s\n", json_string_value(name));
	if (silent)
		printf("%" PRIu64 " shards did not answer: again\n", ctl_u(o, "failed"));
	json_decref(o);
	return bad ? CTL_ERRORS : silent ? CTL_WARNINGS : CTL_OK;
}

int ctl_media_status(struct ctl *c)
{
	return ctl_show(c, ctl_request("media"), show_status);
}

int ctl_media_gc(struct ctl *c)
{
	return ctl_show(c, ctl_request("media-gc"), show_gc);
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
