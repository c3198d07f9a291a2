/* Lists, adds and removes the devices of this account. link.c has the new device's side of linking.
 *
 * The primary device changes its local device list, and the session manager publishes it. Every
 * step is idempotent, so a failed operation can be repeated. */
#include "client/account/device_info.h"
#include "client/account/link_relay.h"
#include "client/history/transfer.h"
#include "client/quipu_devices.h"
#include "client/runtime/runtime.h"
#include "client/sessions/account_state.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

struct device_op {
	union {
		struct account_op base;
		struct link_op link;
	};
	uint32_t device;
	bool listed; /* before its removal; otherwise only the server may know it */
	/* The remaining fields are for adding a device. */
	bool approved; /* by the user; otherwise the operation only describes the link */
	bool refused;  /* after the device was listed */
	uint8_t proof[SIGN_LEN];
	struct quipu_link *out;
};

static int find_device(const struct sessions_peer_info *info, uint32_t device)
{
	unsigned i;

	for (i = 0; i < info->devices; i++)
		if (info->device[i].device == device)
			return (int)i;
	return -1;
}

static bool is_primary(struct quipu *q, struct sessions_peer_info *own)
{
	int i;

	runtime_read_keys(q, q->account, own);
	i = find_device(own, q->device);
	return i >= 0 && own->device[i].primary;
}

int devices_require_primary(struct quipu *q, const char *action, struct quipu_error *error)
{
	if (!q->sessions || !sessions_is_primary(q->sessions))
		return runtime_fail(error, QUIPU_ERR_DENIED, "forbidden",
				    "only the primary device can %s", action);
	if (q->account_module->offering_role || sessions_next_primary(q->sessions))
		return runtime_fail(error, QUIPU_ERR_BUSY, "transfer-pending", "cannot %s: %s",
				    action, quipu_explain("transfer-pending"));
	return QUIPU_OK;
}

int quipu_get_devices(struct quipu *q, struct quipu_devices **devices, struct quipu_error *error)
{
	struct sessions_peer_info own;
	struct quipu_devices *result;
	struct quipu_device *items;
	unsigned i;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);

	*devices = NULL;
	if (rv)
		return rv;
	runtime_read_keys(q, q->account, &own);
	result = result_new(sizeof *result);
	items = result_alloc(result, DEVLIST_DEVICES_MAX * sizeof *items);
	for (i = 0; i < own.devices; i++) {
		items[i].id = own.device[i].device;
		items[i].primary = own.device[i].primary;
		items[i].next_primary = own.device[i].next_primary;
		items[i].current = items[i].id == q->device;
		memcpy(items[i].key, own.device[i].ik, sizeof items[i].key);
		device_info_fill(q, result, &items[i]);
	}
	*result = (struct quipu_devices){ own.devices, items };
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		quipu_free(result);
	else
		*devices = result;
	return rv;
}

static void fetch_active_devices(struct runtime_op *op,
				 void (*done)(struct runtime_op *op,
					      const struct runtime_response *r))
{
	runtime_op_request(op, &(struct runtime_request){ .method = "GET", .path = "/v1/devices" },
			   done);
}

static void on_login_checked(struct runtime_op *op, const struct runtime_response *r)
{
	const struct devlist_device *listed = NULL;
	struct sessions_peer_info own;
	struct buf b = BUF_INIT;
	struct devlist l;
	int i;

	if (json_get_buf(json_object_get(r->json, "list"), &b) &&
	    devlist_decode(&l, b.data, b.len, NULL) == 0)
		listed = devlist_device(&l, op->q->device);
	buf_release(&b);
	runtime_read_keys(op->q, op->q->account, &own);
	i = find_device(&own, op->q->device);
	if (!r->ok)
		runtime_op_fail_response(op, r, "cannot fetch the account's devices");
	else if (listed && (i < 0 || memcmp(own.device[i].ik, listed->identity, PRIM_KEY) != 0))
		runtime_op_fail(
			op, QUIPU_ERR_EXISTS, "keys-elsewhere",
			"cannot log in: device %u already has encryption keys, which are in the "
			"directory where it was set up and not in its token or profile",
			op->q->device);
	else
		runtime_op_succeed(op);
}

int quipu_check_login(struct quipu *q, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct runtime_op),
						     .needs = RUNTIME_ACTIVE };
	struct runtime_op *op = runtime_op_start(q, &type, user);

	if (!op)
		return user->error.code;
	fetch_active_devices(op, on_login_checked);
	return QUIPU_OK;
}

/* ---- Changing the list ------------------------------------------------------------------- */

