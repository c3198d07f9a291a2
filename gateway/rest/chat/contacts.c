/* Routes for an account's contacts, settings and encrypted data (services/contact/contact.h).
 *
 *   GET         /v1/contacts             {contacts: [{account, accepted, blocked}]}
 *   PUT, DELETE /v1/contacts/{account}   {accepted, blocked}
 *   GET         /v1/invitations          {invitations: [{group, inviter}]}
 *   GET         /v1/invitations/{group}  {inviter}
 *   PUT, DELETE /v1/invitations/{group}  accepts or declines the invitation
 *   GET, PUT    /v1/settings             {receipts, presence, requests, discovery}
 *   GET, PUT    /v1/profile              {profile}
 *   GET         /v1/profile/{account}    {profile}
 *   GET, PUT    /v1/state                {state}
 *
 * All resources except the list of invitations have an ETag and support conditional requests (RFC
 * 9110 section 13). The profile is read by other accounts, and the state by the account's own new
 * devices. Both are ciphertext in base64url; writing an empty string deletes them.
 *
 * The state can exceed the size limit of a command. It is therefore written in parts, committed
 * atomically, and read back in parts. */
#include "base/minmax.h"
#include "gateway/messaging/auto_accept.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/contact/contact.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define STATE_BODY_MAX (CONTACT_STATE_MAX / 3 * 4 + 64) /* base64url plus JSON syntax */
#define READS_MAX 3 /* attempts to read a state that is being replaced */

static const struct rate_limit state_write_limit = { "states", 12, 300000 };
static const struct rate_limit profile_read_limit = { "profiles", 300, 200 };

/* ---- conditional requests ---------------------------------------------------------------- */

static void set_etag(struct http_req *r, uint64_t version)
{
	snprintf(r->etag, sizeof r->etag, "\"%" PRIu64 "\"", version);
}

/* Sets *expect to the required version plus 1, or to 0 if the request is unconditional. Returns
 * false after responding with 400. */
static bool parse_precondition(struct http_req *r, uint64_t *expect)
{
	const char *match = http_header(r, "If-Match");
	const char *none = http_header(r, "If-None-Match");
	uint64_t version = 0;
	unsigned i;

	*expect = 0;
	if (!match && !none)
		return true;
	if (!match && strcmp(none, "*") == 0) {
		*expect = 1;
		return true;
	}
	if (none || !match || match[0] != '"')
		goto bad;
	for (i = 1; match[i] >= '0' && match[i] <= '9' && i < 17; i++)
		version = version * 10 + (uint64_t)(match[i] - '0');
	if (i == 1 || match[i] != '"' || match[i + 1])
		goto bad;
	*expect = version + 1;
	return true;
bad:
	rest_bad_request(
		r, "If-Match must be a single ETag from this server, If-None-Match must be *, "
		   "and only one of them may be present");
	return false;
}

/* Sets the ETag. Responds with 304 and returns true if the client has this version. */
static bool reply_if_unchanged(struct http_req *r, uint64_t version)
{
	const char *none = http_header(r, "If-None-Match");

	set_etag(r, version);
	if (!none || strcmp(none, r->etag) != 0)
		return false;
	http_reply(r, 304, NULL);
	return true;
}

/* ---- helpers ----------------------------------------------------------------------------- */

/* Adds the object's version to the response. Returns false after responding with an error. */
static bool change_succeeded(struct http_req *r, int status, uint64_t version)
{
	if (!status || status == ST_IF_MATCH)
		set_etag(r, version);
	return !rest_failed(r, status);
}

/* Parses an optional boolean field. Leaves *value unchanged if the field is absent. */
static bool parse_flag(struct http_req *r, json_t *o, const char *name, bool *value)
{
	json_t *v = json_object_get(o, name);

	if (v && !json_is_boolean(v)) {
		rest_bad_request(
			r, "accepted, blocked, receipts, presence, requests and discovery must "
			   "be booleans");
		return false;
	}
	if (v)
		*value = json_is_true(v);
	return true;
}

