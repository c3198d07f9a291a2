/* How an account stands to others, and what it keeps sealed (services/account/contact.h).
 *
 *   GET  /v1/contacts              {contacts: [{account, accepted, blocked}]}
 *   PUT  /v1/contacts/{account}    {accepted, blocked}; DELETE: a stranger again
 *   GET  /v1/invitations           {invitations: [{group, inviter}]}
 *   PUT  /v1/invitations/{group}   accepts the invitation; DELETE declines it
 *   GET, PUT /v1/settings          {receipts, presence, requests, discovery}
 *   GET, PUT /v1/profile           {profile}; GET /v1/profile/{account}: another's
 *   GET, PUT /v1/state             {state}
 *
 * Each answer has an ETag.  A PUT with If-Match is refused with 412 when it is another by
 * now; with If-None-Match: * when there is one.  Sealed bytes are in base64url; none at all
 * take the profile or the state away.
 *
 * A state is larger than a command may be.  It goes to the shard in parts, then takes the
 * old one's place in one step, and comes back in the same parts. */
#include "base/assert.h"
#include "base/codec/base64.h"
#include "services/account/contact.h"
#include "gateway/deliver.h"
#include "gateway/auto_accept.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define STATE_BODY_MAX (CONTACT_STATE_MAX / 3 * 4 + 64) /* in base64url, in JSON */
#define READS_MAX 3					/* of a state that changes under our eyes */

static const struct limit states = { "states", 12, 300000 };
static const struct limit profiles = { "profiles", 300, 200 };

/* ---- versions --------------------------------------------------------------------- */

static void etag(struct http_req *r, uint64_t version)
{
	snprintf(r->etag, sizeof r->etag, "\"%" PRIu64 "\"", version);
}

/* What the client wants to have changed, as struct contact has it; false: answered. */
static bool expected(struct http_req *r, uint64_t *expect)
{
	const char *match = http_field(r, "If-Match");
	const char *none = http_field(r, "If-None-Match");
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
	rest_bad(r, "If-Match takes one ETag of ours, If-None-Match a *");
	return false;
}

/* The client has this version: 304, without the content. */
static bool unchanged(struct http_req *r)
{
	const char *none = http_field(r, "If-None-Match");

	if (!none || strcmp(none, r->etag) != 0)
		return false;
	buf_clear(&r->reply);
	http_reply(r, 304, NULL);
	return true;
}

/* ---- what they share ----------------------------------------------------------------- */

static void propose(struct http_req *r, struct contact *x, route_cb *cb)
{
	struct buf b = BUF_INIT;

	x->epoch = r->claims.epoch;
	contact_encode(&b, x);
	rest_propose(r, CMD_CONTACT, r->claims.account, r->claims.device, &b, cb);
	buf_release(&b);
}

static void changed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (!res->status || res->status == ST_IF_MATCH)
		etag(r, res->n);
	if (res->status)
		http_problem_status(r, res->status);
	else
		http_reply(r, 204, NULL);
}

static void ask(struct http_req *r, enum contact_ask what, route_cb *cb)
{
	uint8_t key = (uint8_t)what;

	rest_query(r, QUERY_CONTACT, r->claims.account, r->claims.device, &key, 1, cb);
}

/* An answer for the device of the token, at least `least` bytes; false: answered. */
static bool answered(struct http_req *r, int err, const struct result *res, size_t least)
{
	if (!rest_came(r, err))
		return false;
	if (!res->status && res->epoch == r->claims.epoch && res->records_len >= least)
		return true;
	http_problem_status(r, res->status ? res->status : ST_DEVICE_REMOVED);
	return false;
}

static const char *truth(bool yes)
{
	return yes ? "true" : "false";
}

/* A member that is true or false; `value` where it is absent. */
static bool flag(struct http_req *r, json_t *o, const char *name, bool *value)
{
	json_t *v = json_object_get(o, name);

	if (v && !json_is_boolean(v)) {
		rest_bad(r, "accepted, blocked, receipts, presence, requests and discovery "
			    "are true or false");
		return false;
	}
	if (v)
		*value = json_is_true(v);
	return true;
}

/* ---- contacts --------------------------------------------------------------------------- */

static void contacts_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	size_t at;

	if (!answered(r, err, res, 8))
		return;
	etag(r, get_u64(res->records));
	if (unchanged(r))
		return;
	buf_puts(&r->reply, "{\"contacts\":[");
	for (at = 8; at + CONTACT_SIZE <= res->records_len; at += CONTACT_SIZE) {
		uint32_t flags = get_u32(res->records + at + 8);

		buf_printf(&r->reply,
			   "%s{\"account\":\"%016" PRIx64 "\",\"accepted\":%s,"
			   "\"blocked\":%s}",
			   at > 8 ? "," : "", get_u64(res->records + at),
			   truth(flags & CONTACT_ACCEPTED), truth(flags & CONTACT_BLOCKED));
	}
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void get_contacts(struct http_req *r)
{
	ask(r, CONTACT_ASK_ALL, contacts_seen);
}

