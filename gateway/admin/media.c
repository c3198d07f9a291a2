/* Verbs about files (docs/internals/media.md): what there is, what goes, whether it is all there. */
#include "base/alloc.h"
#include "gateway/admin/admin_impl.h"
#include "media/check.h"
#include "media/gc.h"
#include "media/service.h"
#include "media/store/s3.h"

#include <stdlib.h>

static void put(json_t *o, const char *name, uint64_t n)
{
	json_object_set_new(o, name, json_integer((json_int_t)n));
}

static json_t *collector_json(const struct depot *d)
{
	struct collector_info ci;
	json_t *o = json_object();

	collector_info(d->collector, &ci);
	json_object_set_new(o, "runs", json_boolean(ci.running));
	put(o, "passes", ci.passes);
	put(o, "ended_s", ci.ended_ms / 1000);
	put(o, "names", ci.names);
	put(o, "suspects", ci.suspects);
	put(o, "due", ci.due);
	put(o, "lost", ci.lost);
	return o;
}

static json_t *bucket_json(const struct depot *d)
{
	struct s3_info si;
	json_t *o = json_object();

	s3_info(d->store, &si);
	json_object_set_new(o, "name", json_string(si.place->bucket));
	json_object_set_new(o, "prefix", json_string(si.place->prefix));
	json_object_set_new(o, "server", json_string(si.place->server));
	put(o, "calls", si.calls);
	put(o, "requests", si.requests);
	put(o, "failed", si.failed);
	put(o, "again", si.again);
	put(o, "down_s", (si.down_ms + 999) / 1000);
	json_object_set_new(o, "why", json_string(si.why));
	return o;
}

static void checked(struct check *c)
{
	struct admin_req *r = c->arg;
	const struct depot *d = r->env->depot;
	json_t *o = json_object(), *names = json_array();
	size_t i;

	put(o, "shards", c->shards);
	put(o, "failed", c->failed);
	put(o, "objects", c->objects);
	put(o, "bytes", c->bytes);
	if (c->depth == CHECK_COUNT) {
		json_object_set_new(o, "level", json_string(level_name(d->level)));
		put(o, "free_bytes", d->left);
		put(o, "size_bytes", d->total);
		put(o, "open", gateway_info(r->env->gateway).media_transfers);
		put(o, "folder", d->folder);
		json_object_set_new(o, "readonly", json_boolean(d->readonly));
		json_object_set_new(o, "collector", collector_json(d));
		if (d->bucket)
			json_object_set_new(o, "bucket", bucket_json(d));
		if (d->origin_store)
			json_object_set_new(o, "origin", admin_origin_json(d));
	} else {
		put(o, "seen", c->seen);
		put(o, "missing", c->missing);
		put(o, "damaged", c->damaged);
		for (i = 0; i < c->bad.len; i += MEDIA_NAME)
			json_array_append_new(names, json_string((char *)c->bad.data + i));
		json_object_set(o, "bad", names);
	}
	json_decref(names);
	r->drop = NULL;
	r->aside = NULL;
	check_release(c);
	free(c);
	admin_ok(r, o);
}

static void dropped(struct admin_req *r)
{
	check_release(r->aside);
	free(r->aside);
}

static bool enabled(struct admin_req *r)
{
	if (!r->env->depot)
		admin_fail(r, "not-enabled",
			   "this cluster takes no files: set media.path or media.store on all "
			   "nodes");
	return r->env->depot != NULL;
}

static void check(struct admin_req *r, enum check_depth depth)
{
	struct check *c = xcalloc(1, sizeof *c);

	c->depth = depth;
	c->done = checked;
	c->arg = r;
	r->aside = c;
	r->drop = dropped;
	check_begin(c, r->env->depot);
}

void admin_media(struct admin_req *r)
{
	if (enabled(r))
		check(r, CHECK_COUNT);
}

void admin_media_verify(struct admin_req *r)
{
	const json_t *bytes = json_object_get(r->in, "bytes");

	if (!enabled(r))
		return;
	if (bytes && !json_is_boolean(bytes))
		admin_fail(r, "bad-request", "\"bytes\" must be true or false");
	else
		check(r, json_is_true(bytes) ? CHECK_BYTES : CHECK_FILES);
}

void admin_media_gc(struct admin_req *r)
{
	if (!enabled(r))
		return;
	collector_ask(r->env->depot->collector, true);
	admin_ok(r, json_pack("{s:o}", "collector", collector_json(r->env->depot)));
}