/* ---- contacts --------------------------------------------------------------------------- */

static void on_contacts_loaded(void *arg, const struct contact_get_all_response *res)
{
	struct http_req *r = arg;
	size_t offset;

	if (rest_failed(r, res->status))
		return;
	if (reply_if_unchanged(r, res->version))
		return;
	json_put_u64(http_begin_json(r), "epoch", rest_cluster_epoch(r));
	json_put_u64(&r->json, "time", http_wall_ms(r) / 1000);
	json_begin_array(&r->json, "contacts");
	for (offset = 0; offset < res->contacts.len; offset += CONTACT_SIZE) {
		uint32_t flags = get_u32(res->contacts.data + offset + 8);

		json_begin_object(&r->json, NULL);
		json_put_id(&r->json, "account", get_u64(res->contacts.data + offset));
		json_put_bool(&r->json, "accepted", flags & CONTACT_ACCEPTED);
		json_put_bool(&r->json, "blocked", flags & CONTACT_BLOCKED);
		if (flags & CONTACT_BLOCKED)
			json_put_u64(&r->json, "since",
				     CONTACT_TIME_MIN_S + (flags >> CONTACT_TIME_SHIFT));
		json_end(&r->json);
	}
	http_reply_json(r, 200);
}

static void get_contacts(struct http_req *r)
{
	struct contact_get_all_request req = { rest_caller(r) };

	rest_call(r, contact_get_all(&req, on_contacts_loaded));
}

/* A write that changes nothing succeeds whatever its condition. The version may then include
 * changes that the client has not seen, and must not become the condition of its next write. */
static void on_contact_set(void *r, const struct contact_set_response *res)
{
	if (res->dup || change_succeeded(r, res->status, res->version))
		http_reply(r, 204, NULL);
}

static void set_contact(struct http_req *r, uint32_t flags, uint64_t since_s)
{
	struct auto_accept *auto_accept = r->context;
	struct contact_set_request req = { .caller = rest_caller(r),
					   .flags = flags,
					   .since_s = (uint32_t)min_u64(since_s,
									CONTACT_TIME_MAX_S) };

	if (!rest_parse_id(r->param, &req.other) || req.other == r->claims.account) {
		rest_bad_request(
			r, "the account ID must be 16 hex digits and differ from the caller's");
		return;
	}
	if (!parse_precondition(r, &req.expect))
		return;
	auto_accept_invalidate(auto_accept, r->claims.account, req.other);
	rest_call(r, contact_set(&req, on_contact_set));
}

static void put_contact(struct http_req *r)
{
	bool accepted = false, blocked = false;
	json_t *o = rest_parse_body(r), *since;

	if (!o)
		return;
	since = json_object_get(o, "since");
	if (since && json_integer_value(since) <= 0) {
		rest_bad_request(r, "since must be a Unix time in seconds");
	} else if (parse_flag(r, o, "accepted", &accepted) &&
		   parse_flag(r, o, "blocked", &blocked)) {
		if (accepted || blocked)
			set_contact(r,
				    (accepted ? CONTACT_ACCEPTED : 0) |
					    (blocked ? CONTACT_BLOCKED : 0),
				    since ? (uint64_t)json_integer_value(since) :
					    http_wall_ms(r) / 1000);
		else
			rest_bad_request(r,
					 "accepted or blocked must be true; use DELETE to remove a "
					 "contact");
	}
	json_decref(o);
}

static void delete_contact(struct http_req *r)
{
	set_contact(r, 0, 0);
}

/* ---- group invitations ------------------------------------------------------------------ */

static void on_invitations(void *arg, const struct contact_get_invitations_response *res)
{
	struct http_req *r = arg;
	size_t offset;

	if (rest_failed(r, res->status))
		return;
	json_begin_array(http_begin_json(r), "invitations");
	for (offset = 0; offset < res->invitations.len; offset += INVITATION_SIZE) {
		json_begin_object(&r->json, NULL);
		json_put_id(&r->json, "group", get_u64(res->invitations.data + offset));
		json_put_id(&r->json, "inviter", get_u64(res->invitations.data + offset + 8));
		json_end(&r->json);
	}
	http_reply_json(r, 200);
}

