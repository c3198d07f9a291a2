/* Admin commands for uploads to the CDN origin (media/cdn/origin.h). An object is "stuck" when
 * it has used up its upload attempts. Listing and retrying such objects queries every shard in
 * turn. */
#include "base/assert.h"
#include "base/cursor.h"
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

static void query_shard(struct admin_req *r, enum media_query_kind kind, router_cb *cb)
{
	struct object_scan *scan = r->state;
	uint8_t key[1 + MEDIA_ID] = { (uint8_t)kind };

	memcpy(key + 1, scan->last, MEDIA_ID);
	shard_scan_query(r, QUERY_MEDIA, key, sizeof key, cb);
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

	if (in->bad)
		return NULL;
	if (out) {
		media_id_format(name, id);
		*out = json_object();
		admin_set_string(*out, "object", name);
		admin_set_uint(*out, "at_ms", at_ms);
		admin_set_uint(*out, "attempts", attempts);
		admin_set_text(*out, "reason", reason, len);
	}
	return id;
}

static void on_stuck_page(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct object_scan *scan = r->state;
	struct cursor in;
	const uint8_t *id;
	json_t *o;

	if (!admin_call_succeeded(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	while (cursor_left(&in) && !shard_scan_is_full(r) && (id = decode_stuck_object(&in, &o))) {
		json_array_append_new(scan->base.list, o);
		memcpy(scan->last, id, MEDIA_ID);
	}
	if (!shard_scan_is_full(r) && advance_scan(r, scan, res->records_len))
		query_shard(r, MEDIA_QUERY_STUCK, on_stuck_page);
	else
		shard_scan_reply_list(r, "stuck");
}

void admin_media_stuck(struct admin_req *r)
{
	if (!require_origin(r))
		return;
	shard_scan_start(r, sizeof(struct object_scan));
	query_shard(r, MEDIA_QUERY_STUCK, on_stuck_page);
}

/* ---- Retrying uploads -------------------------------------------------------------------- */

static void on_retry_page(struct router_call *c, int err, const struct result *res);

static void continue_retry(struct admin_req *r, bool more)
{
	struct object_scan *scan = r->state;

	if (advance_scan(r, scan, more))
		query_shard(r, scan->all ? MEDIA_QUERY_LIST : MEDIA_QUERY_STUCK, on_retry_page);
	else
		shard_scan_reply_retried(r);
}

static void on_page_retried(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	struct object_scan *scan = r->state;

	if (!admin_call_succeeded(r, err, res))
		return;
	scan->base.retried += res->n;
	continue_retry(r, true);
}

static void propose_retry(struct admin_req *r, router_cb *cb)
{
	struct object_scan *scan = r->state;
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
	struct object_scan *scan = r->state;
	struct cursor in;
	const uint8_t *id, *row;

	if (!admin_call_succeeded(r, err, res))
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
	struct object_scan *scan = r->state;

	if (!admin_call_succeeded(r, err, res))
		return;
	scan->base.retried = res->n;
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
		query_shard(r, scan->all ? MEDIA_QUERY_LIST : MEDIA_QUERY_STUCK, on_retry_page);
	}
}
