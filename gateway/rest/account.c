/* A device's own account.
 *
 *   GET    /v1/account              as its shard sees it now
 *   PUT    /v1/accounts/me/lock     {salt, lock}: who registers the number must know it;
 *                                   {}: nobody
 *   PUT    /v1/accounts/me/number   {verification}: another number for it
 *   DELETE /v1/accounts/me          erase it, for ever, and give the number free
 *
 * The lock is 32 bytes that devices make of a PIN and the salt by Argon2id; the shard
 * has their hash, and the PIN is said to nobody. */
#include "base/bytes.h"
#include "base/crypto/hash.h"
#include "services/account/auth.h"
#include "services/account/contact.h"
#include "gateway/rest/rest.h"
#include "gateway/auth/verification_token.h"
#include "gateway/rest/routes.h"
#include "gateway/auth/registration.h"

#include <inttypes.h>
#include <string.h>

/* A token outlives the removal of its device; the shard's word counts. */
static bool device_lives(struct http_req *r, const struct result *res)
{
	if (!res->status && res->epoch == r->claims.epoch)
		return true;
	if (res->status && res->status != ST_DEVICE_REMOVED && res->status != ST_NOT_FOUND)
		http_problem_status(r, res->status);
	else
		http_problem_status(r, ST_DEVICE_REMOVED);
	return false;
}

static void account_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const char *comma = "";
	unsigned i;

	route_put(r->env->route, c);
	r->call = NULL;
	if (err) {
		http_problem_route(r, err);
		return;
	}
	if (!device_lives(r, res))
		return;
	buf_printf(&r->reply,
		   "{\"account\":\"%016" PRIx64 "\",\"device\":%u,"
		   "\"epoch\":%u,\"shard\":%u,\"n\":%" PRIu64 ",\"oldest\":%" PRIu64
		   ",\"cursor\":%" PRIu64 ",\"devices\":[",
		   r->claims.account, r->claims.device, res->epoch, res->shard, res->inbox_end,
		   res->inbox_oldest, res->cursor);
	for (i = 0; i < DEVICES_MAX && res->devices[i]; i++) {
		buf_printf(&r->reply, "%s%u", comma, res->devices[i]);
		comma = ",";
	}
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void account(struct http_req *r)
{
	struct route_call *c = route_get(r->env->route);

	if (!c) {
		http_problem_route(r, ERR_UNAVAILABLE);
		return;
	}
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_ACCOUNT;
	c->query.account = r->claims.account;
	c->query.device = r->claims.device;
	c->id = r->claims.account;
	c->cb = account_seen;
	c->arg = r;
	r->call = c;
	route_query(r->env->route, c);
}

/* ---- what only a primary device may ------------------------------------------ */

static void ask_me(struct http_req *r, route_cb *cb)
{
	static const uint8_t ask = AUTH_ASK_ACCOUNT;

	rest_query(r, QUERY_AUTH, r->claims.account, r->claims.device, &ask, 1, cb);
}

/* false: answered. */
static bool may_end(struct http_req *r, const struct result *res)
{
	int st = ST_OK;

	if (res->status || res->records_len != AUTH_ACCOUNT_ANSWER ||
	    get_u32(res->records + AA_EPOCH) != r->claims.epoch)
		st = ST_DEVICE_REMOVED;
	else if (get_u32(res->records + AA_LINKED))
		st = ST_FORBIDDEN;
	if (st)
		http_problem_status(r, st);
	return !st;
}

/* ---- the lock --------------------------------------------------------------- */

static void done(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (res->status)
		http_problem_status(r, res->status);
	else
		http_reply(r, 204, NULL);
}

static void put_lock(struct http_req *r)
{
	struct auth a = { .op = AUTH_LOCK, .n = r->claims.epoch };
	struct buf b = BUF_INIT;
	uint8_t lock[32];
	json_t *o = rest_body(r);

	if (o && json_object_size(o) && rest_fixed(r, o, "salt", a.id, 16) &&
	    rest_fixed(r, o, "lock", lock, 32))
		sha256(lock, 32, a.proof);
	json_decref(o);
	if (r->status)
		return;
	auth_encode(&b, &a);
	rest_propose(r, CMD_AUTH, r->claims.account, r->claims.device, &b, done);
	buf_release(&b);
}

/* ---- another number --------------------------------------------------------- */

static void auth(struct http_req *r, uint64_t account, const struct auth *a, route_cb *cb)
{
	struct buf b = BUF_INIT;

	auth_encode(&b, a);
	rest_propose(r, CMD_AUTH, account, r->claims.device, &b, cb);
	buf_release(&b);
}

