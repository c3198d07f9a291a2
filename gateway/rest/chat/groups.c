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
#include "base/codec/base64.h"
#include "base/cursor.h"
#include "base/proto/devlist.h"
#include "base/proto/group_rules.h"
#include "gateway/messaging/deliver.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/account/contact.h"
#include "services/chat/group.h"
#include "services/keys/keys.h"

#include <string.h>

static const struct rate_limit change_limit = { "group-changes", 60, 1000 };

/* Parses the group ID in the path. Returns false after responding with 404. */
static bool parse_group_id(struct http_req *r, uint64_t *group)
{
	if (rest_parse_id(r->param, group) && chat_is_group(*group))
		return true;
	http_problem_status(r, ST_NOT_FOUND);
	return false;
}

/* ---- submitting changes ------------------------------------------------------------------ */

struct change_request {
	struct buf *encoded;
	struct groupchange change;
	uint64_t seen;	  /* the client's highest Lamport timestamp */
	unsigned checked; /* targets that are known not to have blocked the caller */
};

static void on_change_applied(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_end_call(r, err))
		return;
	if (res->status && res->records_len == SHA256_LEN) {
		http_begin_json(r);
		json_put_u64(&r->json, "gepoch", res->epoch);
		json_put_base64url(&r->json, "hash", res->records, res->records_len);
		http_problem_extended(r, res->status);
	} else if (res->status) {
		http_problem_status(r, res->status);
	} else {
		http_begin_json(r);
		json_put_id(&r->json, "group", HTTP_STATE(r, change_request)->change.group);
		json_put_u64(&r->json, "gepoch", res->epoch);
		http_reply_json(r, res->epoch == 1 ? 201 : 200);
	}
}

/* The caller's newest device list contains the key that verifies the change. */
static void on_device_list_loaded(void *arg, const struct keys_get_lists_response *res)
{
	struct http_req *r = arg;
	const struct change_request *request = HTTP_STATE(r, change_request);
	struct chat_change ch = { .seen = request->seen,
				  .bytes = request->encoded->data,
				  .len = request->encoded->len };
	const struct devlist_device *d = NULL;
	struct buf b = BUF_INIT;
	struct devlist l;
	struct cmd cmd;

	if (keys_first_list(res, &l))
		d = devlist_device(&l, r->claims.device);
	if (!d) {
		http_problem(r, 422, "signature", "The signature is invalid",
			     "the device is not in the signed device list of its account");
		return;
	}
	ch.key = d->identity;
	chat_change_cmd(&cmd, request->change.group, r->claims.device, &ch, &b);
	rest_propose(r, CMD_GROUP, request->change.group, r->claims.device, &b, on_change_applied);
	buf_release(&b);
}

static void on_target_checked(void *arg, const struct contact_may_add_response *res);

/* An account cannot be added to a group by an account that it has blocked. Checks the next
 * target and, after the last one, loads the caller's device list. */
static void check_next_target(struct http_req *r)
{
	struct keys_get_lists_request own_list = { .account = r->claims.account };
	const struct change_request *request = HTTP_STATE(r, change_request);
	const struct groupchange *gc = &request->change;

	if ((gc->action == GROUPCHANGE_CREATE || gc->action == GROUPCHANGE_ADD) &&
	    request->checked < gc->n) {
		struct contact_may_add_request req = { .account = gc->targets[request->checked],
						       .requester = r->claims.account };

		rest_call(r, contact_may_add(&req, on_target_checked));
		return;
	}
	rest_call(r, keys_get_lists(&own_list, on_device_list_loaded));
}

/* A block is reported as an unknown account, so that it is not revealed. */
static void on_target_checked(void *arg, const struct contact_may_add_response *res)
{
	struct http_req *r = arg;
	struct change_request *request = HTTP_STATE(r, change_request);

	if (res->status) {
		json_put_id(http_begin_json(r), "account",
			    request->change.targets[request->checked]);
		http_problem_extended(r, ST_UNKNOWN_RECIPIENT);
		return;
	}
	request->checked++;
	check_next_target(r);
}