static void get_invitations(struct http_req *r)
{
	struct contact_get_invitations_request req = { rest_caller(r) };

	rest_call(r, contact_get_invitations(&req, on_invitations));
}

/* Returns false after responding with 400. */
static bool parse_group(struct http_req *r, uint64_t *group)
{
	if (rest_parse_id(r->param, group))
		return true;
	rest_bad_request(r, "the group ID must be 16 hex digits");
	return false;
}

static void on_invitation(void *arg, const struct contact_get_invitation_response *res)
{
	if (rest_failed(arg, res->status) || reply_if_unchanged(arg, res->version))
		return;
	json_put_id(http_begin_json(arg), "inviter", res->inviter);
	http_reply_json(arg, 200);
}

static void get_invitation(struct http_req *r)
{
	struct contact_get_invitation_request req = { .caller = rest_caller(r) };

	if (parse_group(r, &req.group))
		rest_call(r, contact_get_invitation(&req, on_invitation));
}

static void on_invitation_accepted(void *arg, const struct contact_answer_invitation_response *res)
{
	if (rest_failed(arg, res->status))
		return;
	json_put_u64(http_begin_json(arg), "n", res->last_n);
	http_reply_json(arg, 200);
}

static void resolve_invitation(struct http_req *r, bool accept)
{
	struct contact_answer_invitation_request req = { .caller = rest_caller(r),
							 .accept = accept };
	uint64_t replay = 0;
	bool invalid = false;

	http_query_u64(r, "replay", 1, &replay, &invalid);
	req.replay = replay;
	if (invalid)
		rest_bad_request(r, "replay must be 0 or 1");
	else if (parse_group(r, &req.group) && parse_precondition(r, &req.expect))
		rest_call(r,
			  contact_answer_invitation(&req, accept ? on_invitation_accepted : NULL));
}

static void accept_invitation(struct http_req *r)
{
	resolve_invitation(r, true);
}

static void decline_invitation(struct http_req *r)
{
	resolve_invitation(r, false);
}

/* ---- settings ----------------------------------------------------------------------------- */

static void on_settings_loaded(void *arg, const struct contact_get_settings_response *res)
{
	struct http_req *r = arg;
	uint32_t flags = res->settings;

	if (rest_failed(r, res->status))
		return;
	if (reply_if_unchanged(r, res->version))
		return;
	http_begin_json(r);
	json_put_bool(&r->json, "receipts", !(flags & SETTING_NO_RECEIPTS));
	json_put_bool(&r->json, "presence", !(flags & SETTING_HIDE_PRESENCE));
	json_put_bool(&r->json, "requests", !(flags & SETTING_OPEN));
	json_put_bool(&r->json, "discovery", !(flags & SETTING_UNDISCOVERABLE));
	http_reply_json(r, 200);
}

static void get_settings(struct http_req *r)
{
	struct contact_get_settings_request req = { rest_caller(r) };

	rest_call(r, contact_get_settings(&req, on_settings_loaded));
}

struct settings_change {
	bool discoverable;
};

/* The discovery setting must also reach the shard that owns the phone number. */
static void on_settings_changed(void *arg, const struct contact_set_settings_response *res)
{
	struct http_req *r = arg;

	if (change_succeeded(r, res->status, res->version))
		rest_update_discovery(r, HTTP_STATE(r, settings_change)->discoverable,
				      res->version);
}