static void release_op(struct runtime_op *op)
{
	op->q->account_module->changing_devices = false;
	link_relay_release(op);
}

/* Only one change runs at a time. Otherwise one could read the server's devices just before another
 * adds one, and then drop the new device from the list. */
static struct device_op *start_change(struct quipu *q, const char *action, struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct device_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .poll = account_op_poll,
						     .release = release_op };
	struct device_op *op;

	if (q->account_module->changing_devices) {
		runtime_op_reject(user, QUIPU_ERR_BUSY, "busy",
				  "%s: another change of the device list is in progress", action);
		return NULL;
	}
	op = runtime_op_start(q, &type, user);
	if (op)
		q->account_module->changing_devices = true;
	return op;
}

/* Passes the response to GET /v1/devices to the session manager, so that the next list omits the
 * devices that were removed elsewhere. Returns false after failing the operation. */
static bool note_active_devices(struct runtime_op *op, const struct runtime_response *r)
{
	const json_t *list = json_object_get(r->json, "devices"), *v;
	const json_t *epoch = json_object_get(r->json, "epoch");
	uint32_t active[DEVLIST_DEVICES_MAX];
	struct sessions_peer_info own;
	unsigned n = 0;
	size_t i;

	if (!r->ok) {
		runtime_op_fail_response(op, r, "cannot fetch the account's devices");
		return false;
	}
	if (json_array_size(list) == 0 || json_array_size(list) > DEVLIST_DEVICES_MAX) {
		runtime_op_fail(op, QUIPU_ERR_SERVER, "devices",
				"cannot fetch the account's devices: malformed server response");
		return false;
	}
	/* A server that has lost lists has not removed their devices. A later list may be that of
	 * the next primary device. */
	runtime_read_keys(op->q, op->q->account, &own);
	if (json_integer_value(epoch) > own.epoch)
		sessions_lookup(op->q->sessions, op->q->account);
	if (epoch && json_integer_value(epoch) != own.epoch)
		return true;
	json_array_foreach(list, i, v)
		active[n++] = (uint32_t)json_integer_value(json_object_get(v, "device"));
	sessions_set_registered_devices(op->q->sessions, active, n);
	return true;
}

/* ---- Removing a device ------------------------------------------------------------------- */

static void finish_removal(struct account_op *op)
{
	runtime_op_succeed(&op->common);
}

/* The list is signed before any request, so this device stops trusting the other one whatever the
 * server does. Its publication logs that device out. */
static void on_device_revoked(struct runtime_op *common, const struct runtime_response *r)
{
	struct device_op *op = (struct device_op *)common;
	char action[48];

	snprintf(action, sizeof action, "cannot remove device %u", op->device);
	if (r->ok || op->listed)
		account_await_publication(
			&op->base,
			"the device keeps its access until this one has reached the server",
			finish_removal);
	else if (r->status == 404)
		runtime_op_fail(common, QUIPU_ERR_NOT_FOUND, "not-found",
				"%s: the account has no such device", action);
	else
		runtime_op_fail_response(common, r, action);
}

static void unlist_next_primary(struct runtime_op *common, const struct runtime_response *r)
{
	struct device_op *op = (struct device_op *)common;
	struct sessions_peer_info own;
	struct err e;

	if (!r->ok)
		runtime_op_fail_response(common, r, "cannot fetch the account's devices");
	else if (!is_primary(common->q, &own) ||
		 json_integer_value(json_object_get(r->json, "epoch")) > own.epoch)
		runtime_op_fail(common, QUIPU_ERR_DENIED, "forbidden",
				"cannot remove device %u: it has become the primary device",
				op->device);
	else if (sessions_remove_device(common->q->sessions, op->device, &e))
		runtime_op_fail_err(common, &e);
	else
		on_device_revoked(common, r);
}

/* The next primary device may sign a list at any time, and two lists for one epoch would be a fork.
 * The server therefore logs it out first, and then shows whether it has published one. */
static void on_next_primary_revoked(struct runtime_op *op, const struct runtime_response *r)
{
	if (r->ok || r->status == 404)
		fetch_active_devices(op, unlist_next_primary);
	else
		runtime_op_fail_response(op, r, "cannot remove the next primary device");
}

