/* Routes for an account's contacts, settings and encrypted data (services/account/contact.h).
 *
 *   GET         /v1/contacts             {contacts: [{account, accepted, blocked}]}
 *   PUT, DELETE /v1/contacts/{account}   {accepted, blocked}
 *   GET         /v1/invitations          {invitations: [{group, inviter}]}
 *   PUT, DELETE /v1/invitations/{group}  accepts or declines the invitation
 *   GET, PUT    /v1/settings             {receipts, presence, requests, discovery}
 *   GET, PUT    /v1/profile              {profile}
 *   GET         /v1/profile/{account}    {profile}
 *   GET, PUT    /v1/state                {state}
 *
 * All resources except invitations have an ETag and support conditional requests (RFC 9110
 * section 13). The profile is read by other accounts, and the state by the account's own new
 * devices. Both are ciphertext in base64url; writing an empty string deletes them.
 *
 * The state can exceed the size limit of a command. It is therefore written in parts, committed
 * atomically, and read back in parts. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "services/account/contact.h"
#include "gateway/deliver.h"
#include "gateway/auto_accept.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "base/codec/big_endian.h"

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

/* Responds with 304 and returns true if the client has the current version. */
static bool reply_if_unchanged(struct http_req *r)
{
	const char *none = http_header(r, "If-None-Match");

	if (!none || strcmp(none, r->etag) != 0)
		return false;
	buf_clear(&r->reply);
	http_reply(r, 304, NULL);
	return true;
}

/* ---- helpers ----------------------------------------------------------------------------- */

static void propose_contact(struct http_req *r, struct contact_cmd *cmd, router_cb *cb)
{
	struct buf b = BUF_INIT;

	cmd->epoch = r->claims.epoch;
	contact_encode(&b, cmd);
	rest_propose(r, CMD_CONTACT, r->claims.account, r->claims.device, &b, cb);
	buf_release(&b);
}

static void on_changed(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_end_call(r, err))
		return;
	if (!res->status || res->status == ST_IF_MATCH)
		set_etag(r, res->n);
	if (res->status)
		http_problem_status(r, res->status);
	else
		http_reply(r, 204, NULL);
}

static void query_contact(struct http_req *r, enum contact_query_kind kind, router_cb *cb)
{
	uint8_t key = (uint8_t)kind;

	rest_query(r, QUERY_CONTACT, r->claims.account, r->claims.device, &key, 1, cb);
}

/* Ends a query. Responds with an error and returns false unless the device is still active and
 * the result has at least min_len bytes. */
static bool check_result(struct http_req *r, int err, const struct result *res, size_t min_len)
{
	if (!rest_end_call(r, err))
		return false;
	if (!res->status && res->epoch == r->claims.epoch && res->records_len >= min_len)
		return true;
	http_problem_status(r, res->status ? res->status : ST_DEVICE_REMOVED);
	return false;
}

