/* Routes for chat groups. Sending to a group is in messages.c.
 *
 *   POST /v1/groups                          Creates a group from {change, seen}.
 *   POST /v1/groups/{id}/changes             Applies {change, seen}; returns the group epoch.
 *   POST /v1/groups/{id}/replay              Applies {change, seal, seen} again after a restore.
 *   GET  /v1/groups/{id}                     Returns the members, roles and rules.
 *   GET  /v1/groups/{id}/changes?from,limit  Returns the signed changes, for verification.
 *   GET  /v1/groups/{id}/messages?offset     Returns the message that a pointer record refers to.
 *   GET, PUT /v1/groups/{id}/profile-keys    Returns or stores encrypted profile keys.
 *
 * A member whose inbox is full receives a pointer record in place of a group message. The group
 * epoch counts the changes, and `seen` is the highest Lamport timestamp that the client has seen.
 *
 * `change` is a signed change (base/proto/group_change.h). It carries its signer's device list,
 * which the gateway requires to be the account's latest. Clients verify signatures independently.
 * To non-members, a group appears not to exist. */
#include "base/codec/base64.h"
#include "base/cursor.h"
#include "base/proto/devlist.h"
#include "base/proto/group_rules.h"
#include "gateway/auth/group_seal.h"
#include "gateway/messaging/deliver.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/chat/group.h"
#include "services/contact/contact.h"
#include "services/keys/keys.h"

#include <string.h>

static const struct rate_limit change_limit = { "group-changes", 60, 1000 };
/* Removing a device causes a rekey in each group, which must not delay the user's own changes. */
static const struct rate_limit rekey_limit = { "group-rekeys", 1000, 10000 };
static const struct rate_limit replay_limit = { "group-replays", 5000, 100 };
static const struct rate_limit profile_key_limit = { "profile-keys", 300, 1000 };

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
	unsigned checked; /* number of targets */
};

/* A leave that continues no history is not itself part of it. */
static void put_seal(struct http_req *r, const struct change_request *request)
{
	uint8_t seal[GROUPCHANGE_SEAL_LEN];

	if (request->change.epoch == GROUPCHANGE_ANY_EPOCH)
		return;
	group_seal(seal, r->env->log_key, buf_bytes(request->encoded));
	json_put_base64url(&r->json, "seal", seal, sizeof seal);
}

static void on_change_applied(void *arg, const struct chat_change_group_response *res)
{
	struct http_req *r = arg;

	if (res->status == ST_GROUP_EPOCH || res->status == ST_GROUP_HISTORY) {
		http_begin_json(r);
		json_put_u64(&r->json, "gepoch", res->epoch);
		json_put_base64url(&r->json, "hash", res->hash, sizeof res->hash);
		http_problem_extended(r, res->status);
	} else if (res->status) {
		http_problem_status(r, res->status);
	} else {
		http_begin_json(r);
		json_put_id(&r->json, "group", HTTP_STATE(r, change_request)->change.group);
		json_put_u64(&r->json, "gepoch", res->epoch);
		put_seal(r, HTTP_STATE(r, change_request));
		http_reply_json(r, res->epoch == 1 ? 201 : 200);
	}
}

/* Clients reject a new change under a list that they know to be obsolete. A leave that continues no
 * history never reaches them, so its list need only have the device's key. */
static bool list_is_acceptable(const struct groupchange *c, const struct devlist *latest,
			       const struct devlist_device *d)
{
	if (c->action == GROUPCHANGE_LEAVE && c->epoch == GROUPCHANGE_ANY_EPOCH)
		return devlist_find_identity(&c->list, d->identity) ==
		       devlist_device(&c->list, c->device);
	return memcmp(latest->hash, c->list.hash, sizeof latest->hash) == 0;
}