/* `group` is 0 when creating a group, whose ID is then taken from the change. */
static void submit_change(struct http_req *r, uint64_t group)
{
	struct change_request *request = HTTP_STATE(r, change_request);
	struct groupchange *gc = &request->change;
	const char *text;
	struct err e;
	json_t *in;

	if (!rest_limit_account(r, &change_limit))
		return;
	in = rest_parse_body(r);
	if (!in)
		return;
	text = rest_get_string(r, in, "change", 2 * GROUPCHANGE_BYTES_MAX, true);
	request->encoded = http_buffer(r);
	request->seen = (uint64_t)json_integer_value(json_object_get(in, "seen"));
	if (!text) {
		/* The error response has been sent. */
	} else if (!base64url_get(request->encoded, text, strlen(text)) ||
		   groupchange_decode(gc, request->encoded->data, request->encoded->len, &e) ||
		   request->seen > WIRE_U_MAX) {
		rest_bad_request(r, "change must be a signed group change in base64url, and seen "
				    "must be a non-negative integer");
	} else if (gc->actor != r->claims.account || gc->device != r->claims.device) {
		http_problem_status(r, ST_FORBIDDEN);
	} else if (group ? gc->group != group : gc->action != GROUPCHANGE_CREATE) {
		rest_bad_request(
			r, "the change does not match the group or action of the request path");
	} else {
		check_next_target(r);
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

struct group_read {
	uint64_t group;
};

/* Prepares a query of the group in the path, which the caller completes and starts. Returns NULL
 * after responding with an error. */
static struct router_call *begin_read(struct http_req *r, enum chat_query_kind kind, router_cb *cb)
{
	uint64_t *group = &HTTP_STATE(r, group_read)->group;
	struct router_call *c = parse_group_id(r, group) ? rest_begin_call(r, *group, cb) : NULL;

	if (c)
		chat_query(&c->query, kind, *group, r->claims.account);
	return c;
}

static void on_state_loaded(struct router_call *c, int err, const struct result *res)
{
	static const char *const roles[] = { "", "member", "admin", "owner" };
	struct http_req *r = c->arg;
	struct json_writer *w;
	struct groupstate gs;
	struct err e;
	uint32_t i;

	if (!rest_end_call(r, err))
		return;
	if (res->status || groupstate_decode(&gs, res->records, res->records_len, &e)) {
		http_problem_status(r, res->status ? res->status : -1);
		return;
	}
	w = http_begin_json(r);
	json_put_id(w, "group", gs.group);
	json_put_u64(w, "gepoch", gs.epoch);
	json_put_u64(w, "rules", gs.rules);
	json_put_u64(w, "timer", gs.timer);
	json_put_base64url(w, "hash", gs.hash, sizeof gs.hash);
	json_put_base64url(w, "title", gs.title, gs.title_len);
	json_begin_array(w, "members");
	for (i = 0; i < gs.n; i++) {
		json_begin_object(w, NULL);
		json_put_id(w, "account", gs.members[i]);
		json_put_string(w, "role", roles[gs.roles[i]]);
		if (gs.unapproved[i])
			json_put_bool(w, "unapproved", true);
		json_end(w);
	}
	http_reply_json(r, 200);
}

static void get_group(struct http_req *r)
{
	if (begin_read(r, CHAT_STATE, on_state_loaded))
		router_query(r->env->router, r->call);
}

/* ---- change history ---------------------------------------------------------------------- */

static void on_changes_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct cursor in;
	struct json_writer *w;

	if (!rest_call_succeeded(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	w = http_begin_json(r);
	json_put_u64(w, "next", res->next);
	json_put_bool(w, "complete", res->complete);
	json_begin_array(w, "changes");
	while (cursor_left(&in) && !in.bad) {
		size_t n;
		const uint8_t *p = cursor_lv(&in, GROUPCHANGE_BYTES_MAX, &n);

		json_put_base64url(w, NULL, p, n);
	}
	http_reply_json(r, 200);
}

static void get_changes(struct http_req *r)
{
	uint64_t from = 1, limit = 100;
	bool invalid = false;

	http_query_u64(r, "from", UINT32_MAX, &from, &invalid);
	http_query_u64(r, "limit", QUERY_LIMIT_MAX, &limit, &invalid);
	if (invalid || !from || !limit) {
		rest_bad_request(r,
				 "from must be a positive group epoch, and limit must be 1 to 500");
	} else if (begin_read(r, CHAT_CHANGES, on_changes_loaded)) {
		r->call->query.from = from;
		r->call->query.limit = (uint32_t)limit;
		router_query(r->env->router, r->call);
	}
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
	wire_set(&w, W_GROUP, HTTP_STATE(r, group_read)->group);
	rest_reply_frame(r, &w);
	buf_release(&keys);
}

static void get_record(struct http_req *r)
{
	uint64_t offset = 0, lamport = 0;
	bool invalid = false;

	http_query_u64(r, "lamport", WIRE_U_MAX, &lamport, &invalid);
	if (!http_query_u64(r, "offset", WIRE_U_MAX, &offset, &invalid) || invalid) {
		rest_bad_request(r, "offset and lamport must be the values from a pointer record");
	} else if (begin_read(r, CHAT_RECORD, on_record_loaded)) {
		r->call->query.from = offset;
		if (lamport)
			chat_query_set_lamport(&r->call->query, lamport);
		router_query(r->env->router, r->call);
	}
}

static const struct http_route routes[] = {
	{ "POST", "/v1/groups", post_group, HTTP_AUTH_DEVICE, HTTP_BODY_SMALL },
	{ "GET", "/v1/groups/{}", get_group, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "GET", "/v1/groups/{}/changes", get_changes, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "POST", "/v1/groups/{}/changes", post_change, HTTP_AUTH_DEVICE, HTTP_BODY_SMALL },
	{ "GET", "/v1/groups/{}/messages", get_record, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ 0 },
};

void rest_add_groups(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
