/* Chat groups: signed changes in, the state and its history out.
 *
 *   POST /v1/groups {change, seen}                a create -> gepoch
 *   POST /v1/groups/{id}/changes {change, seen}   any other -> gepoch
 *   GET  /v1/groups/{id}                          members, roles, rules; to members
 *   GET  /v1/groups/{id}/changes?from,limit       the signed changes, to be checked
 *   GET  /v1/groups/{id}/messages?offset          what a pointer names (flag 32)
 *
 * `change` is the bytes of base/proto/group_change.h.  The group's home knows no keys of members
 * whose accounts live elsewhere, so the device's is looked up here, in the signed list of
 * its account, and goes along; clients check both for themselves.  Who is no member finds
 * no group.  Sends are in messages.c. */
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

#include <inttypes.h>
#include <string.h>

static const struct limit changes = { "group-changes", 60, 1000 };

static void put_text(struct buf *out, const char *name, const uint8_t *p, size_t n)
{
	buf_printf(out, "\"%s\":\"", name);
	base64url_put(out, p, n);
	buf_u8(out, '"');
}

/* The group of the path. */
static bool group_of(struct http_req *r, uint64_t *group)
{
	if (rest_id(r->param, group) && chat_is(*group))
		return true;
	http_problem_status(r, ST_NOT_FOUND);
	return false;
}

/* ---- changes in ------------------------------------------------------------------- */

static void changed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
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

/* The actor's newest list has the key by which its signature is judged. */
static void list_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct chat_change ch = { .seen = r->from, .bytes = r->keep.data, .len = r->keep.len };
	const struct devlist_device *d = NULL;
	struct buf b = BUF_INIT;
	struct devlist l;
	struct cursor in;
	const uint8_t *p;
	struct cmd cmd;
	struct err e;
	size_t n;

	if (!rest_came(r, err))
		return;
	in = cursor_of(res->records, res->records_len);
	p = cursor_lv(&in, DEVLIST_BYTES_MAX, &n);
	if (!res->status && p && !devlist_decode(&l, p, n, &e))
		d = devlist_device(&l, r->claims.device);
	if (!d) {
		http_problem(r, 422, "signature", "Signature does not hold",
			     "the device is on no signed list of its account");
		return;
	}
	ch.key = d->identity;
	chat_change_cmd(&cmd, r->account, r->claims.device, &ch, &b);
	rest_propose(r, CMD_GROUP, r->account, r->claims.device, &b, changed);
	buf_release(&b);
}

static void target_seen(struct route_call *c, int err, const struct result *res);

/* Nobody is put into a group by one whom he has blocked.  Each target's shard is asked,
 * one behind the other; r->limit: the next one. */
static void targets_ask(struct http_req *r)
{
	uint8_t list[KEYS_QUERY_LEN], key[9] = { CONTACT_ASK_ADD };
	uint64_t who = __builtin_bswap64(r->claims.account);
	struct groupchange gc;
	struct err e;

	AZ(groupchange_decode(&gc, r->keep.data, r->keep.len, &e));
	if ((gc.action == GROUPCHANGE_CREATE || gc.action == GROUPCHANGE_ADD) && r->limit < gc.n) {
		memcpy(key + 1, &who, 8);
		r->to = gc.targets[r->limit++];
		rest_query(r, QUERY_CONTACT, r->to, 0, key, sizeof key, target_seen);
		return;
	}
	keys_query(list, KEYS_Q_LISTS, 0);
	rest_query(r, QUERY_KEYS, r->claims.account, r->claims.device, list, sizeof list,
		   list_seen);
}

/* Who blocks looks like an account that is not there. */
static void target_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (res->status)
		http_problem_extended(r, ST_UNKNOWN_RECIPIENT, "\"account\":\"%016" PRIx64 "\"",
				      r->to);
	else
		targets_ask(r);
}

/* A list may still name a device that was removed. */
static void change_own(struct route_call *c, int err, const struct result *res)
{
	if (rest_is_own(c->arg, err, res))
		targets_ask(c->arg);
}

/* group 0: a create, which says its own. */
static void take_change(struct http_req *r, uint64_t group)
{
	struct groupchange gc;
	const char *text;
	struct err e;
	json_t *in;

	if (!rest_limit(r, &changes, &r->claims.account, 8))
		return;
	in = rest_body(r);
	if (!in)
		return;
	text = rest_text(r, in, "change", 2 * GROUPCHANGE_BYTES_MAX, true);
	r->from = (uint64_t)json_integer_value(json_object_get(in, "seen"));
	if (!text) {
		/* answered */
	} else if (!base64url_get(&r->keep, text, strlen(text)) ||
		   groupchange_decode(&gc, r->keep.data, r->keep.len, &e) || r->from > WIRE_U_MAX) {
		rest_bad(r, "change is a signed group change in base64url, seen a number");
	} else if (gc.actor != r->claims.account || gc.device != r->claims.device) {
		http_problem_status(r, ST_FORBIDDEN);
	} else if (group ? gc.group != group : gc.action != GROUPCHANGE_CREATE) {
		rest_bad(r, "the change is for another path");
	} else {
		r->account = gc.group;
		rest_own(r, change_own);
	}
	json_decref(in);
}

