/* Admin commands for media storage: usage, garbage collection, integrity checks and held copies.
 * See docs/internals/media.md. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "media/cdn/origin.h"
#include "media/check.h"
#include "media/gc.h"
#include "media/s3/s3.h"
#include "media/service.h"

#include <stdlib.h>
#include <string.h>

#define EXPORT_PART_MAX (1u << 20) /* bytes per response */
#define EXPORT_BACKLOG_MAX 4	   /* unsent responses per connection */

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
	admin_set_uint(o, "held_objects", c->held_objects);
	admin_set_uint(o, "held_bytes", c->held_bytes);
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

/* ---- Held copies ------------------------------------------------------------------------- */

static bool require_object(struct admin_req *r, const char *field, uint8_t id[MEDIA_ID])
{
	const char *name = json_string_value(json_object_get(r->in, field));

	if (name && strlen(name) == 2 * MEDIA_ID && media_id_parse(id, name))
		return true;
	admin_fail(r, "bad-request", "\"%s\" must be an object ID of 32 hex digits", field);
	return false;
}

static json_t *object_id_json(const uint8_t id[MEDIA_ID])
{
	char name[MEDIA_NAME_SIZE];

	media_id_format(name, id);
	return json_string(name);
}

/* Omits the copy's own ID, with which any client could download it. */
static json_t *held_copy_json(const struct media_held_copy *copy)
{
	json_t *o = json_pack("{s:o}", "object", object_id_json(copy->original));
	char digest[2 * SHA256_LEN + 1];

	hex_encode(digest, copy->digest, SHA256_LEN);
	admin_set_uint(o, "size", copy->size);
	admin_set_string(o, "sha256", digest);
	admin_set_uint(o, "created_ms", copy->created_ms);
	admin_set_bool(o, "backup", copy->backup);
	return o;
}

static void on_held_page(void *arg, const struct media_list_held_response *page)
{
	struct admin_req *r = arg;
	struct media_held_copy copy;
	json_t *list;

	if (admin_failed(r, page->status))
		return;
	list = json_array();
	for (struct bytes rest = page->copies; media_held_copy_next(&rest, &copy);)
		json_array_append_new(list, held_copy_json(&copy));
	admin_ok(r, json_pack("{s:o,s:o*}", "objects", list, "next",
			      media_routing_key(page->next) ? object_id_json(page->next) : NULL));
}

void admin_media_held(struct admin_req *r)
{
	struct media_list_held_request req = { 0 };

	if (!require_media(r) || !admin_require_account(r) ||
	    (json_object_get(r->in, "first") && !require_object(r, "first", req.first)))
		return;
	req.account = r->account;
	admin_call(r, ROUTER_BY_KEY, media_list_held(&req, on_held_page));
}

static void on_copy_found(void *arg, const struct media_list_held_response *page)
{
	struct admin_req *r = arg;
	struct bytes copies = page->copies;
	struct media_held_copy copy;

	if (admin_failed(r, page->status))
		return;
	if (!media_held_copy_next(&copies, &copy) || memcmp(copy.original, r->state, MEDIA_ID)) {
		admin_fail(r, "not-found", "no hold keeps a deleted object %s of this account",
			   json_string_value(json_object_get(r->in, "object")));
	} else if (!copy.stored) {
		admin_fail_retryable(r, "busy", 1000, "the object has not been copied yet");
	} else {
		media_id_format(r->session->export.name, copy.id);
		r->session->export.size = copy.size;
		admin_ok(r, held_copy_json(&copy));
	}
}

void admin_media_export(struct admin_req *r)
{
	struct media_list_held_request req;

	if (!require_media(r) || !admin_require_account(r) ||
	    !require_object(r, "object", req.first))
		return;
	req.account = r->account;
	memcpy(admin_state(r, MEDIA_ID), req.first, MEDIA_ID);
	admin_call(r, ROUTER_BY_KEY, media_list_held(&req, on_copy_found));
}

struct export_read {
	struct media_store_call call;
	bool in_flight;
	struct buf data;
};

static void release_export_read(struct admin_req *r)
{
	struct media_store *store = r->env->media->store;
	struct export_read *job = r->state;

	if (job->in_flight)
		store->ops->cancel(store, &job->call);
	buf_release(&job->data);
	free(job);
}

static bool on_export_part(struct media_store_call *call, const void *p, size_t n)
{
	struct export_read *job = ((struct admin_req *)call->arg)->state;

	buf_put(&job->data, p, n);
	return true;
}

static void on_export_read(struct media_store_call *call, int status, const struct err *e)
{
	struct admin_req *r = call->arg;
	struct export_read *job = r->state;
	struct buf text = BUF_INIT;

	job->in_flight = false;
	if (status) {
		admin_fail(r, "unavailable", "cannot read the held copy: %s", e->msg);
		return;
	}
	base64_put(&text, job->data.data, job->data.len);
	admin_ok(r, json_pack("{s:s%}", "data", text.data, text.len));
	buf_release(&text);
}

void admin_media_export_read(struct admin_req *r)
{
	uint64_t size = r->session->export.size, offset;
	struct export_read *job;

	if (!size) {
		admin_fail(r, "bad-request",
			   "\"media-export\" has selected no data on this connection");
		return;
	}
	if (!admin_require_uint(r, "offset", 0, size - 1, &offset))
		return;
	if (admin_backlog(r) > EXPORT_BACKLOG_MAX) {
		admin_fail(r, "busy", "too many reads are pending");
		return;
	}
	job = r->state = xcalloc(1, sizeof *job);
	r->cleanup = release_export_read;
	job->in_flight = true;
	job->call = (struct media_store_call){ .from = offset,
					       .len = min_u64(size - offset, EXPORT_PART_MAX),
					       .part = on_export_part,
					       .done = on_export_read,
					       .arg = r };
	memcpy(job->call.name, r->session->export.name, MEDIA_NAME_SIZE);
	r->env->media->store->ops->get(r->env->media->store, &job->call);
}