static void on_device_list_loaded(void *arg, const struct keys_get_lists_response *res)
{
	struct http_req *r = arg;
	const struct change_request *request = HTTP_STATE(r, change_request);
	struct chat_change_group_request req = { .group = request->change.group,
						 .change = buf_bytes(request->encoded),
						 .seen = request->seen };
	const struct devlist_device *d = NULL;
	struct devlist l;

	if (keys_first_list(res, &l))
		d = devlist_device(&l, r->claims.device);
	if (!d) {
		http_problem(r, 422, "signature", "The signature is invalid",
			     "the device is not in the signed device list of its account");
		return;
	}
	if (!list_is_acceptable(&request->change, &l, d))
		http_problem_status(r, ST_LIST_EPOCH);
	else
		rest_call(r, chat_change_group(&req, on_change_applied));
}

static void check_next_target(struct http_req *r);

/* With a false identity, a member could make clients reject changes that the shard accepts. */
static void on_target_list_loaded(void *arg, const struct keys_get_lists_response *res)
{
	struct http_req *r = arg;
	struct change_request *request = HTTP_STATE(r, change_request);
	const struct group_identity *named = &request->change.identities[request->checked++];
	struct devlist l;

	if (!named->list_epoch || (keys_first_list(res, &l) && group_identity_owns(named, &l) &&
				   named->list_epoch == l.epoch))
		check_next_target(r);
	else
		http_problem_status(r, ST_LIST_EPOCH);
}

static void load_target_list(struct http_req *r)
{
	const struct change_request *request = HTTP_STATE(r, change_request);
	struct keys_get_lists_request req = { .account =
						      request->change.targets[request->checked] };

	rest_call(r, keys_get_lists(&req, on_target_list_loaded));
}

/* An account cannot be added by one that it has blocked. That is reported as an unknown account, so
 * that the block is not revealed. */
static void on_block_checked(void *arg, const struct contact_may_add_response *res)
{
	struct http_req *r = arg;
	const struct change_request *request = HTTP_STATE(r, change_request);

	if (res->status) {
		json_put_id(http_begin_json(r), "account",
			    request->change.targets[request->checked]);
		http_problem_extended(r, ST_UNKNOWN_RECIPIENT);
		return;
	}
	load_target_list(r);
}

/* Loads the caller's device list after the last target. */
static void check_next_target(struct http_req *r)
{
	struct keys_get_lists_request own_list = { .account = r->claims.account };
	const struct change_request *request = HTTP_STATE(r, change_request);
	const struct groupchange *gc = &request->change;

	if (!groupchange_admits(gc) || request->checked == gc->n) {
		rest_call(r, keys_get_lists(&own_list, on_device_list_loaded));
	} else if (gc->action == GROUPCHANGE_APPROVE) {
		load_target_list(r);
	} else {
		struct contact_may_add_request req = { .account = gc->targets[request->checked],
						       .requester = r->claims.account };

		rest_call(r, contact_may_add(&req, on_block_checked));
	}
}

/* Reads the change and `seen`. Returns false after responding with an error. */
static bool parse_change(struct http_req *r, json_t *in)
{
	struct change_request *request = HTTP_STATE(r, change_request);
	const char *text = rest_get_string(r, in, "change", 2 * GROUPCHANGE_BYTES_MAX, true);
	struct buf *encoded = request->encoded = http_buffer(r);

	request->seen = (uint64_t)json_integer_value(json_object_get(in, "seen"));
	if (!text)
		return false;
	if (base64url_get(encoded, text, strlen(text)) &&
	    !groupchange_decode(&request->change, encoded->data, encoded->len, NULL) &&
	    request->seen <= WIRE_U_MAX)
		return true;
	rest_bad_request(r, "change must be a signed group change in base64url, and seen must be a "
			    "non-negative integer");
	return false;
}

/* `group` is 0 when creating a group, whose ID is then taken from the change. */
static void submit_change(struct http_req *r, uint64_t group)
{
	const struct groupchange *gc = &HTTP_STATE(r, change_request)->change;
	json_t *in = rest_parse_body(r);

	if (!in || !parse_change(r, in)) {
		/* The error response has been sent. */
	} else if (gc->actor != r->claims.account || gc->device != r->claims.device) {
		http_problem_status(r, ST_FORBIDDEN);
	} else if (group ? gc->group != group : gc->action != GROUPCHANGE_CREATE) {
		rest_bad_request(
			r, "the change does not match the group or action of the request path");
	} else if (rest_limit_account(r, gc->action == GROUPCHANGE_REKEY ? &rekey_limit :
									   &change_limit)) {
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

/* ---- replaying changes ------------------------------------------------------------------- */

static void on_change_replayed(void *arg, const struct chat_replay_change_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status))
		return;
	json_put_u64(http_begin_json(r), "gepoch", res->epoch);
	json_put_bool(&r->json, "blocked", res->blocked);
	http_reply_json(r, 200);
}

