/* Routes for chat groups. Sending to a group is in messages.c.
 *
 *   POST /v1/groups                          Creates a group from {change, seen}.
 *   POST /v1/groups/{id}/changes             Applies {change, seen}; returns the group epoch.
 *   GET  /v1/groups/{id}                     Returns the members, roles and rules.
 *   GET  /v1/groups/{id}/changes?from,limit  Returns the signed changes, for verification.
 *   GET  /v1/groups/{id}/messages?offset     Returns the message that a pointer record refers to.
 *
 * A member whose inbox is full receives a pointer record in place of a group message. The group
 * epoch counts the changes, and `seen` is the highest Lamport timestamp that the client has seen.
 *
 * `change` is a signed change (base/proto/group_change.h). The group's shard does not store the
 * keys of members, so the gateway looks up the device's key in the account's device list and
 * adds it to the command. Clients verify signatures independently. To non-members, a group
 * appears not to exist. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/cursor.h"
#include "base/proto/devlist.h"
#include "base/proto/group_rules.h"
#include "services/chat/group.h"
#include "services/account/contact.h"
#include "services/keys/keys.h"
#include "gateway/deliver.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "base/codec/big_endian.h"

#include <inttypes.h>
#include <string.h>

static const struct rate_limit change_limit = { "group-changes", 60, 1000 };

static void put_bytes_field(struct buf *out, const char *name, const uint8_t *p, size_t n)
{
	buf_printf(out, "\"%s\":\"", name);
	base64url_put(out, p, n);
	buf_u8(out, '"');
}

/* Parses the group ID in the path. Returns false after responding with 404. */
static bool parse_group_id(struct http_req *r, uint64_t *group)
{
	if (rest_parse_id(r->param, group) && chat_is_group(*group))
		return true;
	http_problem_status(r, ST_NOT_FOUND);
	return false;
}

/* ---- submitting changes ------------------------------------------------------------------ */

static void on_change_applied(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_end_call(r, err))
		return;
	if (res->status && res->records_len == SHA256_LEN) {
		struct buf hash = BUF_INIT;

		base64url_put(&hash, res->records, res->records_len);
		http_problem_extended(r, res->status, "\"gepoch\":%u,\"hash\":\"%.*s\"", res->epoch,
				      (int)hash.len, (const char *)hash.data);
		buf_release(&hash);
	} else if (res->status) {
		http_problem_status(r, res->status);
	} else {
		buf_printf(&r->reply, "{\"group\":\"%016" PRIx64 "\",\"gepoch\":%u}", r->account,
			   res->epoch);
		http_reply(r, res->epoch == 1 ? 201 : 200, "application/json");
	}
}

/* The caller's newest device list contains the key that verifies the change. */
static void on_device_list_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct chat_change ch = { .seen = r->from, .bytes = r->saved.data, .len = r->saved.len };
	const struct devlist_device *d = NULL;
	struct buf b = BUF_INIT;
	struct devlist l;
	struct cursor in;
	const uint8_t *p;
	struct cmd cmd;
	struct err e;
	size_t n;

	if (!rest_end_call(r, err))
		return;
	in = cursor_of(res->records, res->records_len);
	p = cursor_lv(&in, DEVLIST_BYTES_MAX, &n);
	if (!res->status && p && !devlist_decode(&l, p, n, &e))
		d = devlist_device(&l, r->claims.device);
	if (!d) {
		http_problem(r, 422, "signature", "The signature is invalid",
			     "the device is not in the signed device list of its account");
		return;
	}
	ch.key = d->identity;
	chat_change_cmd(&cmd, r->account, r->claims.device, &ch, &b);
	rest_propose(r, CMD_GROUP, r->account, r->claims.device, &b, on_change_applied);
	buf_release(&b);
}

static void on_target_checked(struct router_call *c, int err, const struct result *res);

/* An account cannot be added to a group by an account that it has blocked. Checks the target at
 * r->index and, after the last target, loads the caller's device list. */
