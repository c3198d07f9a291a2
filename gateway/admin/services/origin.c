/* Admin commands for uploads to the CDN origin (media/cdn/origin.h). An object is "stuck" when
 * it has used up its upload attempts. Listing and retrying such objects queries every shard in
 * turn. */
#include "gateway/admin/commands.h"
#include "gateway/admin/services/shard_scan.h"
#include "media/metadata/command.h"
#include "media/service.h"

#include <string.h>

static bool require_origin(struct admin_req *r)
{
	bool configured = r->env->media && r->env->media->origin_store;

	if (!configured)
		admin_fail(r, "not-enabled", "no CDN origin is configured (media.origin)");
	return configured;
}

/* ---- Scanning all shards ----------------------------------------------------------------- */

struct object_scan {
	struct shard_scan base;
	uint8_t last[MEDIA_ID];		       /* the next page starts after this object */
	uint8_t ids[MEDIA_IDS_MAX * MEDIA_ID]; /* the next batch of objects to retry */
	uint32_t n;			       /* number of IDs in `ids` */
	bool all;			       /* retry all objects, not only the stuck ones */
};

static void query_stuck(struct admin_req *r,
			void (*cb)(void *, const struct media_get_stuck_response *))
{
	struct object_scan *scan = r->state;
	struct media_get_stuck_request req;

	memcpy(req.after, scan->last, MEDIA_ID);
	admin_call(r, scan->base.shard, media_get_stuck(&req, cb));
}

/* Moves to the next shard unless the current one has `more` pages. Returns false after the last
 * shard. */
static bool advance_scan(struct admin_req *r, struct object_scan *scan, bool more)
{
	if (!more) {
		scan->base.shard++;
		memset(scan->last, 0, sizeof scan->last);
	}
	return !shard_scan_ended(r);
}

/* ---- Listing stuck objects --------------------------------------------------------------- */

static void on_stuck_page(void *arg, const struct media_get_stuck_response *res)
{
	struct admin_req *r = arg;
	struct object_scan *scan = r->state;
	struct bytes objects = res->objects;
	struct media_stuck stuck;

	if (admin_failed(r, res->status))
		return;
	while (!shard_scan_is_full(r) && media_stuck_next(&objects, &stuck)) {
		char name[2 * MEDIA_ID + 1];
		json_t *o = json_object();

		media_id_format(name, stuck.id);
		admin_set_string(o, "object", name);
		admin_set_uint(o, "at_ms", stuck.since_ms);
		admin_set_uint(o, "attempts", stuck.attempts);
		admin_set_text(o, "reason", (const char *)stuck.reason.data, stuck.reason.len);
		json_array_append_new(scan->base.list, o);
		memcpy(scan->last, stuck.id, MEDIA_ID);
	}
	if (!shard_scan_is_full(r) && advance_scan(r, scan, res->objects.len))
		query_stuck(r, on_stuck_page);
	else
		shard_scan_reply_list(r, "stuck");
}

void admin_media_stuck(struct admin_req *r)
{
	if (!require_origin(r))
		return;
	shard_scan_start(r, sizeof(struct object_scan));
	query_stuck(r, on_stuck_page);
}

/* ---- Retrying uploads -------------------------------------------------------------------- */

static void query_page_to_retry(struct admin_req *r);

static void continue_retry(struct admin_req *r, bool more)
{
	struct object_scan *scan = r->state;

	if (advance_scan(r, scan, more))
		query_page_to_retry(r);
	else
		shard_scan_reply_retried(r);
}

static void on_page_retried(void *arg, const struct media_requeue_response *res)
{
	struct admin_req *r = arg;
	struct object_scan *scan = r->state;

	if (admin_failed(r, res->status))
		return;
	scan->base.retried += res->requeued;
	continue_retry(r, true);
}

static void propose_retry(struct admin_req *r,
			  void (*cb)(void *, const struct media_requeue_response *))
{
	struct object_scan *scan = r->state;
	struct media_requeue_request req = { { scan->ids, scan->n * MEDIA_ID } };

	admin_call(r, ROUTER_BY_KEY, media_requeue(&req, cb));
}

static void retry_page(struct admin_req *r, int status, bool more)
{
	struct object_scan *scan = r->state;

	if (admin_failed(r, status))
		return;
	if (scan->n)
		propose_retry(r, on_page_retried);
	else
		continue_retry(r, more);
}

static void on_stuck_to_retry(void *arg, const struct media_get_stuck_response *res)
{
	struct admin_req *r = arg;
	struct object_scan *scan = r->state;
	struct bytes objects = res->objects;
	struct media_stuck stuck;

	while (scan->n < MEDIA_IDS_MAX && media_stuck_next(&objects, &stuck)) {
		memcpy(scan->last, stuck.id, MEDIA_ID);
		memcpy(scan->ids + scan->n++ * MEDIA_ID, stuck.id, MEDIA_ID);
	}
	retry_page(r, res->status, res->objects.len);
}

static void on_objects_to_retry(void *arg, const struct media_list_response *res)
{
	struct admin_req *r = arg;
	struct object_scan *scan = r->state;

	for (size_t at = 0; at < res->objects.len; at += MEDIA_ID + sizeof(struct media_row)) {
		const struct media_row *row = (const void *)(res->objects.data + at + MEDIA_ID);

		memcpy(scan->last, res->objects.data + at, MEDIA_ID);
		if (row->state == MEDIA_FINAL && !row->backup)
			memcpy(scan->ids + scan->n++ * MEDIA_ID, scan->last, MEDIA_ID);
	}
	retry_page(r, res->status, res->objects.len);
}

static void query_page_to_retry(struct admin_req *r)
{
	struct object_scan *scan = r->state;
	struct media_list_request req;

	scan->n = 0;
	memcpy(req.after, scan->last, MEDIA_ID);
	if (scan->all)
		admin_call(r, scan->base.shard, media_list(&req, on_objects_to_retry));
	else
		query_stuck(r, on_stuck_to_retry);
}

static void on_object_retried(void *arg, const struct media_requeue_response *res)
{
	struct admin_req *r = arg;
	struct object_scan *scan = r->state;

	if (admin_failed(r, res->status))
		return;
	scan->base.retried = res->requeued;
	shard_scan_reply_retried(r);
}

void admin_media_retry(struct admin_req *r)
{
	const json_t *all = json_object_get(r->in, "all"),
		     *object = json_object_get(r->in, "object");
	const char *name = json_string_value(object);
	struct object_scan *scan;

	if (!require_origin(r))
		return;
	scan = shard_scan_start(r, sizeof(struct object_scan));
	scan->all = json_is_true(all);
	scan->n = 1;
	if ((all && !json_is_boolean(all)) || (object && (!name || strlen(name) != 2 * MEDIA_ID ||
							  !media_id_parse(scan->ids, name)))) {
		admin_fail(r, "bad-request",
			   "\"all\" must be true or false, and \"object\" must be 32 "
			   "hex digits");
	} else if (object) {
		propose_retry(r, on_object_retried);
	} else {
		query_page_to_retry(r);
	}
}