static const char *bool_text(bool value)
{
	return value ? "true" : "false";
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

/* The result is a u64 version, followed by a u64 account and u32 flags for each contact. */
static void on_contacts_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	size_t offset;

	if (!check_result(r, err, res, 8))
		return;
	set_etag(r, get_u64(res->records));
	if (reply_if_unchanged(r))
		return;
	buf_puts(&r->reply, "{\"contacts\":[");
	for (offset = 8; offset + CONTACT_SIZE <= res->records_len; offset += CONTACT_SIZE) {
		uint32_t flags = get_u32(res->records + offset + 8);

		buf_printf(&r->reply,
			   "%s{\"account\":\"%016" PRIx64 "\",\"accepted\":%s,"
			   "\"blocked\":%s}",
			   offset > 8 ? "," : "", get_u64(res->records + offset),
			   bool_text(flags & CONTACT_ACCEPTED), bool_text(flags & CONTACT_BLOCKED));
	}
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void get_contacts(struct http_req *r)
{
	query_contact(r, CONTACT_QUERY_ALL, on_contacts_loaded);
}

static void set_contact(struct http_req *r, uint32_t flags)
{
	struct auto_accept *auto_accept = r->state;
	struct contact_cmd cmd = { .op = CONTACT_SET, .flags = flags };

	if (!rest_parse_id(r->param, &cmd.other) || cmd.other == r->claims.account) {
		rest_bad_request(
			r, "the account ID must be 16 hex digits and differ from the caller's");
		return;
	}
	if (!parse_precondition(r, &cmd.expect))
		return;
	auto_accept_invalidate(auto_accept, r->claims.account, cmd.other);
	propose_contact(r, &cmd, on_changed);
}

static void put_contact(struct http_req *r)
{
	bool accepted = false, blocked = false;
	json_t *o = rest_parse_body(r);

	if (!o)
		return;
	if (parse_flag(r, o, "accepted", &accepted) && parse_flag(r, o, "blocked", &blocked)) {
		if (accepted || blocked)
			set_contact(r, (accepted ? CONTACT_ACCEPTED : 0) |
					       (blocked ? CONTACT_BLOCKED : 0));
		else
			rest_bad_request(r,
					 "accepted or blocked must be true; use DELETE to remove a "
					 "contact");
	}
	json_decref(o);
}

static void delete_contact(struct http_req *r)
{
	set_contact(r, 0);
}

/* ---- group invitations ------------------------------------------------------------------ */

static void on_invitations(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	size_t offset;

	if (!check_result(r, err, res, 0))
		return;
	buf_puts(&r->reply, "{\"invitations\":[");
	for (offset = 0; offset + INVITATION_SIZE <= res->records_len; offset += INVITATION_SIZE)
		buf_printf(&r->reply,
			   "%s{\"group\":\"%016" PRIx64 "\",\"inviter\":\"%016" PRIx64 "\"}",
			   offset ? "," : "", get_u64(res->records + offset),
			   get_u64(res->records + offset + 8));
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void get_invitations(struct http_req *r)
{
	query_contact(r, CONTACT_QUERY_INVITATIONS, on_invitations);
}

static void on_invitation_resolved(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_call_succeeded(r, err, res))
		http_reply(r, 204, NULL);
}

static void resolve_invitation(struct http_req *r, uint32_t flags)
{
	struct contact_cmd cmd = { .op = CONTACT_INVITATION, .flags = flags };

	if (rest_parse_id(r->param, &cmd.other))
		propose_contact(r, &cmd, on_invitation_resolved);
	else
		rest_bad_request(r, "the group ID must be 16 hex digits");
}

static void accept_invitation(struct http_req *r)
{
	resolve_invitation(r, CONTACT_ACCEPTED);
}

static void decline_invitation(struct http_req *r)
{
	resolve_invitation(r, 0);
}

/* ---- settings ----------------------------------------------------------------------------- */

/* The result is a u64 version and u32 flags. */
static void on_settings_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint32_t flags;

	if (!check_result(r, err, res, 12))
		return;
	set_etag(r, get_u64(res->records));
	if (reply_if_unchanged(r))
		return;
	flags = get_u32(res->records + 8);
	buf_printf(&r->reply,
		   "{\"receipts\":%s,\"presence\":%s,\"requests\":%s,"
		   "\"discovery\":%s}",
		   bool_text(!(flags & SETTING_NO_RECEIPTS)),
		   bool_text(!(flags & SETTING_HIDE_PRESENCE)), bool_text(!(flags & SETTING_OPEN)),
		   bool_text(!(flags & SETTING_UNDISCOVERABLE)));
	http_reply(r, 200, "application/json");
}

static void get_settings(struct http_req *r)
{
	query_contact(r, CONTACT_QUERY_SETTINGS, on_settings_loaded);
}

/* The discovery setting must also reach the shard that owns the phone number. */
static void on_settings_changed(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_end_call(r, err))
		return;
	if (!res->status || res->status == ST_IF_MATCH)
		set_etag(r, res->n);
	if (res->status)
		http_problem_status(r, res->status);
	else
		rest_update_discovery(r, r->settings);
}

static void put_settings(struct http_req *r)
{
	struct auto_accept *auto_accept = r->state;
	struct contact_cmd cmd = { .op = CONTACT_SETTINGS };
	bool receipts = true, presence = true, requests = true, discovery = true;
	json_t *o = rest_parse_body(r);

	if (!o)
		return;
	if (parse_flag(r, o, "receipts", &receipts) && parse_flag(r, o, "presence", &presence) &&
	    parse_flag(r, o, "requests", &requests) && parse_flag(r, o, "discovery", &discovery) &&
	    parse_precondition(r, &cmd.expect)) {
		cmd.flags = (receipts ? 0u : SETTING_NO_RECEIPTS) |
			    (presence ? 0u : SETTING_HIDE_PRESENCE) |
			    (requests ? 0u : SETTING_OPEN) |
			    (discovery ? 0u : SETTING_UNDISCOVERABLE);
		auto_accept_invalidate(auto_accept, r->claims.account, 0);
		r->settings = cmd.flags;
		propose_contact(r, &cmd, on_settings_changed);
	}
	json_decref(o);
}