static void check_next_target(struct http_req *r)
{
	uint8_t list[KEYS_QUERY_LEN], key[9] = { CONTACT_QUERY_ADD };
	struct groupchange gc;
	struct err e;

	AZ(groupchange_decode(&gc, r->saved.data, r->saved.len, &e));
	if ((gc.action == GROUPCHANGE_CREATE || gc.action == GROUPCHANGE_ADD) && r->index < gc.n) {
		put_be64(key + 1, r->claims.account);
		r->to = gc.targets[r->index++];
		rest_query(r, QUERY_CONTACT, r->to, 0, key, sizeof key, on_target_checked);
		return;
	}
	keys_query(list, KEYS_Q_LISTS, 0);
	rest_query(r, QUERY_KEYS, r->claims.account, r->claims.device, list, sizeof list,
		   on_device_list_loaded);
}

/* A block is reported as an unknown account, so that it is not revealed. */
static void on_target_checked(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_end_call(r, err))
		return;
	if (res->status)
		http_problem_extended(r, ST_UNKNOWN_RECIPIENT, "\"account\":\"%016" PRIx64 "\"",
				      r->to);
	else
		check_next_target(r);
}

/* The device is checked separately, because the list may still contain a removed device. */
static void on_change_authorized(struct router_call *c, int err, const struct result *res)
{
	if (rest_device_is_active(c->arg, err, res))
		check_next_target(c->arg);
}

/* `group` is 0 when creating a group, whose ID is then taken from the change. */
static void submit_change(struct http_req *r, uint64_t group)
{
	struct groupchange gc;
	const char *text;
	struct err e;
	json_t *in;

	if (!rest_limit(r, &change_limit, &r->claims.account, 8))
		return;
	in = rest_parse_body(r);
	if (!in)
		return;
	text = rest_get_string(r, in, "change", 2 * GROUPCHANGE_BYTES_MAX, true);
	r->from = (uint64_t)json_integer_value(json_object_get(in, "seen"));
	if (!text) {
		/* The error response has been sent. */
	} else if (!base64url_get(&r->saved, text, strlen(text)) ||
		   groupchange_decode(&gc, r->saved.data, r->saved.len, &e) ||
		   r->from > WIRE_U_MAX) {
		rest_bad_request(r, "change must be a signed group change in base64url, and seen "
				    "must be a non-negative integer");
	} else if (gc.actor != r->claims.account || gc.device != r->claims.device) {
		http_problem_status(r, ST_FORBIDDEN);
	} else if (group ? gc.group != group : gc.action != GROUPCHANGE_CREATE) {
		rest_bad_request(
			r, "the change does not match the group or action of the request path");
	} else {
		r->account = gc.group;
		rest_check_device(r, on_change_authorized);
	}
	json_decref(in);
}

static void post_group(struct http_req *r)
{
	submit_change(r, 0);
}

static void post_change(struct http_req *r)
{
	uint64_t group;

	if (parse_group_id(r, &group))
		submit_change(r, group);
}

/* ---- group state ------------------------------------------------------------------------- */

struct read_op {
	enum chat_query_kind kind;
	router_cb *cb;
};

/* The group's shard does not track devices, so the account's shard has checked the device
 * first. */
static void on_read_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct read_op *q = r->data;

	if (!rest_device_is_active(r, err, res))
		return;
	c = rest_begin_call(r, r->account, q->cb);
	if (!c)
		return;
	chat_query(&c->query, q->kind, r->account, r->claims.account);
	c->query.from = r->from;
	c->query.limit = r->limit;
	if (r->to)
		chat_query_set_lamport(&c->query, r->to);
	router_query(r->env->router, c);
}

static void read_group(struct http_req *r, const struct read_op *q, uint64_t from, uint32_t limit)
{
	if (!parse_group_id(r, &r->account))
		return;
	r->data = (void *)(uintptr_t)q; /* static, so it needs no cleanup */
	r->from = from;
	r->limit = limit;
	rest_check_device(r, on_read_authorized);
}

