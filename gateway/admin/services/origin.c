/* Admin commands for uploads to the CDN origin (media/cdn/origin.h). An object is "stuck" when
 * it has used up its upload attempts. Listing and retrying such objects queries every shard in
 * turn. */
#include "base/alloc.h"
#include "base/assert.h"
#include "base/cursor.h"
#include "gateway/admin/admin_impl.h"
#include "media/cdn/origin.h"
#include "media/metadata/command.h"
#include "media/service.h"

#include <stdlib.h>
#include <string.h>

#define RESULTS_MAX 1000 /* objects per response */

static json_t *uint_json(uint64_t n)
{
	return json_integer((json_int_t)n);
}

json_t *admin_origin_json(const struct media_service *media)
{
	struct origin_info oi;
	json_t *o = json_object(), *reason;

	origin_info(media->origin, &oi);
	reason = json_string(oi.last_error);
	json_object_set_new(o, "to_upload", uint_json(oi.uploads));
	json_object_set_new(o, "to_delete", uint_json(oi.deletions));
	json_object_set_new(o, "stuck", uint_json(oi.stuck));
	json_object_set_new(o, "retrying", uint_json(oi.retrying));
	json_object_set_new(o, "in_flight", uint_json(oi.in_flight));
	json_object_set_new(o, "lag_ms", uint_json(oi.lag_ms));
	json_object_set_new(o, "backing_off", json_boolean(oi.backing_off));
	json_object_set_new(o, "uploaded", uint_json(oi.uploaded));
	json_object_set_new(o, "removed", uint_json(oi.removed));
	json_object_set_new(o, "reason", reason ? reason : json_string("(invalid UTF-8)"));
	return o;
}

static bool require_origin(struct admin_req *r)
{
	bool configured = r->env->media && r->env->media->origin_store;

	if (!configured)
		admin_fail(r, "not-enabled", "no CDN origin is configured (media.origin)");
	return configured;
}

/* ---- Scanning all shards ----------------------------------------------------------------- */

struct shard_scan {
	uint32_t shard;
	uint8_t last[MEDIA_ID];		       /* the next page starts after this object */
	uint8_t ids[MEDIA_IDS_MAX * MEDIA_ID]; /* the next batch of objects to retry */
	uint32_t n;			       /* number of IDs in `ids` */
	bool all;			       /* retry all objects, not only the stuck ones */
	json_t *list;			       /* the stuck objects found so far */
	uint64_t retried;		       /* objects queued for upload again so far */
};

static void free_scan(struct admin_req *r)
{
	struct shard_scan *scan = r->state;

	json_decref(scan->list);
	free(scan);
	r->state = NULL;
	r->cleanup = NULL;
}

static struct shard_scan *start_scan(struct admin_req *r)
{
	struct shard_scan *scan = xcalloc(1, sizeof *scan);

	scan->list = json_array();
	r->state = scan;
	r->cleanup = free_scan;
	return scan;
}

static void query_shard(struct admin_req *r, enum media_query_kind kind, router_cb *cb)
{
	struct shard_scan *scan = r->state;
	struct router_call *c = admin_new_call(r, cb);

	if (!c)
		return;
	c->shard = scan->shard;
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_MEDIA;
	c->query.account = 1; /* unused, but must not be 0 */
	c->query.key_len = 1 + MEDIA_ID;
	c->query.key[0] = (uint8_t)kind;
	memcpy(c->query.key + 1, scan->last, MEDIA_ID);
	router_query(r->env->router, c);
}

/* Moves to the next shard unless the current one has `more` pages. Returns false after the last
 * shard. */
static bool advance_scan(struct admin_req *r, struct shard_scan *scan, bool more)
{
	if (!more) {
		scan->shard++;
		memset(scan->last, 0, sizeof scan->last);
	}
	return scan->shard < node_shard_count(r->env->node);
}

static bool call_succeeded(struct admin_req *r, int err, const struct result *res)
{
	if (!admin_finish_call(r, err, res))
		return false;
	if (res->status)
		admin_fail_status(r, res->status);
	return !res->status;
}

/* ---- Listing stuck objects --------------------------------------------------------------- */

/* Decodes one stuck object from a query result, also as JSON if `out` is not NULL. Returns the
 * object's ID, or NULL if the entry is malformed. */
static const uint8_t *decode_stuck_object(struct cursor *in, json_t **out)
{
	const uint8_t *id = cursor_bytes(in, MEDIA_ID);
	uint64_t at_ms = cursor_u64(in);
	uint32_t attempts = cursor_u32(in);
	size_t len;
	const char *reason = (const char *)cursor_lv(in, MEDIA_REASON_MAX, &len);
	char name[2 * MEDIA_ID + 1];
	json_t *text;

	if (in->bad)
		return NULL;
	if (out) {
		media_id_format(name, id);
		text = json_stringn(reason ? reason : "", len);
		*out = json_object();
		json_object_set_new(*out, "object", json_string(name));
		json_object_set_new(*out, "at_ms", uint_json(at_ms));
		json_object_set_new(*out, "attempts", uint_json(attempts));
		json_object_set_new(*out, "reason", text ? text : json_string("(invalid UTF-8)"));
	}
	return id;
}