/* ---- profile ------------------------------------------------------------------------------ */

static void on_profile_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_end_call(r, err))
		return;
	if (res->status || res->records_len < 8) {
		http_problem_status(r, res->status ? res->status : ST_NOT_FOUND);
		return;
	}
	set_etag(r, get_u64(res->records));
	if (reply_if_unchanged(r))
		return;
	buf_puts(&r->reply, "{\"profile\":\"");
	base64url_put(&r->reply, res->records + 8, res->records_len - 8);
	buf_puts(&r->reply, "\"}");
	http_reply(r, 200, "application/json");
}

static void on_profile_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint8_t key[9] = { CONTACT_QUERY_PROFILE };

	put_be64(key + 1, r->claims.account);
	if (rest_device_is_active(r, err, res))
		rest_query(r, QUERY_CONTACT, r->account, 0, key, sizeof key, on_profile_loaded);
}

static void load_profile(struct http_req *r, uint64_t account)
{
	r->account = account;
	if (rest_limit(r, &profile_read_limit, &r->claims.account, 8))
		rest_check_device(r, on_profile_authorized);
}

static void get_profile(struct http_req *r)
{
	load_profile(r, r->claims.account);
}

static void get_other_profile(struct http_req *r)
{
	uint64_t account;

	if (rest_parse_id(r->param, &account))
		load_profile(r, account);
	else
		rest_bad_request(r, "the account ID must be 16 hex digits");
}

/* Decodes a field of the body and appends it to r->saved. Returns false after responding with
 * an error. */
static bool parse_ciphertext(struct http_req *r, const char *name, size_t max)
{
	json_t *o = rest_parse_body(r), *v = json_object_get(o, name);
	size_t before = r->saved.len;
	bool valid = false;

	if (!o)
		return false;
	if (!json_is_string(v) ||
	    !base64url_get(&r->saved, json_string_value(v), json_string_length(v)))
		rest_bad_request(r, "the encrypted data must be a base64url string");
	else if (r->saved.len - before > max)
		http_problem_extended(r, ST_TOO_LARGE, "\"limit\":%zu", max);
	else
		valid = true;
	json_decref(o);
	return valid;
}

static void put_profile(struct http_req *r)
{
	struct contact_cmd cmd = { .op = CONTACT_PROFILE };

	buf_clear(&r->saved);
	if (!parse_ciphertext(r, "profile", CONTACT_PROFILE_MAX) ||
	    !parse_precondition(r, &cmd.expect))
		return;
	cmd.bytes = r->saved.data;
	cmd.bytes_len = (uint32_t)r->saved.len;
	propose_contact(r, &cmd, on_changed);
}

/* ---- state -------------------------------------------------------------------------------- */

/* Stored at the start of r->saved. During an upload, the ciphertext follows it. */
struct state_transfer {
	uint64_t upload;  /* random ID that ties the parts of a write together */
	uint64_t expect;  /* see parse_precondition() */
	uint64_t version; /* of the state being read */
	uint64_t offset;  /* bytes transferred so far */
	uint64_t size;	  /* total size of the state being read */
	unsigned reads;	  /* attempts that a concurrent write has invalidated */
};

static struct state_transfer *transfer_of(struct http_req *r)
{
	return (struct state_transfer *)(void *)r->saved.data;
}

static void on_part_written(struct router_call *c, int err, const struct result *res);

