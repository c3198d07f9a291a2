/* The devices of an account, and the signed list by which others know them (e2ee.md 4).
 * A list is the bytes of base/proto/devlist.h in base64url: they are signed as such, and the
 * clients' codecs read them.
 *
 *   GET    /v1/devices          all that there are, and the newest list
 *   PUT    /v1/devices/list     {list}: a signed one -> its epoch
 *   DELETE /v1/devices/{n}      by itself or a primary device; its keys go with it
 *
 * What can be refused without the shard is refused here, by name; the shard looks again
 * at what must hold. */
#include "base/assert.h"
#include "base/proto/devlist.h"
#include "services/account/auth.h"
#include "services/keys/keys.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "base/alloc.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

/* A new device list adds a statement to each group of the account, with a copy for each member. */
#define STATEMENTS_PER_S 10
#define STATEMENTS_BURST 300

/* After a re-registration, the shard refuses a list until the account's groups have been
 * notified. That normally takes milliseconds, so the gateway retries for the client. */
#define LIST_RETRY_MS 100
#define LIST_WAIT_MS 3000

static void ask(struct http_req *r, uint64_t account, uint8_t what, uint32_t arg, route_cb *cb)
{
	uint8_t key[KEYS_QUERY_LEN];

	keys_query(key, what, arg);
	rest_query(r, QUERY_KEYS, account, r->claims.device, key, sizeof key, cb);
}

static void put_time(struct buf *out, uint64_t ms)
{
	time_t t = (time_t)(ms / 1000);
	struct tm tm;
	char text[32];

	gmtime_r(&t, &tm);
	strftime(text, sizeof text, "%Y-%m-%dT%H:%M:%SZ", &tm);
	buf_printf(out, "\"%s\"", text);
}

static void devices_came(struct route_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct keys_device d;
	struct cursor c;
	const uint8_t *list;
	const char *comma = "";
	size_t n;

	if (!rest_done(r, err, res))
		return;
	c = cursor_of(res->records, res->records_len);
	list = cursor_lv(&c, DEVLIST_BYTES_MAX, &n);
	buf_printf(&r->reply, "{\"epoch\":%u,", res->epoch);
	if (n) {
		buf_puts(&r->reply, "\"list\":");
		rest_put_bytes(r, list, n);
		buf_u8(&r->reply, ',');
	}
	buf_puts(&r->reply, "\"devices\":[");
	while (cursor_left(&c) && keys_device_get(&d, &c)) {
		buf_printf(&r->reply,
			   "%s{\"device\":%u,\"listed\":%s,\"cursor\":%" PRIu64 ",\"created\":",
			   comma, d.device, d.listed ? "true" : "false", d.cursor);
		put_time(&r->reply, d.created_ms);
		buf_u8(&r->reply, '}');
		comma = ",";
	}
	buf_puts(&r->reply, "]}");
	http_reply(r, 200, "application/json");
}

static void devices_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->claims.account, KEYS_Q_DEVICES, 0, devices_came);
}

static void get_devices(struct http_req *r)
{
	rest_own(r, devices_own);
}

static void list_propose(struct http_req *r);

static void list_kept(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct usage_rate *statements = r->state;

	if (!err && res->status == ST_GROUP_BUSY && http_now_ms(r) < r->until_ms &&
	    !r->env->io->draining) {
		rest_came(r, 0);
		http_later(r, LIST_RETRY_MS, list_propose);
		return;
	}
	if (!rest_done(r, err, res))
		return;
	usage_rate_charge(statements, r->claims.account, (uint32_t)res->next, http_now_ms(r));
	buf_printf(&r->reply, "{\"epoch\":%u}", res->epoch);
	http_reply(r, 200, "application/json");
}

static void list_propose(struct http_req *r)
{
	rest_propose(r, CMD_KEYS, r->claims.account, r->claims.device, &r->keep, list_kept);
}

static void maker_came(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_done(r, err, res))
		return;
	if (res->records_len == AUTH_ACCOUNT_ANSWER && get_u32(res->records + AA_LINKED))
		http_problem_status(r, ST_IDENTITY);
	else
		list_propose(r);
}

/* An identity that nobody vouches for is that of who has registered the number anew.  Else
 * a stolen token would do: it links a device, which removes the others and is the account
 * from then on. */