static void put_settings(struct http_req *r)
{
	/* A change of `discovery` stays in the key log for ever. */
	static const struct rate_limit limit = { "settings", 50, 600000 };
	struct auto_accept *auto_accept = r->context;
	struct contact_set_settings_request req = { .caller = rest_caller(r) };
	bool receipts = true, presence = true, requests = true, discovery = true, invalid = false;
	json_t *o = rest_parse_body(r);

	if (!o)
		return;
	http_query_u64(r, "replay", U53_MAX, &req.lost, &invalid);
	if (invalid) {
		rest_bad_request(r, "replay must be a version of the settings");
	} else if (parse_flag(r, o, "receipts", &receipts) &&
		   parse_flag(r, o, "presence", &presence) &&
		   parse_flag(r, o, "requests", &requests) &&
		   parse_flag(r, o, "discovery", &discovery) &&
		   parse_precondition(r, &req.expect) && rest_limit_device(r, &limit)) {
		req.settings = (receipts ? 0u : SETTING_NO_RECEIPTS) |
			       (presence ? 0u : SETTING_HIDE_PRESENCE) |
			       (requests ? 0u : SETTING_OPEN) |
			       (discovery ? 0u : SETTING_UNDISCOVERABLE);
		auto_accept_invalidate(auto_accept, r->claims.account, 0);
		HTTP_STATE(r, settings_change)->discoverable = discovery;
		rest_call(r, contact_set_settings(&req, on_settings_changed));
	}
	json_decref(o);
}

/* ---- profile ------------------------------------------------------------------------------ */

static void on_profile_loaded(void *arg, const struct contact_get_profile_response *res)
{
	struct http_req *r = arg;

	if (rest_failed(r, res->status) || reply_if_unchanged(r, res->version))
		return;
	json_put_base64url(http_begin_json(r), "profile", res->profile.data, res->profile.len);
	http_reply_json(r, 200);
}

static void load_profile(struct http_req *r, uint64_t account)
{
	struct contact_get_profile_request req = { account, .requester = r->claims.account };

	if (rest_limit_account(r, &profile_read_limit))
		rest_call(r, contact_get_profile(&req, on_profile_loaded));
}

static void get_profile(struct http_req *r)
{
	load_profile(r, r->claims.account);
}

static void get_other_profile(struct http_req *r)
{
	uint64_t account;

	if (rest_parse_account(r, &account))
		load_profile(r, account);
}

/* Like rest_parse_bytes(), for at most `max` bytes. */
static const struct buf *parse_ciphertext(struct http_req *r, const char *name, size_t max)
{
	const struct buf *bytes = rest_parse_bytes(r, name);

	if (!bytes || bytes->len <= max)
		return bytes;
	json_put_u64(http_begin_json(r), "limit", max);
	http_problem_extended(r, ST_TOO_LARGE);
	return NULL;
}

static void on_profile_set(void *r, const struct contact_set_profile_response *res)
{
	if (change_succeeded(r, res->status, res->version))
		http_reply(r, 204, NULL);
}

static void put_profile(struct http_req *r)
{
	struct contact_set_profile_request req = { .caller = rest_caller(r) };
	const struct buf *profile = parse_ciphertext(r, "profile", CONTACT_PROFILE_MAX);

	if (!profile || !parse_precondition(r, &req.expect))
		return;
	req.profile = buf_bytes(profile);
	rest_call(r, contact_set_profile(&req, on_profile_set));
}

/* ---- state -------------------------------------------------------------------------------- */

struct state_write {
	const struct buf *ciphertext;
	uint64_t upload; /* random ID that ties the parts together */
	uint64_t expect; /* see parse_precondition() */
	uint64_t offset; /* bytes written so far */
};

struct state_read {
	struct buf *ciphertext; /* the parts read so far */
	uint64_t version;	/* of those parts */
	unsigned restarts;	/* attempts that a concurrent write has invalidated */
};

static void on_state_committed(void *r, const struct contact_commit_state_response *res)
{
	if (change_succeeded(r, res->status, res->version))
		http_reply(r, 204, NULL);
}

static void on_part_written(void *arg, const struct contact_upload_state_response *res);