static bool is_sealed(struct http_req *r, const json_t *seal, struct bytes change)
{
	struct buf *given = http_buffer(r);

	return json_is_string(seal) &&
	       base64url_get(given, json_string_value(seal), json_string_length(seal)) &&
	       group_seal_is_valid(buf_bytes(given), r->env->log_key, change);
}

/* Any device may replay, because the backup may lack its membership. */
static void post_replay(struct http_req *r)
{
	const struct change_request *request = HTTP_STATE(r, change_request);
	struct chat_replay_change_request req = { 0 };
	json_t *in;

	if (!parse_group_id(r, &req.group) || !rest_limit_account(r, &replay_limit))
		return;
	in = rest_parse_body(r);
	if (in && parse_change(r, in)) {
		req.change = buf_bytes(request->encoded);
		req.seen = request->seen;
		req.sealed = is_sealed(r, json_object_get(in, "seal"), req.change);
		rest_call(r, chat_replay_change(&req, on_change_replayed));
	}
	json_decref(in);
}

/* ---- group state ------------------------------------------------------------------------- */

static void on_state_loaded(void *arg, const struct chat_get_group_response *res)
{
	static const char *const roles[] = { "", "member", "admin" };
	struct http_req *r = arg;
	struct json_writer *w;
	struct groupstate gs;
	struct err e;
	uint32_t i;

	if (res->status || groupstate_decode(&gs, res->state.data, res->state.len, &e)) {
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
		if (!gs.identities[i].list_epoch)
			json_put_bool(w, "unapproved", true);
		if (gs.waiting[i])
			json_put_bool(w, "waiting", true);
		json_end(w);
	}
	http_reply_json(r, 200);
}

static void get_group(struct http_req *r)
{
	struct chat_get_group_request req = { .requester = r->claims.account };

	if (parse_group_id(r, &req.group))
		rest_call(r, chat_get_group(&req, on_state_loaded));
}

/* ---- change history ---------------------------------------------------------------------- */

static void on_changes_loaded(void *arg, const struct chat_get_changes_response *res)
{
	struct http_req *r = arg;
	struct buf *seals = http_buffer(r);
	struct chat_signed_change item;
	struct json_writer *w;

	if (rest_failed(r, res->status))
		return;
	w = http_begin_json(r);
	json_put_u64(w, "next", res->next);
	json_put_bool(w, "complete", res->complete);
	for (struct bytes changes = res->changes; chat_signed_change_next(&changes, &item);)
		group_seal(buf_extend(seals, GROUPCHANGE_SEAL_LEN), r->env->log_key, item.change);
	json_put_base64url(w, "seals", seals->data, seals->len);
	json_begin_array(w, "changes");
	for (struct bytes changes = res->changes; chat_signed_change_next(&changes, &item);)
		json_put_base64url(w, NULL, item.change.data, item.change.len);
	http_reply_json(r, 200);
}

static void get_changes(struct http_req *r)
{
	struct chat_get_changes_request req = { .requester = r->claims.account,
						.from = 1,
						.limit = 100 };
	bool invalid = false;

	http_query_u64(r, "from", UINT32_MAX, &req.from, &invalid);
	http_query_u64(r, "limit", QUERY_LIMIT_MAX, &req.limit, &invalid);
	if (invalid || !req.from || !req.limit)
		rest_bad_request(r,
				 "from must be a positive group epoch, and limit must be 1 to 500");
	else if (parse_group_id(r, &req.group))
		rest_call(r, chat_get_changes(&req, on_changes_loaded));
}

/* ---- profile keys ------------------------------------------------------------------------ */