static void newest_came(struct route_call *c, int err, const struct result *res)
{
	static const uint8_t what = AUTH_ASK_ACCOUNT;
	struct http_req *r = c->arg;
	struct devlist old, l;
	struct cursor in;
	const uint8_t *p;
	struct err e;
	size_t n;

	if (!rest_came(r, err))
		return;
	in = cursor_of(res->records, res->records_len);
	p = cursor_lv(&in, DEVLIST_BYTES_MAX, &n);
	AZ(devlist_decode(&l, r->keep.data + 1, r->keep.len - 1, &e));
	if (!res->status && p && !devlist_decode(&old, p, n, &e) &&
	    devlist_follows(&old, &l) == DEVLIST_REPLACED)
		rest_query(r, QUERY_AUTH, r->claims.account, r->claims.device, &what, 1,
			   maker_came);
	else
		list_propose(r);
}

static void list_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->claims.account, KEYS_Q_LISTS, 0, newest_came);
}

static void put_list(struct http_req *r)
{
	struct usage_rate *statements = r->state;

	/* Per device, so that a stolen one cannot block the list that revokes it. */
	const uint64_t device[] = { r->claims.account, r->claims.device };
	static const struct limit limit = { "device-lists", 20, 600000 };
	uint64_t wait_ms = usage_rate_wait_ms(statements, r->claims.account, http_now_ms(r));
	json_t *o = rest_body(r);
	struct devlist l;
	struct err e = { 0 };
	bool good;

	if (!o)
		return;
	r->until_ms = http_now_ms(r) + LIST_WAIT_MS;
	buf_u8(&r->keep, KEYS_LIST);
	good = rest_bytes(r, o, "list");
	json_decref(o);
	if (!good)
		return;
	if (devlist_decode(&l, r->keep.data + 1, r->keep.len - 1, &e))
		rest_bad(r, e.msg);
	else if (l.account != r->claims.account)
		rest_bad(r, "the list is another account's");
	else if (wait_ms)
		http_rate_limited(r, "group-statements", wait_ms);
	else if (!rest_limit(r, &limit, device, sizeof device))
		return;
	else if (devlist_verify(&l, &e))
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE), e.msg);
	else
		rest_own(r, list_own);
}

/* A removed device is removed: an unknown outcome is tried again. */
static void device_removed(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct result twice = { .status = ST_OK };

	if (rest_done(r, err, !err && res->status == ST_NOT_FOUND ? &twice : res))
		http_reply(r, 204, NULL);
}

/* May the device with this token remove others?  Who signs lists may, and who has none
 * has nobody who does. */
static bool is_primary(const struct http_req *r, const uint8_t *list, size_t n)
{
	const struct devlist_device *d;
	struct devlist l;
	struct err e;

	if (!n)
		return true;
	if (devlist_decode(&l, list, n, &e))
		return false;
	d = devlist_device(&l, r->claims.device);
	return d && d->flags & DEVLIST_PRIMARY;
}

static void remove_came(struct route_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct keys_device d = { 0 };
	struct route_call *c;
	struct cursor in;
	const uint8_t *list;
	size_t n;

	if (!rest_done(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	list = cursor_lv(&in, DEVLIST_BYTES_MAX, &n);
	while (cursor_left(&in) && d.device != r->limit)
		if (!keys_device_get(&d, &in))
			break;
	if (d.device != r->limit) {
		http_problem_status(r, ST_NOT_FOUND);
	} else if (r->limit != r->claims.device && !is_primary(r, list, n)) {
		http_problem(r, 403, "forbidden", status_title(ST_FORBIDDEN),
			     "only a primary device removes another");
	} else if ((c = rest_call(r, r->claims.account, device_removed)) != NULL) {
		c->cmd.type = CMD_DEVICE_REMOVE;
		c->cmd.account = r->claims.account;
		c->cmd.device = r->limit;
		rest_submit(r);
	}
}

static void remove_own(struct route_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_is_own(r, err, res))
		ask(r, r->claims.account, KEYS_Q_DEVICES, 0, remove_came);
}

static void delete_device(struct http_req *r)
{
	size_t n = strlen(r->param);
	unsigned long number = strtoul(r->param, NULL, 10);

	if (n > 9 || strspn(r->param, "0123456789") != n || !number) {
		rest_bad(r, "a device is a number from 1 on");
		return;
	}
	r->limit = (uint32_t)number;
	rest_own(r, remove_own);
}

static const struct http_route routes[] = {
	{ "GET", "/v1/devices", get_devices, true, false },
	{ "PUT", "/v1/devices/list", put_list, true, true },
	{ "DELETE", "/v1/devices/{}", delete_device, HTTP_SIGNED, false },
	{ NULL, NULL, NULL, false, false },
};

static void free_rate(void *state)
{
	usage_rate_release(state);
	free(state);
}

void rest_add_devices(struct http *h, struct rand *rand)
{
	struct usage_rate *statements = xmalloc(sizeof *statements);

	usage_rate_init(statements, STATEMENTS_PER_S, STATEMENTS_BURST, rand_u64(rand));
	http_add_routes(h, routes, statements, free_rate);
}