int quipu_remove_device(struct quipu *q, uint32_t device, struct quipu_op *user)
{
	struct device_op *op = start_change(q, "cannot remove device", user);
	struct sessions_peer_info own;
	struct err e;
	char path[32];
	const struct runtime_request request = { .method = "DELETE", .path = path, .sign = true };

	if (!op)
		return user->error.code;
	if (!is_primary(q, &own) || device == q->device) {
		runtime_op_fail(
			&op->base.common, QUIPU_ERR_DENIED, "forbidden",
			"cannot remove device %u: only the primary device can remove devices, "
			"and it cannot remove itself",
			device);
		return QUIPU_OK;
	}
	op->device = device;
	snprintf(path, sizeof path, "/v1/devices/%u", device);
	op->listed = find_device(&own, device) >= 0;
	if (op->listed && device == sessions_next_primary(q->sessions))
		runtime_op_request(&op->base.common, &request, on_next_primary_revoked);
	/* The list needs no consent of the server, and the request is not subject to its quotas. */
	else if (op->listed && sessions_remove_device(q->sessions, device, &e))
		runtime_op_fail_err(&op->base.common, &e);
	else
		runtime_op_request(&op->base.common, &request, on_device_revoked);
	return QUIPU_OK;
}

static void unlist_inactive(struct runtime_op *common, const struct runtime_response *r)
{
	struct err e;

	if (!note_active_devices(common, r))
		return;
	if (sessions_remove_unregistered_devices(common->q->sessions, &e))
		runtime_op_fail_err(common, &e);
	else
		account_await_publication((struct account_op *)common,
					  "cannot publish the device list", finish_removal);
}

/* A device that logs out cannot sign a list without itself, so the primary device does. */
int quipu_refresh_devices(struct quipu *q, struct quipu_op *user)
{
	struct sessions_peer_info own;
	struct device_op *op;

	if (q->account && !is_primary(q, &own))
		return quipu_refresh_keys(q, q->account, user);
	op = start_change(q, "cannot refresh the devices", user);
	if (!op)
		return user->error.code;
	fetch_active_devices(&op->base.common, unlist_inactive);
	return QUIPU_OK;
}

/* ---- Removals by the server -------------------------------------------------------------- */

#define CHECK_INTERVAL_US (3600 * 1000000ull)

struct check_op {
	struct runtime_op common;
	uint32_t list_epoch; /* when the request was sent */
};

/* A response that predates a change of the list could lack a new device. */
static void on_devices_checked(struct runtime_op *op, const struct runtime_response *r)
{
	struct sessions_peer_info own;

	if (is_primary(op->q, &own) && own.epoch == ((struct check_op *)op)->list_epoch &&
	    note_active_devices(op, r))
		sessions_prune_own_list(op->q->sessions);
	runtime_op_succeed(op);
}

static void release_check(struct runtime_op *op)
{
	op->q->account_module->devices.running = false;
}

/* An operator's removal, or a logout, only ends a device's access to the server. Its keys stay
 * valid until the primary device signs a list without it. */
void devices_poll(struct quipu *q)
{
	static const struct runtime_op_type type = { .size = sizeof(struct check_op),
						     .needs = RUNTIME_ACTIVE | RUNTIME_DEVICE,
						     .release = release_check };
	struct account *a = q->account_module;
	struct sessions_peer_info own;
	struct check_op *op;

	if (clock_us(q->clock) < a->devices.check_us)
		return;
	a->devices.check_us = clock_us(q->clock) + CHECK_INTERVAL_US;
	if (a->devices.running || !is_primary(q, &own) || own.devices < 2)
		return;
	op = runtime_op_start(q, &type, NULL);
	if (!op)
		return;
	a->devices.running = true;
	op->list_epoch = own.epoch;
	fetch_active_devices(&op->common, on_devices_checked);
}

/* ---- Adding a device --------------------------------------------------------------------- */

#define NOT_PUBLISHED "cannot link device: cannot publish the device list"
#define LISTED \
	"the new device is on the account's list, but is not set up; link it again or remove it"

static void finish_linking(struct link_op *link)
{
	runtime_op_succeed(&link->base.common);
}

static void report_unlisted(struct account_op *base)
{
	struct device_op *op = (struct device_op *)base;

	runtime_op_fail(&base->common, op->refused ? QUIPU_ERR_DENIED : QUIPU_ERR_TIMEOUT,
			op->refused ? "refused" : "link",
			"cannot link device: the link %s after its approval, so device %u has been "
			"removed again",
			op->refused ? "was refused" : "expired", op->device);
}

/* The device is listed already, and any holder of the code can still refuse the link. The user must
 * not be left with a device that seems not to be linked. Its removal ends the history transfer. */
static void on_grant_failed(struct link_op *link, const struct runtime_response *r)
{
	struct device_op *op = (struct device_op *)link;
	struct quipu *q = link->base.common.q;

	op->refused = r->status == 403;
	if ((!op->refused && r->status != 404) ||
	    sessions_remove_device(q->sessions, op->device, NULL)) {
		runtime_op_fail_response(&link->base.common, r, LISTED);
		return;
	}
	account_await_publication(&link->base,
				  "cannot link device: the new device keeps its access until this "
				  "one has reached the server",
				  report_unlisted);
}