static void write_next_part(struct http_req *r)
{
	struct state_transfer *s = transfer_of(r);
	const uint8_t *bytes = r->saved.data + sizeof *s;
	size_t n = r->saved.len - sizeof *s;
	struct contact_cmd cmd = {
		.op = CONTACT_STATE, .upload = s->upload, .n = n, .expect = s->expect
	};

	if (s->offset == n) {
		propose_contact(r, &cmd, on_changed);
		return;
	}
	cmd.op = CONTACT_PART;
	cmd.n = s->offset / CONTACT_PART_MAX;
	cmd.bytes = bytes + s->offset;
	cmd.bytes_len = n - s->offset < CONTACT_PART_MAX ? (uint32_t)(n - s->offset) :
							   CONTACT_PART_MAX;
	s->offset += cmd.bytes_len;
	propose_contact(r, &cmd, on_part_written);
}

static void on_part_written(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_end_call(r, err))
		return;
	if (res->status)
		http_problem_status(r, res->status);
	else
		write_next_part(r);
}

static void put_state(struct http_req *r)
{
	struct state_transfer *s;

	buf_clear(&r->saved);
	memset(buf_extend(&r->saved, sizeof *s), 0, sizeof *s);
	if (!parse_ciphertext(r, "state", CONTACT_STATE_MAX))
		return;
	http_release_body(r);
	s = transfer_of(r);
	s->upload = rand_u64(r->env->io->rand) | 1;
	if (parse_precondition(r, &s->expect) &&
	    rest_limit(r, &state_write_limit, &r->claims.account, 8))
		write_next_part(r);
}

static void read_next_part(struct http_req *r);

/* The result is the state's u64 version and u32 size, followed by the bytes of the part. */
static void on_part_read(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct state_transfer *s = transfer_of(r);
	bool replaced = !err && s->offset &&
			(res->status ? res->status == ST_NOT_FOUND :
				       res->records_len < 8 || get_u64(res->records) != s->version);

	if (replaced) { /* the state changed between two parts, so start again */
		rest_end_call(r, 0);
		s->offset = 0;
		if (++s->reads < READS_MAX)
			read_next_part(r);
		else
			http_problem_status(r, ST_CHANGED);
		return;
	}
	if (!check_result(r, err, res, 12 + 1))
		return;
	s->version = get_u64(res->records);
	s->size = get_u32(res->records + 8);
	if (!s->offset) {
		set_etag(r, s->version);
		if (reply_if_unchanged(r))
			return;
		buf_clear(&r->reply);
		buf_puts(&r->reply, "{\"state\":\"");
	}
	/* The part size is a multiple of 3, so the base64url encodings can be concatenated. */
	base64url_put(&r->reply, res->records + 12, res->records_len - 12);
	s->offset += res->records_len - 12;
	if (s->offset < s->size) {
		read_next_part(r);
		return;
	}
	buf_puts(&r->reply, "\"}");
	http_reply(r, 200, "application/json");
}
_Static_assert(CONTACT_PART_MAX % 3 == 0, "encoded parts must concatenate without padding");

static void read_next_part(struct http_req *r)
{
	uint8_t key[2] = { CONTACT_QUERY_STATE,
			   (uint8_t)(transfer_of(r)->offset / CONTACT_PART_MAX) };

	rest_query(r, QUERY_CONTACT, r->claims.account, r->claims.device, key, 2, on_part_read);
}

static void get_state(struct http_req *r)
{
	buf_clear(&r->saved);
	memset(buf_extend(&r->saved, sizeof(struct state_transfer)), 0,
	       sizeof(struct state_transfer));
	read_next_part(r);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/contacts", get_contacts, true, false },
	{ "PUT", "/v1/contacts/{}", put_contact, true, true },
	{ "DELETE", "/v1/contacts/{}", delete_contact, true, false },
	{ "GET", "/v1/invitations", get_invitations, true, false },
	{ "PUT", "/v1/invitations/{}", accept_invitation, true, false },
	{ "DELETE", "/v1/invitations/{}", decline_invitation, true, false },
	{ "GET", "/v1/settings", get_settings, true, false },
	{ "PUT", "/v1/settings", put_settings, true, true },
	{ "GET", "/v1/profile", get_profile, true, false },
	{ "PUT", "/v1/profile", put_profile, true, HTTP_BODY_KEYS },
	{ "GET", "/v1/profile/{}", get_other_profile, true, false },
	{ "GET", "/v1/state", get_state, true, false },
	{ "PUT", "/v1/state", put_state, true, STATE_BODY_MAX },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_contacts(struct http *h, struct auto_accept *auto_accept)
{
	http_add_routes(h, routes, auto_accept, NULL);
}
