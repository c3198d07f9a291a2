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
#include "base/alloc.h"
#include "base/proto/devlist.h"
#include "gateway/messaging/problem.h"
#include "gateway/rest/rest.h"
#include "gateway/rest/routes.h"
#include "services/auth/auth.h"
#include "services/keys/keys.h"

#include <stdlib.h>
#include <string.h>

/* A new device list appends a record, called a statement, to each group of the account, and each
 * member receives a copy. These constants limit the rate of statements per account. */
#define STATEMENTS_PER_S 10
#define STATEMENTS_BURST 300

static void on_devices_loaded(void *arg, const struct keys_get_devices_response *res)
{
	struct http_req *r = arg;
	struct keys_device d;
	struct json_writer *w;

	if (rest_failed(r, res->status))
		return;
	w = http_begin_json(r);
	json_put_u64(w, "epoch", res->list_epoch);
	if (res->list.len)
		json_put_base64url(w, "list", res->list.data, res->list.len);
	json_begin_array(w, "devices");
	for (struct bytes devices = res->devices; keys_device_next(&devices, &d);) {
		json_begin_object(w, NULL);
		json_put_u64(w, "device", d.device);
		json_put_bool(w, "listed", d.listed);
		json_put_u64(w, "cursor", d.cursor);
		rest_put_time(w, "created", d.created_ms);
		json_end(w);
	}
	http_reply_json(r, 200);
}

static void get_devices(struct http_req *r)
{
	struct keys_get_devices_request req = { r->claims.account };

	rest_call(r, keys_get_devices(&req, on_devices_loaded));
}

struct list_update {
	const struct buf *encoded;
	struct devlist list;
	uint64_t replay, keep;
};

static void on_list_stored(void *arg, const struct keys_store_list_response *res)
{
	struct http_req *r = arg;
	struct usage_rate *statements = r->context;

	if (res->status == ST_LIST_EPOCH || res->status == ST_DEVICE_MISMATCH) {
		struct wire_problem problem = mismatch_to_problem(res->status, &res->mismatch);

		if (res->status == ST_LIST_EPOCH)
			problem.list = res->epoch;
		http_begin_json(r);
		http_reply_problem(r, problem);
		return;
	}
	if (rest_failed(r, res->status))
		return;
	usage_rate_charge(statements, r->claims.account, res->groups, http_now_ms(r));
	json_put_u64(http_begin_json(r), "epoch", res->epoch);
	http_reply_json(r, 200);
}

static void propose_list(struct http_req *r)
{
	const struct buf *list = HTTP_STATE(r, list_update)->encoded;
	struct keys_store_list_request req = { r->claims.account, r->claims.device, buf_bytes(list),
					       HTTP_STATE(r, list_update)->replay != 0,
					       (uint8_t)HTTP_STATE(r, list_update)->keep };

	rest_call(r, keys_store_list(&req, on_list_stored));
}

static void on_publisher_loaded(void *arg, const struct auth_get_account_response *res)
{
	struct http_req *r = arg;

	if (!rest_failed(r, res->linked ? ST_IDENTITY : res->status))
		propose_list(r);
}

/* Only a device that registered the phone number may replace the identity key without a
 * signature from the previous one. Otherwise a linked device could take over the account. */
static void on_current_list_loaded(void *arg, const struct keys_get_lists_response *res)
{
	struct http_req *r = arg;
	struct auth_get_account_request req = { rest_caller(r) };
	struct devlist old;

	if (keys_first_list(res, &old) &&
	    devlist_compare(&old, &HTTP_STATE(r, list_update)->list) == DEVLIST_REPLACED)
		rest_call(r, auth_get_account(&req, on_publisher_loaded));
	else
		propose_list(r);
}

static void put_list(struct http_req *r)
{
	struct usage_rate *statements = r->context;

	/* Per device, so that a stolen one cannot block the list that revokes it. */
	static const struct rate_limit limit = { "device-lists", 20, 600000 };
	uint64_t wait_ms = usage_rate_wait_ms(statements, r->claims.account, http_now_ms(r));
	struct list_update *update = HTTP_STATE(r, list_update);
	struct keys_get_lists_request req = { .account = r->claims.account };
	struct err e = { 0 };
	bool invalid = false;

	update->encoded = rest_parse_bytes(r, "list");
	if (!update->encoded)
		return;
	http_query_u64(r, "replay", 1, &update->replay, &invalid);
	http_query_u64(r, "keep", (1u << DEVLIST_DEVICES_MAX) - 1, &update->keep, &invalid);
	if (devlist_decode(&update->list, update->encoded->data, update->encoded->len, &e))
		rest_bad_request(r, e.msg);
	else if (update->list.account != r->claims.account)
		rest_bad_request(r, "the device list belongs to another account");
	else if (invalid)
		rest_bad_request(
			r, "replay must be 0 or 1, and keep a bit mask of the list's devices");
	else if (wait_ms)
		http_rate_limited(r, "group-statements", wait_ms);
	else if (!rest_limit_device(r, &limit))
		return;
	else if (devlist_verify(&update->list, &e))
		http_problem(r, 422, "signature", status_title(ST_SIGNATURE), e.msg);
	else
		rest_call(r, keys_get_lists(&req, on_current_list_loaded));
}

struct device_removal {
	uint32_t device;
};

/* ST_NOT_FOUND counts as success, because a retried command may find the device already
 * removed. */
static void on_device_removed(void *arg, const struct device_remove_response *res)
{
	struct http_req *r = arg;

	if (res->status == ST_NOT_FOUND || !rest_failed(r, res->status))
		http_reply(r, 204, NULL);
}

static void on_devices_for_removal(void *arg, const struct keys_get_devices_response *res)
{
	struct http_req *r = arg;
	uint32_t device = HTTP_STATE(r, device_removal)->device;
	struct keys_device d = { 0 };
	struct device_remove_request req = { r->claims.account, device,
					     device == r->claims.device ? 0 : r->claims.device };

	if (rest_failed(r, res->status))
		return;
	for (struct bytes devices = res->devices; keys_device_next(&devices, &d);)
		if (d.device == device)
			break;
	if (d.device != device)
		http_problem_status(r, ST_NOT_FOUND);
	else
		rest_call(r, device_remove(&req, on_device_removed));
}

static void delete_device(struct http_req *r)
{
	struct keys_get_devices_request req = { r->claims.account };
	size_t n = strlen(r->param);
	unsigned long number = strtoul(r->param, NULL, 10);

	if (n > 9 || strspn(r->param, "0123456789") != n || !number) {
		rest_bad_request(r, "the device ID must be a positive integer");
		return;
	}
	HTTP_STATE(r, device_removal)->device = (uint32_t)number;
	rest_call(r, keys_get_devices(&req, on_devices_for_removal));
}

static const struct http_route routes[] = {
	{ "GET", "/v1/devices", get_devices, HTTP_AUTH_DEVICE, HTTP_BODY_NONE },
	{ "PUT", "/v1/devices/list", put_list, HTTP_AUTH_DEVICE, HTTP_BODY_SMALL },
	{ "DELETE", "/v1/devices/{}", delete_device, HTTP_AUTH_SIGNED, HTTP_BODY_NONE },
	{ 0 },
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