static void write_next_part(struct http_req *r)
{
	struct state_write *s = HTTP_STATE(r, state_write);
	size_t n = min_u64(s->ciphertext->len - s->offset, CONTACT_PART_MAX);

	if (n) {
		struct contact_upload_state_request req = {
			.caller = rest_caller(r),
			.upload = s->upload,
			.index = s->offset / CONTACT_PART_MAX,
			.part = { s->ciphertext->data + s->offset, n }
		};

		s->offset += n;
		rest_call(r, contact_upload_state(&req, on_part_written));
	} else {
		struct contact_commit_state_request req = { .caller = rest_caller(r),
							    .upload = s->upload,
							    .size = s->offset,
							    .expect = s->expect };

		rest_call(r, contact_commit_state(&req, on_state_committed));
	}
}

static void on_part_written(void *arg, const struct contact_upload_state_response *res)
{
	struct http_req *r = arg;

	if (!rest_failed(r, res->status))
		write_next_part(r);
}

static void put_state(struct http_req *r)
{
	struct state_write *s = HTTP_STATE(r, state_write);

	s->ciphertext = parse_ciphertext(r, "state", CONTACT_STATE_MAX);
	if (!s->ciphertext)
		return;
	http_release_body(r);
	s->upload = rand_u64(r->env->io->rand) | 1;
	if (parse_precondition(r, &s->expect) && rest_limit_account(r, &state_write_limit))
		write_next_part(r);
}

static void read_next_part(struct http_req *r);

static void on_part_read(void *arg, const struct contact_get_state_response *res)
{
	struct http_req *r = arg;
	struct state_read *s = HTTP_STATE(r, state_read);
	bool replaced = s->ciphertext->len &&
			(res->status ? res->status == ST_NOT_FOUND : res->version != s->version);

	if (replaced) { /* the state changed between two parts, so start again */
		buf_clear(s->ciphertext);
		if (++s->restarts < READS_MAX)
			read_next_part(r);
		else
			http_problem_status(r, ST_CHANGED);
		return;
	}
	if (rest_failed(r, res->status))
		return;
	s->version = res->version;
	if (reply_if_unchanged(r, s->version))
		return;
	buf_put(s->ciphertext, res->part.data, res->part.len);
	if (s->ciphertext->len < res->size) {
		read_next_part(r);
		return;
	}
	json_put_base64url(http_begin_json(r), "state", s->ciphertext->data, s->ciphertext->len);
	buf_release(s->ciphertext);
	http_reply_json(r, 200);
}

static void read_next_part(struct http_req *r)
{
	size_t index = HTTP_STATE(r, state_read)->ciphertext->len / CONTACT_PART_MAX;
	struct contact_get_state_request req = { rest_caller(r), (uint8_t)index };

	rest_call(r, contact_get_state(&req, on_part_read));
}

static void get_state(struct http_req *r)
{
	HTTP_STATE(r, state_read)->ciphertext = http_buffer(r);
	read_next_part(r);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/contacts", get_contacts, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "PUT", "/v1/contacts/{}", put_contact, HTTP_AUTH_TOKEN, HTTP_BODY_SMALL },
	{ "DELETE", "/v1/contacts/{}", delete_contact, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "GET", "/v1/invitations", get_invitations, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "GET", "/v1/invitations/{}", get_invitation, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "PUT", "/v1/invitations/{}", accept_invitation, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "DELETE", "/v1/invitations/{}", decline_invitation, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "GET", "/v1/settings", get_settings, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "PUT", "/v1/settings", put_settings, HTTP_AUTH_TOKEN, HTTP_BODY_SMALL },
	{ "GET", "/v1/profile", get_profile, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "PUT", "/v1/profile", put_profile, HTTP_AUTH_TOKEN, HTTP_BODY_KEYS },
	{ "GET", "/v1/profile/{}", get_other_profile, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "GET", "/v1/state", get_state, HTTP_AUTH_TOKEN, HTTP_BODY_NONE },
	{ "PUT", "/v1/state", put_state, HTTP_AUTH_TOKEN, STATE_BODY_MAX },
	{ 0 },
};

void rest_add_contacts(struct http *h, struct auto_accept *auto_accept)
{
	http_add_routes(h, routes, auto_accept, NULL);
}