static void relate(struct http_req *r, uint32_t flags)
{
	struct met *auto_accept = r->state;
	struct contact x = { .op = CONTACT_SET, .flags = flags };

	if (!rest_id(r->param, &x.other) || x.other == r->claims.account) {
		rest_bad(r, "the account is 16 hex digits, and another one");
		return;
	}
	if (!expected(r, &x.expect))
		return;
	met_forget(auto_accept, r->claims.account, x.other);
	propose(r, &x, changed);
}

static void put_contact(struct http_req *r)
{
	bool accepted = false, blocked = false;
	json_t *o = rest_body(r);

	if (!o)
		return;
	if (flag(r, o, "accepted", &accepted) && flag(r, o, "blocked", &blocked)) {
		if (accepted || blocked)
			relate(r,
			       (accepted ? CONTACT_ACCEPTED : 0) | (blocked ? CONTACT_BLOCKED : 0));
		else
			rest_bad(r, "accepted or blocked; DELETE forgets them");
	}
	json_decref(o);
}

static void delete_contact(struct http_req *r)
{
	relate(r, 0);
}

/* ---- group invitations ------------------------------------------------------------------ */

static void on_invitations(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	size_t at;

	if (!answered(r, err, res, 0))
		return;
	buf_puts(&r->reply, "{\"invitations\":[");
	for (at = 0; at + INVITATION_SIZE <= res->records_len; at += INVITATION_SIZE)
		buf_printf(&r->reply,
			   "%s{\"group\":\"%016" PRIx64 "\",\"inviter\":\"%016" PRIx64 "\"}",
			   at ? "," : "", get_u64(res->records + at),
			   get_u64(res->records + at + 8));
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void get_invitations(struct http_req *r)
{
	ask(r, CONTACT_ASK_INVITATIONS, on_invitations);
}

static void on_invitation_resolved(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_done(r, err, res))
		http_reply(r, 204, NULL);
}

static void resolve_invitation(struct http_req *r, uint32_t flags)
{
	struct contact x = { .op = CONTACT_INVITATION, .flags = flags };

	if (rest_id(r->param, &x.other))
		propose(r, &x, on_invitation_resolved);
	else
		rest_bad(r, "the group id must be 16 hex digits");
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

static void settings_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint32_t flags;

	if (!answered(r, err, res, 12))
		return;
	etag(r, get_u64(res->records));
	if (unchanged(r))
		return;
	flags = get_u32(res->records + 8);
	buf_printf(&r->reply,
		   "{\"receipts\":%s,\"presence\":%s,\"requests\":%s,"
		   "\"discovery\":%s}",
		   truth(!(flags & SETTING_NO_RECEIPTS)), truth(!(flags & SETTING_HIDDEN)),
		   truth(!(flags & SETTING_OPEN)), truth(!(flags & SETTING_UNFOUND)));
	http_reply(r, 200, "application/json");
}

static void get_settings(struct http_req *r)
{
	ask(r, CONTACT_ASK_SETTINGS, settings_seen);
}

/* Its number stands in another shard. */
static void settings_changed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (!res->status || res->status == ST_IF_MATCH)
		etag(r, res->n);
	if (res->status)
		http_problem_status(r, res->status);
	else
		rest_show_number(r, r->limit);
}

static void put_settings(struct http_req *r)
{
	struct met *auto_accept = r->state;
	struct contact x = { .op = CONTACT_SETTINGS };
	bool receipts = true, presence = true, requests = true, discovery = true;
	json_t *o = rest_body(r);

	if (!o)
		return;
	if (flag(r, o, "receipts", &receipts) && flag(r, o, "presence", &presence) &&
	    flag(r, o, "requests", &requests) && flag(r, o, "discovery", &discovery) &&
	    expected(r, &x.expect)) {
		x.flags = (receipts ? 0u : SETTING_NO_RECEIPTS) | (presence ? 0u : SETTING_HIDDEN) |
			  (requests ? 0u : SETTING_OPEN) | (discovery ? 0u : SETTING_UNFOUND);
		met_forget(auto_accept, r->claims.account, 0);
		r->limit = x.flags;
		propose(r, &x, settings_changed);
	}
	json_decref(o);
}

/* ---- profile ------------------------------------------------------------------------------ */

static void profile_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (res->status || res->records_len < 8) {
		http_problem_status(r, res->status ? res->status : ST_NOT_FOUND);
		return;
	}
	etag(r, get_u64(res->records));
	if (unchanged(r))
		return;
	buf_puts(&r->reply, "{\"profile\":\"");
	base64url_put(&r->reply, res->records + 8, res->records_len - 8);
	buf_puts(&r->reply, "\"}");
	http_reply(r, 200, "application/json");
}

static void profile_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint64_t who = __builtin_bswap64(r->claims.account);
	uint8_t key[9] = { CONTACT_ASK_PROFILE };

	memcpy(key + 1, &who, 8);
	if (rest_is_own(r, err, res))
		rest_query(r, QUERY_CONTACT, r->account, 0, key, sizeof key, profile_seen);
}

static void ask_profile(struct http_req *r, uint64_t account)
{
	r->account = account;
	if (rest_limit(r, &profiles, &r->claims.account, 8))
		rest_own(r, profile_own);
}