static void on_profile_keys_loaded(void *arg, const struct chat_get_profile_keys_response *res)
{
	struct http_req *r = arg;
	struct json_writer *w;

	if (rest_failed(r, res->status))
		return;
	w = http_begin_json(r);
	json_put_u64(w, "gepoch", res->epoch);
	json_put_u64(w, "position", res->position);
	json_put_base64url(w, "entries", res->entries.data, res->entries.len);
	http_reply_json(r, 200);
}

static void get_profile_keys(struct http_req *r)
{
	struct chat_get_profile_keys_request req = { .requester = r->claims.account };
	bool invalid = false;

	http_query_u64(r, "after", WIRE_U_MAX, &req.after, &invalid);
	if (invalid)
		rest_bad_request(r, "after must be the position of an earlier response");
	else if (parse_group_id(r, &req.group))
		rest_call(r, chat_get_profile_keys(&req, on_profile_keys_loaded));
}

static void on_profile_keys_stored(void *arg, const struct chat_put_profile_keys_response *res)
{
	if (!rest_failed(arg, res->status))
		http_reply(arg, 204, NULL);
}

static void put_profile_keys(struct http_req *r)
{
	enum { TEXT_MAX = CHAT_MEMBERS_MAX * CHAT_PROFILE_ENTRY_LEN / 3 * 4 };
	struct chat_put_profile_keys_request req = { .requester = r->claims.account };
	struct buf *entries = http_buffer(r);
	json_int_t epoch;
	const char *text;
	json_t *in;

	if (!parse_group_id(r, &req.group) || !rest_limit_account(r, &profile_key_limit))
		return;
	in = rest_parse_body(r);
	text = in ? rest_get_string(r, in, "entries", TEXT_MAX, true) : NULL;
	epoch = json_integer_value(json_object_get(in, "gepoch"));
	if (text &&
	    (epoch < 1 || epoch > UINT32_MAX || !base64url_get(entries, text, strlen(text)) ||
	     !entries->len || entries->len % CHAT_PROFILE_ENTRY_LEN))
		rest_bad_request(r, "gepoch must be a group epoch, and entries must be 1 to 1,024 "
				    "entries of 48 bytes in base64url");
	json_decref(in);
	if (r->status)
		return;
	req.epoch = (uint32_t)epoch;
	req.entries = buf_bytes(entries);
	rest_call(r, chat_put_profile_keys(&req, on_profile_keys_stored));
}

/* ---- messages by offset ------------------------------------------------------------------ */

static void on_record_loaded(void *arg, const struct chat_get_record_response *res)
{
	struct http_req *r = arg;
	struct buf keys = BUF_INIT;
	struct record rec;
	struct cursor in;
	struct wire w;

	in = cursor_of(res->record.data, res->record.len);
	if (res->status || record_get_wire(&rec, &in)) {
		http_problem_status(r, res->status ? res->status : -1);
		return;
	}
	deliver_build_frame(&w, &rec, r->claims.device, clock_expiry_ms(r->env->io->clock), &keys);
	wire_set(&w, W_GROUP, rec.key);
	rest_reply_frame(r, &w);
	buf_release(&keys);
}

static void get_record(struct http_req *r)
{
	struct chat_get_record_request req = { .requester = r->claims.account };
	bool invalid = false;

	http_query_u64(r, "lamport", WIRE_U_MAX, &req.lamport, &invalid);
	if (!http_query_u64(r, "offset", WIRE_U_MAX, &req.offset, &invalid) || invalid)
		rest_bad_request(r, "offset and lamport must be the values from a pointer record");
	else if (parse_group_id(r, &req.group))
		rest_call(r, chat_get_record(&req, on_record_loaded));
}

static const struct http_route routes[] = {
	{ "POST", "/v1/groups", post_group, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ "GET", "/v1/groups/{}", get_group, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "GET", "/v1/groups/{}/changes", get_changes, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "POST", "/v1/groups/{}/changes", post_change, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ "POST", "/v1/groups/{}/replay", post_replay, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ "GET", "/v1/groups/{}/messages", get_record, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "GET", "/v1/groups/{}/profile-keys", get_profile_keys, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "PUT", "/v1/groups/{}/profile-keys", put_profile_keys, HTTP_AUTH_DEVICE, HTTP_BODY_KEYS },
	{ 0 },
};

void rest_add_groups(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
