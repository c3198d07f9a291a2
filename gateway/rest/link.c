/* A device more for an account, let in by one that it has.
 *
 *   POST /v1/devices/link {xwing, identity, auth_key, refresh}  the new device -> id
 *   GET  /v1/devices/link/{id}                     both: the keys; then what was sealed
 *   PUT  /v1/devices/link/{id} {sealed}            the device that is there -> device
 *
 * The id goes from screen to camera, with a hash of the keys, and is known to nobody
 * else.  What is sealed is between the two.  The new device gets no token here: it has
 * its auth key and its first refresh token, whose hash it posted, and asks as any other
 * (tokens.c).
 *
 * PUT without `sealed` only gives the new device its number, for who must name it in
 * what he seals; a later one seals. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "base/bytes.h"
#include "base/crypto/sign.h"
#include "services/account/auth.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define XWING_LEN 1216
#define WAIT_MAX_S 25
#define LOOK_MS 500

static const struct limit offers = { "device-offers", 30, 10000 };
static const struct limit looks = { "device-offers-read", 60, 1000 };
static const struct limit links = { "device-links", 6, 120000 };

/* The offer's bytes. */
enum {
	O_XWING = 0,
	O_IDENTITY = XWING_LEN,
	O_AUTH = O_IDENTITY + 32,
	O_REFRESH = O_AUTH + 32,
	OFFER_LEN = O_REFRESH + 32
};
_Static_assert(OFFER_LEN <= AUTH_OFFER_MAX, "an offer fits");

static void put_text(struct buf *out, const char *name, const uint8_t *p, size_t n)
{
	buf_printf(out, "\"%s\":\"", name);
	base64url_put(out, p, n);
	buf_u8(out, '"');
}

static void auth(struct http_req *r, uint64_t account, const struct auth *a, route_cb *cb)
{
	struct buf b = BUF_INIT;

	auth_encode(&b, a);
	rest_propose(r, CMD_AUTH, account, r->claims.device, &b, cb);
	buf_release(&b);
}

static bool id_of(struct http_req *r, uint8_t id[16])
{
	struct buf b = BUF_INIT;
	bool good = base64url_get(&b, r->param, strlen(r->param)) && b.len == 16;

	if (good)
		memcpy(id, b.data, 16);
	else
		http_problem_status(r, ST_NOT_FOUND);
	buf_release(&b);
	return good;
}

/* ---- the new device --------------------------------------------------------- */

static void offered(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_came(r, err))
		return;
	if (res->status) {
		http_problem_status(r, res->status);
		return;
	}
	buf_u8(&r->reply, '{');
	put_text(&r->reply, "id", r->keep.data, 16);
	buf_printf(&r->reply, ",\"expires_in\":%u}", AUTH_LINK_MS / 1000);
	http_reply(r, 201, "application/json");
}

static void post_link(struct http_req *r)
{
	struct auth a = { .op = AUTH_OFFER, .bytes_len = OFFER_LEN };
	uint8_t o[OFFER_LEN];
	json_t *in;

	if (!rest_limit_address(r, &offers))
		return;
	in = rest_body(r);
	if (in && rest_fixed(r, in, "xwing", o + O_XWING, XWING_LEN) &&
	    rest_fixed(r, in, "identity", o + O_IDENTITY, 32) &&
	    rest_fixed(r, in, "auth_key", o + O_AUTH, 32) &&
	    rest_fixed(r, in, "refresh", o + O_REFRESH, 32)) {
		if (sign_public_ok(o + O_IDENTITY) && sign_public_ok(o + O_AUTH)) {
			rand_fill(r->env->io->rand, a.id, 16);
			buf_put(&r->keep, a.id, 16);
			a.bytes = o;
			auth(r, auth_home(a.id), &a, offered);
		} else {
			rest_bad(r, "identity and auth_key are Ed25519 keys");
		}
	}
	json_decref(in);
}

static void look(struct http_req *r);