static void get_profile(struct http_req *r)
{
	ask_profile(r, r->claims.account);
}

static void get_other_profile(struct http_req *r)
{
	uint64_t account;

	if (rest_id(r->param, &account))
		ask_profile(r, account);
	else
		rest_bad(r, "the account is 16 hex digits");
}

/* The bytes of a member, appended to r->keep; false: answered. */
static bool sealed(struct http_req *r, const char *name, size_t max)
{
	json_t *o = rest_body(r), *v = json_object_get(o, name);
	size_t before = r->keep.len;
	bool good = false;

	if (!o)
		return false;
	if (!json_is_string(v) ||
	    !base64url_get(&r->keep, json_string_value(v), json_string_length(v)))
		rest_bad(r, "the sealed bytes are a text in base64url");
	else if (r->keep.len - before > max)
		http_problem_extended(r, ST_TOO_LARGE, "\"limit\":%zu", max);
	else
		good = true;
	json_decref(o);
	return good;
}

static void put_profile(struct http_req *r)
{
	struct contact x = { .op = CONTACT_PROFILE };

	buf_clear(&r->keep);
	if (!sealed(r, "profile", CONTACT_PROFILE_MAX) || !expected(r, &x.expect))
		return;
	x.bytes = r->keep.data;
	x.bytes_len = (uint32_t)r->keep.len;
	propose(r, &x, changed);
}

/* ---- state -------------------------------------------------------------------------------- */

/* At the beginning of r->keep, the sealed bytes behind it. */
struct stating {
	uint64_t upload, expect, version;
	uint64_t at;	/* bytes that came or went */
	uint64_t bytes; /* of the state that is read */
	unsigned reads;
};

static struct stating *stating(struct http_req *r)
{
	return (struct stating *)(void *)r->keep.data;
}

static void part_went(struct route_call *c, int err, const struct result *res);

static void state_go_on(struct http_req *r)
{
	struct stating *s = stating(r);
	const uint8_t *bytes = r->keep.data + sizeof *s;
	size_t n = r->keep.len - sizeof *s;
	struct contact x = {
		.op = CONTACT_STATE, .upload = s->upload, .n = n, .expect = s->expect
	};

	if (s->at == n) {
		propose(r, &x, changed);
		return;
	}
	x.op = CONTACT_PART;
	x.n = s->at / CONTACT_PART_MAX;
	x.bytes = bytes + s->at;
	x.bytes_len = n - s->at < CONTACT_PART_MAX ? (uint32_t)(n - s->at) : CONTACT_PART_MAX;
	s->at += x.bytes_len;
	propose(r, &x, part_went);
}

static void part_went(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (res->status)
		http_problem_status(r, res->status);
	else
		state_go_on(r);
}

static void put_state(struct http_req *r)
{
	struct stating *s;

	buf_clear(&r->keep);
	memset(buf_extend(&r->keep, sizeof *s), 0, sizeof *s);
	if (!sealed(r, "state", CONTACT_STATE_MAX))
		return;
	http_release_body(r);
	s = stating(r);
	s->upload = rand_u64(r->env->io->rand) | 1;
	if (expected(r, &s->expect) && rest_limit(r, &states, &r->claims.account, 8))
		state_go_on(r);
}

static void state_ask(struct http_req *r);

static void part_came(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct stating *s = stating(r);
	bool other = !err && s->at &&
		     (res->status ? res->status == ST_NOT_FOUND :
				    res->records_len < 8 || get_u64(res->records) != s->version);

	if (other) { /* than the one whose first parts we have */
		rest_came(r, 0);
		s->at = 0;
		if (++s->reads < READS_MAX)
			state_ask(r);
		else
			http_problem_status(r, ST_CHANGED);
		return;
	}
	if (!answered(r, err, res, 12 + 1))
		return;
	s->version = get_u64(res->records);
	s->bytes = get_u32(res->records + 8);
	if (!s->at) {
		etag(r, s->version);
		if (unchanged(r))
			return;
		buf_clear(&r->reply);
		buf_puts(&r->reply, "{\"state\":\"");
	}
	/* Parts are multiples of 3: their texts make one. */
	base64url_put(&r->reply, res->records + 12, res->records_len - 12);
	s->at += res->records_len - 12;
	if (s->at < s->bytes) {
		state_ask(r);
		return;
	}
	buf_puts(&r->reply, "\"}");
	http_reply(r, 200, "application/json");
}
_Static_assert(CONTACT_PART_MAX % 3 == 0, "texts of parts are joined");

static void state_ask(struct http_req *r)
{
	uint8_t key[2] = { CONTACT_ASK_STATE, (uint8_t)(stating(r)->at / CONTACT_PART_MAX) };

	rest_query(r, QUERY_CONTACT, r->claims.account, r->claims.device, key, 2, part_came);
}

static void get_state(struct http_req *r)
{
	buf_clear(&r->keep);
	memset(buf_extend(&r->keep, sizeof(struct stating)), 0, sizeof(struct stating));
	state_ask(r);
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

void rest_add_contacts(struct http *h, struct met *auto_accept)
{
	http_add_routes(h, routes, auto_accept, NULL);
}
