/* Routes for the devices of an account and for its signed device list. A list is transferred in
 * its signed binary form (base/proto/devlist.h), encoded as base64url.
 *
 *   GET    /v1/devices        Returns all devices and the newest list.
 *   PUT    /v1/devices/list   Publishes {list} and returns its epoch.
 *   DELETE /v1/devices/{n}    Removes a device and its keys. Only a primary device may remove
 *                             another one.
 *
 * The gateway validates a list early to give precise errors. The shard enforces its own
 * invariants again. */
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

/* A new device list appends a record, called a statement, to each group of the account, and each
 * member receives a copy. These constants limit the rate of statements per account. */
#define STATEMENTS_PER_S 10
#define STATEMENTS_BURST 300

/* After a re-registration, the shard rejects a list until the account's groups have been
 * notified. That normally takes milliseconds, so the gateway retries for the client. */
#define LIST_RETRY_MS 100
#define LIST_WAIT_MS 3000

static void query_keys(struct http_req *r, uint64_t account, uint8_t kind, uint32_t arg,
		       router_cb *cb)
{
	uint8_t key[KEYS_QUERY_LEN];

	keys_query(key, kind, arg);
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

static void on_devices_loaded(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct keys_device d;
	struct cursor c;
	const uint8_t *list;
	const char *comma = "";
	size_t n;

	if (!rest_call_succeeded(r, err, res))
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

static void on_get_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		query_keys(r, r->claims.account, KEYS_Q_DEVICES, 0, on_devices_loaded);
}

static void get_devices(struct http_req *r)
{
	rest_check_device(r, on_get_authorized);
}

static void propose_list(struct http_req *r);

static void on_list_stored(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct usage_rate *statements = r->state;

	if (!err && res->status == ST_GROUP_BUSY && http_now_ms(r) < r->poll_deadline_ms &&
	    !r->env->io->draining) {
		rest_end_call(r, 0);
		http_set_timer(r, LIST_RETRY_MS, propose_list);
		return;
	}
	if (!rest_call_succeeded(r, err, res))
		return;
	usage_rate_charge(statements, r->claims.account, (uint32_t)res->next, http_now_ms(r));
	buf_printf(&r->reply, "{\"epoch\":%u}", res->epoch);
	http_reply(r, 200, "application/json");
}

static void propose_list(struct http_req *r)
{
	rest_propose(r, CMD_KEYS, r->claims.account, r->claims.device, &r->saved, on_list_stored);
}

static void on_publisher_loaded(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (!rest_call_succeeded(r, err, res))
		return;
	if (res->records_len == AUTH_ACCOUNT_RESPONSE_SIZE && get_u32(res->records + AA_LINKED))
		http_problem_status(r, ST_IDENTITY);
	else
		propose_list(r);
}

/* Only a device that registered the phone number may replace the identity key without a
 * signature from the previous one. Otherwise a linked device could take over the account. */
static void on_current_list_loaded(struct router_call *c, int err, const struct result *res)
{
	static const uint8_t kind = AUTH_QUERY_ACCOUNT;
	struct http_req *r = c->arg;
	struct devlist old, l;
	struct cursor in;
	const uint8_t *p;
	struct err e;
	size_t n;

	if (!rest_end_call(r, err))
		return;
	in = cursor_of(res->records, res->records_len);
	p = cursor_lv(&in, DEVLIST_BYTES_MAX, &n);
	AZ(devlist_decode(&l, r->saved.data + 1, r->saved.len - 1, &e));
	if (!res->status && p && !devlist_decode(&old, p, n, &e) &&
	    devlist_compare(&old, &l) == DEVLIST_REPLACED)
		rest_query(r, QUERY_AUTH, r->claims.account, r->claims.device, &kind, 1,
			   on_publisher_loaded);
	else
		propose_list(r);
}

static void on_put_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		query_keys(r, r->claims.account, KEYS_Q_LISTS, 0, on_current_list_loaded);
}