static void post_group(struct http_req *r)
{
	take_change(r, 0);
}

static void post_change(struct http_req *r)
{
	uint64_t group;

	if (group_of(r, &group))
		take_change(r, group);
}

/* ---- the state -------------------------------------------------------------------- */

struct question {
	enum chat_question what;
	route_cb *cb;
};

/* The group's home knows accounts, not their devices: whether this one was removed is
 * asked at its own. */
static void ask_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct question *q = r->aside;

	if (!rest_is_own(r, err, res))
		return;
	c = rest_call(r, r->account, q->cb);
	if (!c)
		return;
	chat_query(&c->query, q->what, r->account, r->claims.account);
	c->query.from = r->from;
	c->query.limit = r->limit;
	route_query(r->env->route, c);
}

static void ask(struct http_req *r, const struct question *q, uint64_t from, uint32_t limit)
{
	if (!group_of(r, &r->account))
		return;
	r->aside = (void *)(uintptr_t)q; /* static: no drop */
	r->from = from;
	r->limit = limit;
	rest_own(r, ask_own);
}

static void state_seen(struct route_call *c, int err, const struct result *res)
{
	static const char *const roles[] = { "", "member", "admin", "owner" };
	struct http_req *r = c->arg;
	struct groupstate gs;
	struct err e;
	uint32_t i;

	if (!rest_came(r, err))
		return;
	if (res->status || groupstate_decode(&gs, res->records, res->records_len, &e)) {
		http_problem_status(r, res->status ? res->status : -1);
		return;
	}
	buf_printf(&r->reply,
		   "{\"group\":\"%016" PRIx64 "\",\"gepoch\":%u,\"rules\":%u,"
		   "\"timer\":%u,",
		   gs.group, gs.epoch, gs.rules, gs.timer);
	put_text(&r->reply, "hash", gs.hash, sizeof gs.hash);
	buf_u8(&r->reply, ',');
	put_text(&r->reply, "title", gs.title, gs.title_len);
	buf_puts(&r->reply, ",\"members\":[");
	for (i = 0; i < gs.n; i++)
		buf_printf(&r->reply, "%s{\"account\":\"%016" PRIx64 "\",\"role\":\"%s\"%s}",
			   i ? "," : "", gs.members[i], roles[gs.standing[i]],
			   gs.unapproved[i] ? ",\"unapproved\":true" : "");
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void get_group(struct http_req *r)
{
	static const struct question q = { CHAT_STATE, state_seen };

	ask(r, &q, 0, 0);
}

/* ---- its changes ------------------------------------------------------------------ */

static void changes_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct cursor in;
	const char *comma = "";

	if (!rest_came(r, err))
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
	static const struct question q = { CHAT_CHANGES, changes_seen };
	uint64_t from = 1, limit = 100;
	bool bad = false;

	http_arg_u64(r, "from", UINT32_MAX, &from, &bad);
	http_arg_u64(r, "limit", QUERY_LIMIT_MAX, &limit, &bad);
	if (bad || !from || !limit)
		rest_bad(r, "from is a gepoch, limit 1 to 500");
	else
		ask(r, &q, from, (uint32_t)limit);
}

/* ---- behind a pointer --------------------------------------------------------------- */

static void record_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct buf keys = BUF_INIT;
	struct record rec;
	struct cursor in;
	struct wire w;

	if (!rest_came(r, err))
		return;
	in = cursor_of(res->records, res->records_len);
	if (res->status || record_get_wire(&rec, &in)) {
		http_problem_status(r, res->status ? res->status : -1);
		return;
	}
	deliver_fill(&w, &rec, r->claims.device, clock_expiry_ms(r->env->io->clock), &keys);
	wire_set(&w, W_GROUP, r->account);
	rest_reply_frame(r, &w);
	buf_release(&keys);
}

static void get_record(struct http_req *r)
{
	static const struct question q = { CHAT_RECORD, record_seen };
	uint64_t offset = 0;
	bool bad = false;

	if (!http_arg_u64(r, "offset", WIRE_U_MAX, &offset, &bad) || bad)
		rest_bad(r, "offset is that of a pointer");
	else
		ask(r, &q, offset, 0);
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
