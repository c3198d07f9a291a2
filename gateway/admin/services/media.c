/* Admin commands for media storage: usage, garbage collection and integrity checks. See
 * docs/internals/media.md. */
#include "base/alloc.h"
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "media/cdn/origin.h"
#include "media/check.h"
#include "media/gc.h"
#include "media/s3/s3.h"
#include "media/service.h"

#include <stdlib.h>

static json_t *gc_json(const struct media_service *media)
{
	struct media_gc_info info;
	json_t *o = json_object();

	media_gc_info(media->gc, &info);
	admin_set_bool(o, "running", info.running);
	admin_set_uint(o, "passes", info.passes);
	admin_set_uint(o, "ended_s", info.ended_ms / 1000);
	admin_set_uint(o, "scanned", info.names);
	admin_set_uint(o, "orphan_candidates", info.suspects);
	admin_set_uint(o, "expired", info.expired);
	admin_set_uint(o, "orphans", info.orphans);
	return o;
}

static json_t *bucket_json(const struct media_service *media)
{
	struct s3_info si;
	json_t *o = json_object();

	s3_info(media->store, &si);
	admin_set_string(o, "name", si.config->bucket);
	admin_set_string(o, "prefix", si.config->prefix);
	admin_set_string(o, "server", si.config->server);
	admin_set_uint(o, "calls", si.calls);
	admin_set_uint(o, "requests", si.requests);
	admin_set_uint(o, "failed", si.failed);
	admin_set_uint(o, "retries", si.retries);
	admin_set_uint(o, "down_s", (si.down_ms + 999) / 1000);
	admin_set_string(o, "reason", si.last_error);
	return o;
}

static json_t *origin_json(const struct media_service *media)
{
	struct origin_info oi;
	json_t *o = json_object();

	origin_info(media->origin, &oi);
	admin_set_uint(o, "to_upload", oi.uploads);
	admin_set_uint(o, "to_delete", oi.deletions);
	admin_set_uint(o, "stuck", oi.stuck);
	admin_set_uint(o, "retrying", oi.retrying);
	admin_set_uint(o, "in_flight", oi.in_flight);
	admin_set_uint(o, "lag_ms", oi.lag_ms);
	admin_set_bool(o, "backing_off", oi.backing_off);
	admin_set_uint(o, "uploaded", oi.uploaded);
	admin_set_uint(o, "removed", oi.removed);
	admin_set_string(o, "reason", oi.last_error);
	return o;
}

static void on_check_done(struct media_check *c)
{
	struct admin_req *r = c->arg;
	const struct media_service *media = r->env->media;
	json_t *o = json_object(), *names = json_array();
	size_t i;

	admin_set_uint(o, "shards", c->shards);
	admin_set_uint(o, "failed", c->failed);
	admin_set_uint(o, "objects", c->objects);
	admin_set_uint(o, "bytes", c->bytes);
	if (c->depth == CHECK_COUNT) {
		admin_set_string(o, "level", disk_pressure_name(media->disk_pressure));
		admin_set_uint(o, "free_bytes", media->disk_status.free_bytes);
		admin_set_uint(o, "size_bytes", media->disk_status.total_bytes);
		admin_set_uint(o, "open", gateway_info(r->env->gateway).media_transfers);
		admin_set_uint(o, "directory_id", media->disk_status.directory_id);
		admin_set_bool(o, "readonly", media->disk_status.readonly);
		json_object_set_new(o, "gc", gc_json(media));
		if (media->bucket)
			json_object_set_new(o, "bucket", bucket_json(media));
		if (media->origin_store)
			json_object_set_new(o, "origin", origin_json(media));
	} else {
		admin_set_uint(o, "checked", c->seen);
		admin_set_uint(o, "missing", c->missing);
		admin_set_uint(o, "corrupt", c->corrupt);
		for (i = 0; i < c->bad.len; i += MEDIA_NAME_SIZE)
			json_array_append_new(names, json_string((char *)c->bad.data + i));
		json_object_set(o, "failed_objects", names);
	}
	json_decref(names);
	r->cleanup = NULL;
	r->state = NULL;
	media_check_release(c);
	free(c);
	admin_ok(r, o);
}

static void cancel_check(struct admin_req *r)
{
	media_check_release(r->state);
	free(r->state);
}

static bool require_media(struct admin_req *r)
{
	if (r->env->media)
		return true;
	admin_fail(r, "not-enabled",
		   "media storage is disabled: set media.path or media.store on all nodes");
	return false;
}

static void start_check(struct admin_req *r, enum check_depth depth)
{
	struct media_check *c = xcalloc(1, sizeof *c);

	c->depth = depth;
	c->done = on_check_done;
	c->arg = r;
	r->state = c;
	r->cleanup = cancel_check;
	media_check_start(c, r->env->media);
}

void admin_media(struct admin_req *r)
{
	if (require_media(r))
		start_check(r, CHECK_COUNT);
}

void admin_media_verify(struct admin_req *r)
{
	const json_t *bytes = json_object_get(r->in, "bytes");

	if (!require_media(r))
		return;
	if (bytes && !json_is_boolean(bytes))
		admin_fail(r, "bad-request", "\"bytes\" must be true or false");
	else
		start_check(r, json_is_true(bytes) ? CHECK_BYTES : CHECK_FILES);
}

void admin_media_gc(struct admin_req *r)
{
	if (!require_media(r))
		return;
	media_gc_trigger(r->env->media->gc, true);
	admin_ok(r, json_pack("{s:o}", "gc", gc_json(r->env->media)));
}