static void upload_grant(struct account_op *base)
{
	struct device_op *op = (struct device_op *)base;
	struct quipu *q = base->common.q;
	struct linking_grant g;

	if (!sessions_make_grant(q->sessions, op->link.channel.request.ik, &g)) {
		runtime_op_fail(&base->common, QUIPU_ERR_NOT_FOUND, "link",
				"cannot link device: it has been removed meanwhile");
		return;
	}
	linking_put_grant(&op->link.channel, &g, sessions_account_key(q->sessions), q->rand,
			  &op->link.message);
	prim_wipe(&g, sizeof g);
	/* The grant links the device even if its response is lost. */
	history_transfer_start(q, op->device);
	/* The snapshot lacks the deltas that were in transit when the list changed. */
	account_state_request_snapshot(q->sessions);
	op->link.on_failure = on_grant_failed;
	link_relay_send(&op->link, "grant", finish_linking);
}

/* The snapshot follows the list, so that every later change reaches the new device as a message.
 * It precedes the grant, because the new device fetches it at once. */
static void upload_account_state(struct account_op *op)
{
	snapshot_sync(op, upload_grant);
}

static void list_device(struct runtime_op *common, const struct runtime_response *r)
{
	struct device_op *op = (struct device_op *)common;
	const struct linking_request *keys = &op->link.channel.request;
	struct err e;

	if (!note_active_devices(common, r))
		return;
	if (sessions_add_device(common->q->sessions, op->device, keys->ik, keys->auth, op->proof,
				&e)) {
		runtime_op_fail_err(common, &e);
		return;
	}
	op->out->device = op->device;
	account_await_publication(&op->base, LISTED, upload_account_state);
}

static void on_device_allocated(struct runtime_op *common, const struct runtime_response *r)
{
	json_int_t device = json_integer_value(json_object_get(r->json, "device"));

	if (!r->ok) {
		runtime_op_fail_response(common, r, "cannot link device");
	} else if (device <= 0 || device > UINT32_MAX) {
		runtime_op_fail(common, QUIPU_ERR_SERVER, "link",
				"cannot link device: response field \"device\" is malformed");
	} else {
		((struct device_op *)common)->device = (uint32_t)device;
		fetch_active_devices(common, list_device);
	}
}

/* The server assigns no number while it lacks a list, which may have that number. */
static void allocate_device(struct account_op *op)
{
	char path[LINK_PATH_SIZE], query[16];
	struct sessions_peer_info own;
	const struct runtime_request request = { .method = "PUT", .path = path, .sign = true };

	runtime_read_keys(op->common.q, op->common.q->account, &own);
	snprintf(query, sizeof query, "list=%u", own.epoch);
	link_relay_path((struct link_op *)op, "?", query, path);
	runtime_op_request(&op->common, &request, on_device_allocated);
}

static void on_acceptance(struct link_op *link)
{
	struct quipu_op attempt = { 0 };
	uint8_t proof[SIGN_LEN];
	struct device_op *op;
	int rv = linking_receive_acceptance(&link->channel, buf_bytes(&link->message), proof);

	if (rv) {
		link_relay_reject(link, rv);
		return;
	}
	op = start_change(link->base.common.q, "cannot link device", &attempt);
	if (!account_op_hand_over(&link->base, (struct account_op *)op, &attempt))
		return;
	op->link.channel = link->channel;
	op->out = ((struct device_op *)link)->out;
	memcpy(op->proof, proof, sizeof proof);
	/* This precedes the new list, so that it need not wait for the new device's prekeys. */
	device_info_on_linking(op->base.common.q, op->link.channel.request.ik,
			       op->out->device_name);
	/* A new account's first list may be unpublished, and the next one must extend it. */
	account_await_publication(&op->base, NOT_PUBLISHED, allocate_device);
}

static void await_acceptance(struct link_op *link)
{
	link_relay_receive(link, "acceptance", on_acceptance);
}

static bool connect_channel(struct quipu *q, struct linking_channel *c, const json_t *request)
{
	uint8_t secret[PRIM_KEY];
	bool valid;

	vault_derive(q->vault, "quipu/1 link", secret, sizeof secret);
	valid = json_get_bytes(json_object_get(request, "xwing"), c->request.kem, LINKING_KEM_PK) &&
		json_get_bytes(json_object_get(request, "identity"), c->request.ik, PRIM_KEY) &&
		json_get_bytes(json_object_get(request, "auth_key"), c->request.auth, PRIM_KEY) &&
		linking_connect(c, secret) == 0;
	prim_wipe(secret, sizeof secret);
	return valid;
}