/* In r->keep. */
struct moving {
	uint8_t old[16]; /* tags; zeros: it has no number */
	struct ticket t;
};

/* The number that it had is free.  Where this never happens the next who registers it
 * finds the account gone from there, and frees it. */
static void leave_old(struct http_req *r)
{
	static const uint8_t none[16];
	struct auth a = { .op = AUTH_RELEASE, .n = r->claims.account };

	memcpy(a.tag, r->keep.data, 16);
	if (memcmp(a.tag, none, 16) == 0)
		http_reply(r, 204, NULL);
	else
		auth(r, auth_number_home(a.tag), &a, done);
}

static void moved(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct moving *m = (const struct moving *)(void *)r->keep.data;

	if (!rest_came(r, err))
		return;
	if (res->status)
		http_problem_status(r, res->status);
	else if (memcmp(m->old, m->t.tag, 16) == 0)
		http_reply(r, 204, NULL);
	else
		leave_old(r);
}

static void new_claimed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct moving *m = (const struct moving *)(void *)r->keep.data;
	struct auth a = { .op = AUTH_MOVE, .n = r->claims.epoch };

	if (!rest_came(r, err))
		return;
	if (res->status || res->n != r->claims.account) {
		/* Its owner would have to erase that account first. */
		http_problem_status(r, res->status ? res->status : ST_EXISTS);
		return;
	}
	memcpy(a.tag, m->t.tag, 16);
	a.m = res->stamp;
	auth(r, r->claims.account, &a, moved);
}

/* Who is not to be found by the one number is not by the other. */
static void settings_came(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct moving *m = (const struct moving *)(void *)r->keep.data;
	struct auth a = { .op = AUTH_CLAIM, .n = r->claims.account };

	if (!rest_done(r, err, res))
		return;
	a.m = res->records_len < 12 || get_u32(res->records + 8) & SETTING_UNFOUND;
	memcpy(a.tag, m->t.tag, 16);
	memcpy(a.id, m->t.id, 16);
	memcpy(a.cover, m->t.cover, 8);
	auth(r, auth_number_home(a.tag), &a, new_claimed);
}

static void to_move(struct route_call *c, int err, const struct result *res)
{
	static const uint8_t ask = CONTACT_ASK_SETTINGS;
	struct http_req *r = c->arg;
	struct moving *m = (struct moving *)(void *)r->keep.data;

	if (!rest_came(r, err) || !may_end(r, res))
		return;
	memcpy(m->old, res->records + AA_TAG, 16);
	rest_query(r, QUERY_CONTACT, r->claims.account, r->claims.device, &ask, 1, settings_came);
}

static void put_number(struct http_req *r)
{
	const struct registration *reg = r->state;
	struct moving *m;
	const char *text;
	json_t *o = rest_body(r);

	text = o ? rest_text(r, o, "verification", TICKET_LEN, true) : NULL;
	buf_clear(&r->keep);
	m = (struct moving *)(void *)buf_extend(&r->keep, sizeof *m);
	memset(m, 0, sizeof *m);
	if (text && reg->ticket_key &&
	    ticket_open(reg->ticket_key, text, http_wall_ms(r) / 1000, &m->t))
		ask_me(r, to_move);
	else if (text)
		http_problem_status(r, ST_NOT_FOUND);
	json_decref(o);
}

/* ---- the end ---------------------------------------------------------------- */

static void erased(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (res->status && res->status != ST_EXISTS)
		http_problem_status(r, res->status);
	else
		leave_old(r);
}

static void to_erase(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err) || !may_end(r, res))
		return;
	buf_put(&r->keep, res->records + AA_TAG, 16);
	c = rest_call(r, r->claims.account, erased);
	if (!c)
		return;
	c->cmd.type = CMD_RETAIN;
	c->cmd.account = r->claims.account;
	c->cmd.retain.op = RETAIN_ERASE;
	rest_submit(r);
}

static void delete_me(struct http_req *r)
{
	ask_me(r, to_erase);
}

static const struct http_route routes[] = {
	{ "PUT", "/v1/accounts/me/lock", put_lock, HTTP_SIGNED, true },
	{ "PUT", "/v1/accounts/me/number", put_number, HTTP_SIGNED, true },
	{ "DELETE", "/v1/accounts/me", delete_me, HTTP_SIGNED, false },
	{ "GET", "/v1/account", account, true, false },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_account(struct http *h, struct registration *registration)
{
	http_add_routes(h, routes, registration, NULL);
}