static void on_stuck_page(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct shard_scan *scan = r->state;
	struct cursor in;
	const uint8_t *id;
	json_t *o;

	if (!call_succeeded(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	while (cursor_left(&in) && json_array_size(scan->list) < RESULTS_MAX &&
	       (id = decode_stuck_object(&in, &o))) {
		json_array_append_new(scan->list, o);
		memcpy(scan->last, id, MEDIA_ID);
	}
	if (json_array_size(scan->list) < RESULTS_MAX && advance_scan(r, scan, res->records_len)) {
		query_shard(r, MEDIA_QUERY_STUCK, on_stuck_page);
		return;
	}
	o = json_object();
	json_object_set(o, "stuck", scan->list);
	free_scan(r);
	admin_ok(r, o);
}

void admin_media_stuck(struct admin_req *r)
{
	if (!require_origin(r))
		return;
	start_scan(r);
	query_shard(r, MEDIA_QUERY_STUCK, on_stuck_page);
}

/* ---- Retrying uploads -------------------------------------------------------------------- */

static void on_retry_page(struct router_call *c, int err, const struct result *res);

static void finish_retry(struct admin_req *r)
{
	struct shard_scan *scan = r->state;
	json_t *o = json_pack("{s:I}", "retried", (json_int_t)scan->retried);

	free_scan(r);
	admin_ok(r, o);
}

static void continue_retry(struct admin_req *r, bool more)
{
	struct shard_scan *scan = r->state;

	if (advance_scan(r, scan, more))
		query_shard(r, scan->all ? MEDIA_QUERY_LIST : MEDIA_QUERY_STUCK, on_retry_page);
	else
		finish_retry(r);
}

static void on_page_retried(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct shard_scan *scan = r->state;

	if (!call_succeeded(r, err, res))
		return;
	scan->retried += res->n;
	continue_retry(r, true);
}

static void propose_retry(struct admin_req *r, router_cb *cb)
{
	struct shard_scan *scan = r->state;
	struct media_cmd x = { .op = MEDIA_REQUEUE, .ids = scan->ids, .n = scan->n };
	struct router_call *c = admin_new_call(r, cb);
	struct buf b = BUF_INIT;
	int rv;

	if (!c)
		return;
	media_encode(&b, &x);
	rv = router_append_body(r->env->router, c, b.data, b.len);
	buf_release(&b);
	if (rv) { /* client requests have used up the router's buffer space */
		admin_finish_call(r, ERR_UNAVAILABLE, NULL);
		return;
	}
	c->id = media_routing_key(scan->ids);
	memset(&c->cmd, 0, sizeof c->cmd);
	c->cmd.type = CMD_MEDIA;
	c->cmd.account = c->id;
	c->cmd.bytes = c->body.data;
	c->cmd.bytes_len = (uint32_t)c->body.len;
	AZ(router_propose(r->env->router, c));
}

static void on_retry_page(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct shard_scan *scan = r->state;
	struct cursor in;
	const uint8_t *id, *row;

	if (!call_succeeded(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	scan->n = 0;
	while (cursor_left(&in) && scan->n < MEDIA_IDS_MAX) {
		id = scan->all ? cursor_bytes(&in, MEDIA_ID) : decode_stuck_object(&in, NULL);
		row = scan->all ? cursor_bytes(&in, MEDIA_ROW) : NULL;
		if (in.bad || !id)
			break;
		memcpy(scan->last, id, MEDIA_ID);
		if (!row || get_u32(row + MR_STATE) == MEDIA_FINAL)
			memcpy(scan->ids + scan->n++ * MEDIA_ID, id, MEDIA_ID);
	}
	if (scan->n)
		propose_retry(r, on_page_retried);
	else
		continue_retry(r, res->records_len);
}

static void on_object_retried(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct shard_scan *scan = r->state;

	if (!call_succeeded(r, err, res))
		return;
	scan->retried = res->n;
	finish_retry(r);
}

void admin_media_retry(struct admin_req *r)
{
	const json_t *all = json_object_get(r->in, "all"),
		     *object = json_object_get(r->in, "object");
	const char *name = json_string_value(object);
	struct shard_scan *scan;

	if (!require_origin(r))
		return;
	scan = start_scan(r);
	scan->all = json_is_true(all);
	scan->n = 1;
	if ((all && !json_is_boolean(all)) || (object && (!name || strlen(name) != 2 * MEDIA_ID ||
							  !media_id_parse(scan->ids, name)))) {
		free_scan(r);
		admin_fail(r, "bad-request",
			   "\"all\" must be true or false, and \"object\" must be 32 "
			   "hex digits");
	} else if (object) {
		propose_retry(r, on_object_retried);
	} else {
		query_shard(r, scan->all ? MEDIA_QUERY_LIST : MEDIA_QUERY_STUCK, on_retry_page);
	}
}