static bool has_foreign_offer(const struct linking_channel *c, const json_t *request)
{
	struct buf offer = BUF_INIT;
	bool foreign = json_get_buf(json_object_get(request, "offer"), &offer) &&
		       (offer.len < LINKING_KEM_CT ||
			memcmp(offer.data, c->encapsulation, LINKING_KEM_CT) != 0);

	buf_release(&offer);
	return foreign;
}

static void on_request_fetched(struct runtime_op *common, const struct runtime_response *r)
{
	struct device_op *op = (struct device_op *)common;
	struct linking_channel *c = &op->link.channel;

	if (r->status == 404 || json_object_get(r->json, "grant")) {
		runtime_op_fail(common, QUIPU_ERR_INVALID, "code",
				"cannot link device: the link code has expired, was already used, "
				"or is for another server");
	} else if (!r->ok) {
		link_relay_fail(common, r);
	} else if (!connect_channel(common->q, c, r->json)) {
		runtime_op_fail(
			common, QUIPU_ERR_VERIFY, "link",
			"cannot link device: the keys from the server do not match the link code");
	} else if (has_foreign_offer(c, r->json)) {
		runtime_op_fail(common, QUIPU_ERR_EXISTS, "exists",
				"cannot link device: another account has used the link code; do "
				"not confirm the link on the new device");
	} else if (!link_describe(c, op->out)) {
		runtime_op_fail(common, QUIPU_ERR_INVALID, "code",
				"cannot link device: the link code has an invalid device name");
	} else if (op->approved) {
		linking_put_offer(c, common->q->rand, &op->link.message);
		link_relay_send(&op->link, "offer", await_acceptance);
	} else {
		runtime_op_succeed(common);
	}
}

/* Returns false unless this is the primary device. */
static bool prepare_offer(struct quipu *q, struct linking_offer *offer)
{
	struct sessions_peer_info own;
	struct quipu_profile *profile;

	if (!is_primary(q, &own))
		return false;
	offer->account = q->account;
	memcpy(offer->aik, own.aik, sizeof offer->aik);
	if (!quipu_get_profile(q, q->account, &profile, NULL) && *profile->name)
		snprintf(offer->name, sizeof offer->name, "%s", profile->name);
	else if (account_copy_name(q, offer->name, NULL, &(struct quipu_op){ 0 }))
		snprintf(offer->name, sizeof offer->name, "%016" PRIx64, q->account);
	quipu_free(profile);
	return true;
}

static bool has_next_primary(struct quipu *q)
{
	struct sessions_peer_info own;
	bool found = false;

	runtime_read_keys(q, q->account, &own);
	for (unsigned i = 0; i < own.devices; i++)
		found |= own.device[i].next_primary;
	return found;
}

static int fetch_request(struct quipu *q, const char *code, bool approved, struct quipu_link *link,
			 struct quipu_op *user)
{
	static const struct runtime_op_type type = { .size = sizeof(struct device_op),
						     .needs = RUNTIME_ACTIVE,
						     .release = link_relay_release };
	struct device_op *op = runtime_op_start(q, &type, user);
	char path[LINK_PATH_SIZE];
	const struct runtime_request request = {
		.method = "GET", .path = path, .anonymous = true, .repeatable = true
	};

	if (!op)
		return user->error.code;
	op->approved = approved;
	op->out = link;
	if (!link_relay_parse_code(&op->link, code))
		return QUIPU_OK;
	link_relay_path(&op->link, "", "", path);
	if (!prepare_offer(q, &op->link.channel.offer))
		runtime_op_fail(
			&op->base.common, QUIPU_ERR_DENIED, "forbidden",
			"cannot link device: only the primary device can link other devices");
	else if (has_next_primary(q))
		runtime_op_fail(&op->base.common, QUIPU_ERR_BUSY, "transfer-pending",
				"cannot link device: %s", quipu_explain("transfer-pending"));
	else
		runtime_op_request(&op->base.common, &request, on_request_fetched);
	return QUIPU_OK;
}

int quipu_link_inspect(struct quipu *q, const char *code, struct quipu_link *link,
		       struct quipu_op *user)
{
	return fetch_request(q, code, false, link, user);
}

int quipu_link_approve(struct quipu *q, const char *code, struct quipu_link *link,
		       struct quipu_op *user)
{
	return fetch_request(q, code, true, link, user);
}