static void put_list(struct http_req *r)
{
	struct usage_rate *statements = r->state;

	/* Per device, so that a stolen one cannot block the list that revokes it. */
	const uint64_t device[] = { r->claims.account, r->claims.device };
	static const struct rate_limit limit = { "device-lists", 20, 600000 };
	uint64_t wait_ms = usage_rate_wait_ms(statements, r->claims.account, http_now_ms(r));
	json_t *o = rest_parse_body(r);
	struct devlist l;
	struct err e = { 0 };
	bool valid;

	if (!o)
		return;
	r->poll_deadline_ms = http_now_ms(r) + LIST_WAIT_MS;
	buf_u8(&r->saved, KEYS_LIST);
	valid = rest_get_bytes(r, o, "list");
	json_decref(o);
	if (!valid)
		return;
	/* r->saved now holds the command: the operation byte, followed by the list. */
	if (devlist_decode(&l, r->saved.data + 1, r->saved.len - 1, &e))
		rest_bad_request(r, e.msg);
	else if (l.account != r->claims.account)
		rest_bad_request(r, "the device list belongs to another account");
	else if (wait_ms)
		http_rate_limited(r, "group-statements", wait_ms);
	else if (!rest_limit(r, &limit, device, sizeof device))
		return;
	else if (devlist_verify(&l, &e))
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE), e.msg);
	else
		rest_check_device(r, on_put_authorized);
}

/* ST_NOT_FOUND counts as success, because a retried command may find the device already
 * removed. */
static void on_device_removed(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;
	struct result success = { .status = ST_OK };

	if (rest_call_succeeded(r, err, !err && res->status == ST_NOT_FOUND ? &success : res))
		http_reply(r, 204, NULL);
}

/* True if the caller may remove other devices. If the account has no list yet, every device
 * may. */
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

static void on_devices_for_removal(struct router_call *rc, int err, const struct result *res)
{
	struct http_req *r = rc->arg;
	struct keys_device d = { 0 };
	struct router_call *c;
	struct cursor in;
	const uint8_t *list;
	size_t n;

	if (!rest_call_succeeded(r, err, res))
		return;
	in = cursor_of(res->records, res->records_len);
	list = cursor_lv(&in, DEVLIST_BYTES_MAX, &n);
	while (cursor_left(&in) && d.device != r->device)
		if (!keys_device_get(&d, &in))
			break;
	if (d.device != r->device) {
		http_problem_status(r, ST_NOT_FOUND);
	} else if (r->device != r->claims.device && !is_primary(r, list, n)) {
		http_problem(r, 403, "forbidden", status_title(ST_FORBIDDEN),
			     "only a primary device may remove another device");
	} else if ((c = rest_begin_call(r, r->claims.account, on_device_removed)) != NULL) {
		c->cmd.type = CMD_DEVICE_REMOVE;
		c->cmd.account = r->claims.account;
		c->cmd.device = r->device;
		rest_submit(r);
	}
}

static void on_delete_authorized(struct router_call *c, int err, const struct result *res)
{
	struct http_req *r = c->arg;

	if (rest_device_is_active(r, err, res))
		query_keys(r, r->claims.account, KEYS_Q_DEVICES, 0, on_devices_for_removal);
}

static void delete_device(struct http_req *r)
{
	size_t n = strlen(r->param);
	unsigned long number = strtoul(r->param, NULL, 10);

	if (n > 9 || strspn(r->param, "0123456789") != n || !number) {
		rest_bad_request(r, "the device ID must be a positive integer");
		return;
	}
	r->device = (uint32_t)number;
	rest_check_device(r, on_delete_authorized);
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

	usage_rate_init(statements, STATEMENTS_PER_S, STATEMENTS_BURST, 0, rand_u64(rand));
	http_add_routes(h, routes, statements, free_rate);
}