static void on_state_loaded(struct router_call *c, int err, const struct result *res)
{
	static const char *const roles[] = { "", "member", "admin", "owner" };
	struct http_req *r = c->arg;
	struct groupstate gs;
	struct err e;
	uint32_t i;

	if (!rest_end_call(r, err))
		return;
	if (res->status || groupstate_decode(&gs, res->records, res->records_len, &e)) {
		http_problem_status(r, res->status ? res->status : -1);
		return;
	}
	buf_printf(&r->reply,
		   "{\"group\":\"%016" PRIx64 "\",\"gepoch\":%u,\"rules\":%u,"
		   "\"timer\":%u,",
		   gs.group, gs.epoch, gs.rules, gs.timer);
	put_bytes_field(&r->reply, "hash", gs.hash, sizeof gs.hash);
	buf_u8(&r->reply, ',');
	put_bytes_field(&r->reply, "title", gs.title, gs.title_len);
	buf_puts(&r->reply, ",\"members\":[");
	for (i = 0; i < gs.n; i++)
		buf_printf(&r->reply, "%s{\"account\":\"%016" PRIx64 "\",\"role\":\"%s\"%s}",
			   i ? "," : "", gs.members[i], roles[gs.roles[i]],
			   gs.unapproved[i] ? ",\"unapproved\":true" : "");
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void get_group(struct http_req *r)
{
	static const struct read_op q = { CHAT_STATE, on_state_loaded };

	read_group(r, &q, 0, 0);
}

/* ---- change history ---------------------------------------------------------------------- */

static void on_changes_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct cursor in;
	const char *comma = "";

	if (!rest_end_call(r, err))
		return;
	if (res->status) {
		http_problem_status(r, res->status);
		return;
	}
	in = cursor_of(res->records, res->records_len);
	buf_puts(&r->reply, "{\"changes\":[");
	while (cursor_left(&in) && !in.bad) {
		size_t n;
		const uint8_t *p = cursor_lv(&in, GROUPCHANGE_BYTES_MAX, &n);

		buf_printf(&r->reply, "%s\"", comma);
		base64url_put(&r->reply, p, n);
		buf_u8(&r->reply, '"');
		comma = ",";
	}
	buf_printf(&r->reply, "],\"next\":%" PRIu64 ",\"complete\":%s}", res->next,
		   res->complete ? "true" : "false");
	http_reply(r, 200, "application/json");
}

static void get_changes(struct http_req *r)
{
	static const struct read_op q = { CHAT_CHANGES, on_changes_loaded };
	uint64_t from = 1, limit = 100;
	bool invalid = false;

	http_query_u64(r, "from", UINT32_MAX, &from, &invalid);
	http_query_u64(r, "limit", QUERY_LIMIT_MAX, &limit, &invalid);
	if (invalid || !from || !limit)
		rest_bad_request(r,
				 "from must be a positive group epoch, and limit must be 1 to 500");
	else
		read_group(r, &q, from, (uint32_t)limit);
}

/* ---- messages by offset ------------------------------------------------------------------ */

static void on_record_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct buf keys = BUF_INIT;
	struct record rec;
	struct cursor in;
	struct wire w;

	if (!rest_end_call(r, err))
		return;
	in = cursor_of(res->records, res->records_len);
	if (res->status || record_get_wire(&rec, &in)) {
		http_problem_status(r, res->status ? res->status : -1);
		return;
	}
	deliver_build_frame(&w, &rec, r->claims.device, clock_expiry_ms(r->env->io->clock), &keys);
	wire_set(&w, W_GROUP, r->account);
	rest_reply_frame(r, &w);
	buf_release(&keys);
}

static void get_record(struct http_req *r)
{
	static const struct read_op q = { CHAT_RECORD, on_record_loaded };
	uint64_t offset = 0;
	bool invalid = false;

	http_query_u64(r, "lamport", WIRE_U_MAX, &r->to, &invalid);
	if (!http_query_u64(r, "offset", WIRE_U_MAX, &offset, &invalid) || invalid)
		rest_bad_request(r, "offset and lamport must be the values from a pointer record");
	else
		read_group(r, &q, offset, 0);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/groups", post_group, true, true },
	{ "GET", "/v1/groups/{}", get_group, true, false },
	{ "GET", "/v1/groups/{}/changes", get_changes, true, false },
	{ "POST", "/v1/groups/{}/changes", post_change, true, true },
	{ "GET", "/v1/groups/{}/messages", get_record, true, false },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_groups(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