static void link_seen(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	uint64_t wall_ms = http_wall_ms(r);
	const uint8_t *p, *o;
	size_t sealed;

	if (!rest_came(r, err))
		return;
	if (res->status || res->records_len < AUTH_OFFER_ANSWER + OFFER_LEN ||
	    get_u64(res->records + AL_EXPIRES) <= wall_ms) {
		http_problem_status(r, ST_NOT_FOUND);
		return;
	}
	p = res->records;
	o = p + AUTH_OFFER_ANSWER;
	sealed = res->records_len - AUTH_OFFER_ANSWER - OFFER_LEN;
	if (!sealed && http_now_ms(r) < r->until_ms && !r->env->io->draining && !http_gone(r)) {
		http_later(r, LOOK_MS, look);
		return;
	}
	buf_u8(&r->reply, '{');
	put_text(&r->reply, "xwing", o + O_XWING, XWING_LEN);
	buf_u8(&r->reply, ',');
	put_text(&r->reply, "identity", o + O_IDENTITY, 32);
	buf_u8(&r->reply, ',');
	put_text(&r->reply, "auth_key", o + O_AUTH, 32);
	buf_printf(&r->reply, ",\"expires_in\":%" PRIu64,
		   (get_u64(p + AL_EXPIRES) - wall_ms) / 1000);
	if (sealed) {
		buf_printf(&r->reply, ",\"account\":\"%016" PRIx64 "\",\"device\":%u,",
			   get_u64(p + AL_ACCOUNT), get_u32(p + AL_DEVICE));
		put_text(&r->reply, "sealed", o + OFFER_LEN, sealed);
	}
	buf_u8(&r->reply, '}');
	http_reply(r, 200, "application/json");
}

static void look(struct http_req *r)
{
	uint8_t key[17] = { AUTH_ASK_OFFER };

	if (id_of(r, key + 1))
		rest_query(r, QUERY_AUTH, auth_home(key + 1), 0, key, 17, link_seen);
}

static void get_link(struct http_req *r)
{
	uint64_t wait_s = 0;
	bool bad = false;

	if (!rest_limit_address(r, &looks))
		return;
	http_arg_u64(r, "wait", WAIT_MAX_S, &wait_s, &bad);
	if (bad) {
		rest_bad(r, "wait is 0 to 25");
		return;
	}
	r->until_ms = http_now_ms(r) + wait_s * 1000;
	look(r);
}

/* ---- the device that lets it in ----------------------------------------------- */

struct approving {
	uint8_t id[16];
	uint32_t device;
	struct buf sealed;
};

static void approving_drop(struct http_req *r)
{
	struct approving *p = r->aside;

	buf_release(&p->sealed);
	free(p);
}

static void sealed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct approving *p = r->aside;

	if (!rest_came(r, err))
		return;
	if (res->status) {
		http_problem_status(r, res->status);
		return;
	}
	buf_printf(&r->reply, "{\"device\":%u}", p->device);
	http_reply(r, 200, "application/json");
}

static void linked(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct approving *p = r->aside;
	struct auth a = { .op = AUTH_SEAL, .n = r->claims.account };

	if (!rest_came(r, err))
		return;
	if (res->status) {
		http_problem_status(r, res->status);
		return;
	}
	p->device = res->device;
	memcpy(a.id, p->id, 16);
	a.m = p->device;
	a.bytes = p->sealed.data;
	a.bytes_len = (uint32_t)p->sealed.len;
	auth(r, auth_home(p->id), &a, sealed);
}

static void taken(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	const struct approving *p = r->aside;
	struct auth a = { .op = AUTH_LINK, .n = r->claims.epoch };

	if (!rest_came(r, err))
		return;
	if (res->status || res->records_len != OFFER_LEN) {
		http_problem_status(r, res->status ? res->status : ST_NOT_FOUND);
		return;
	}
	memcpy(a.id, p->id, 16);
	memcpy(a.key, res->records + O_AUTH, 32);
	memcpy(a.refresh, res->records + O_REFRESH, 32);
	auth(r, r->claims.account, &a, linked);
}

static void put_link(struct http_req *r)
{
	struct auth a = { .op = AUTH_TAKE, .n = r->claims.account };
	struct approving *p = xcalloc(1, sizeof *p);
	const char *text;
	json_t *o;

	r->aside = p;
	r->drop = approving_drop;
	if (!id_of(r, p->id) || !rest_limit(r, &links, &r->claims.account, 8))
		return;
	o = rest_body(r);
	text = o ? rest_text(r, o, "sealed", AUTH_SEALED_MAX / 3 * 4, false) : NULL;
	if (text && (!*text || !base64url_get(&p->sealed, text, strlen(text))))
		rest_bad(r, "sealed is base64url");
	json_decref(o);
	if (r->status)
		return;
	memcpy(a.id, p->id, 16);
	auth(r, auth_home(p->id), &a, taken);
}

static const struct http_route routes[] = {
	{ "POST", "/v1/devices/link", post_link, false, true },
	{ "GET", "/v1/devices/link/{}", get_link, false, false },
	{ "PUT", "/v1/devices/link/{}", put_link, HTTP_SIGNED, HTTP_BODY_KEYS },
	{ NULL, NULL, NULL, false, false },
};

void rest_add_link(struct http *h)
{
	http_add_routes(h, routes, NULL, NULL);
}
