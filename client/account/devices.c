/* Lists, adds and removes the devices of this account. link.c has the new device's side of linking.
 *
 * The primary device changes its local device list, and the session manager publishes it. Every
 * step is idempotent, so a failed operation can be repeated. */
#include "client/account/account.h"
#include "client/account/link_text.h"
#include "client/history/transfer.h"
#include "client/quipu_devices.h"
#include "client/runtime/runtime.h"
#include "client/sessions/account_state.h"

#include <stdio.h>
#include <string.h>

struct device_op {
	struct account_op base;
	uint32_t device;
	bool was_listed; /* the device to remove was on the list at the start */
	struct link_code code;
	struct linking_request request;
	struct quipu_link *out; /* NULL for a removal */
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

	account_read_keys(q, q->account, own);
	i = find_device(own, q->device);
	return i >= 0 && own->device[i].primary;
}

int quipu_get_devices(struct quipu *q, struct quipu_devices **devices, struct quipu_error *error)
{
	struct sessions_peer_info own;
	struct quipu_device *items;
	unsigned i;
	int rv = runtime_enter(q, RUNTIME_ACCOUNT, error);

	*devices = NULL;
	if (rv)
		return rv;
	account_read_keys(q, q->account, &own);
	rv = runtime_leave(q, QUIPU_OK, error);
	if (rv)
		return rv;
	*devices = result_new(sizeof **devices);
	items = result_alloc(*devices, DEVLIST_DEVICES_MAX * sizeof *items);
	for (i = 0; i < own.devices; i++) {
		items[i].id = own.device[i].device;
		items[i].primary = own.device[i].primary;
		items[i].current = items[i].id == q->device;
		memcpy(items[i].key, own.device[i].ik, sizeof items[i].key);
	}
	**devices = (struct quipu_devices){ own.devices, items };
	return QUIPU_OK;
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
	account_read_keys(op->q, op->q->account, &own);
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
	uint32_t active[DEVLIST_DEVICES_MAX];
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

static void unlist_device(struct runtime_op *common, const struct runtime_response *r)
{
	struct device_op *op = (struct device_op *)common;
	struct err e;

	if (!note_active_devices(common, r))
		return;
	if (sessions_remove_device(common->q->sessions, op->device, &e))
		runtime_op_fail_err(common, &e);
	else
		account_await_publication(&op->base,
					  "the device is logged out, but the new device list is "
					  "not published yet",
					  finish_removal);
}

static void on_device_revoked(struct runtime_op *common, const struct runtime_response *r)
{
	const struct device_op *op = (struct device_op *)common;
	char action[48];

	snprintf(action, sizeof action, "cannot remove device %u", op->device);
	/* A listed device is unknown to the server if an earlier attempt stopped here. */
	if (r->ok || (r->status == 404 && op->was_listed))
		fetch_active_devices(common, unlist_device);
	else
		runtime_op_fail_response(common, r, action);
}

/* Revokes the device's access, then publishes a list without it so that senders stop encrypting
 * for it. */
int quipu_remove_device(struct quipu *q, uint32_t device, struct quipu_op *user)
{
	struct device_op *op = start_change(q, "cannot remove device", user);
	struct sessions_peer_info own;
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
	op->was_listed = find_device(&own, device) >= 0;
	snprintf(path, sizeof path, "/v1/devices/%u", device);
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

/* ---- Adding a device --------------------------------------------------------------------- */

#define NOT_PRIMARY "cannot link device: only the primary device can link other devices"
#define NOT_PUBLISHED "cannot link device: cannot publish the device list"

int quipu_link_invitation(struct quipu *q, char **invitation, struct quipu_error *error)
{
	struct sessions_peer_info own;
	struct link_invitation fields;
	struct buf b = BUF_INIT;
	int rv = runtime_enter(q, RUNTIME_ACTIVE, error);

	*invitation = NULL;
	if (rv)
		return rv;
	if (!is_primary(q, &own))
		rv = runtime_fail(error, QUIPU_ERR_DENIED, "forbidden", NOT_PRIMARY);
	rv = runtime_leave(q, rv, error);
	if (rv)
		return rv;
	fields.account = q->account;
	memcpy(fields.aik, own.aik, sizeof fields.aik);
	link_invitation_format(&b, &fields);
	*invitation = result_string((const char *)b.data);
	buf_release(&b);
	return QUIPU_OK;
}

static void put_approval(struct device_op *op, json_t *body,
			 void (*done)(struct runtime_op *op, const struct runtime_response *r))
{
	char path[LINK_PATH_SIZE];
	const struct runtime_request request = {
		.method = "PUT", .path = path, .json = body, .sign = true
	};

	link_format_path(path, op->code.qr.id, "");
	runtime_op_request(&op->base.common, &request, done);
}

static void on_grant_uploaded(struct runtime_op *common, const struct runtime_response *r)
{
	const struct device_op *op = (struct device_op *)common;

	if (!r->ok) {
		runtime_op_fail_response(common, r, "cannot link device");
		return;
	}
	op->out->device = op->device;
	runtime_op_succeed(common);
}

static void upload_grant(struct account_op *base)
{
	struct device_op *op = (struct device_op *)base;
	struct quipu *q = base->common.q;
	struct linking_grant g = { .account = q->account };
	struct buf list = BUF_INIT, sealed = BUF_INIT;
	struct sessions_peer_info own;
	struct err e;

	sessions_get_peer(q->sessions, q->account, &own);
	memcpy(g.aik, own.aik, sizeof g.aik);
	sessions_encode_own_list(q->sessions, &list);
	g.list = buf_bytes(&list);
	sessions_state_key(q->sessions, g.state_key);
	if (linking_encrypt_grant(&op->request, &op->code.qr, &g, q->rand, &sealed, op->out->digits,
				  &e)) {
		runtime_op_fail(&base->common, QUIPU_ERR_VERIFY, "link", "%s", e.msg);
	} else {
		/* The grant links the device even if its response is lost. */
		history_transfer_start(q, op->device);
		/* The snapshot lacks the deltas that were in transit when the list changed. */
		account_state_request_snapshot(q->sessions);
		put_approval(op, json_pack("{s:o}", "sealed", json_bytes(sealed.data, sealed.len)),
			     on_grant_uploaded);
	}
	prim_wipe(g.state_key, sizeof g.state_key);
	buf_release(&list);
	buf_release(&sealed);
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
	struct err e;
	int rv;

	if (!note_active_devices(common, r))
		return;
	rv = sessions_add_device(common->q->sessions, op->device, op->request.ik, op->request.auth,
				 op->code.proof, &e);
	if (rv)
		runtime_op_fail_err(common, &e);
	else
		account_await_publication(&op->base, NOT_PUBLISHED, upload_account_state);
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

static void allocate_device(struct account_op *op)
{
	put_approval((struct device_op *)op, json_object(), on_device_allocated);
}

/* Checks the server's copy of the new device's keys against the code. The proof is checked now, so
 * that a code for another account does not use up a device number. */
static const char *verify_request(const struct device_op *op)
{
	struct quipu *q = op->base.common.q;
	struct sessions_peer_info own;
	struct linking_code actual;

	linking_code_from_request(&actual, &op->request);
	if (!prim_equal(actual.h, op->code.qr.h, sizeof actual.h))
		return "the keys that the server returned do not match the link code";
	sessions_get_peer(q->sessions, q->account, &own);
	if (!devlist_proof_valid(op->code.proof, q->account, own.aik, op->request.auth,
				 op->request.ik))
		return "the link code was made for a different account's invitation";
	return NULL;
}

static void on_request_fetched(struct runtime_op *common, const struct runtime_response *r)
{
	struct device_op *op = (struct device_op *)common;
	struct linking_request *request = &op->request;
	const char *failure;

	memcpy(request->id, op->code.qr.id, sizeof request->id);
	if (r->status == 404)
		runtime_op_fail(common, QUIPU_ERR_INVALID, "code",
				"cannot link device: the link code is unknown or has expired");
	else if (!r->ok)
		runtime_op_fail_response(common, r, "cannot link device");
	else if (!json_get_bytes(json_object_get(r->json, "xwing"), request->kem, LINKING_KEM_PK) ||
		 !json_get_bytes(json_object_get(r->json, "identity"), request->ik, PRIM_KEY) ||
		 !json_get_bytes(json_object_get(r->json, "auth_key"), request->auth, PRIM_KEY))
		runtime_op_fail(
			common, QUIPU_ERR_SERVER, "link",
			"cannot link device: the link request has missing or malformed keys");
	else if ((failure = verify_request(op)))
		runtime_op_fail(common, QUIPU_ERR_VERIFY, "link", "cannot link device: %s",
				failure);
	else /* A new account's first list may be unpublished, and the next one must extend it. */
		account_await_publication(&op->base, NOT_PUBLISHED, allocate_device);
}

int quipu_link_approve(struct quipu *q, const char *code, struct quipu_link *link,
		       struct quipu_op *user)
{
	char path[LINK_PATH_SIZE];
	const struct runtime_request request = { .method = "GET", .path = path, .anonymous = true };
	struct link_code parsed;
	struct device_op *op;

	if (!link_code_parse(&parsed, code))
		return runtime_op_reject(user, QUIPU_ERR_INVALID, "code",
					 "cannot link device: invalid link code");
	op = start_change(q, "cannot link device", user);
	if (!op)
		return user->error.code;
	op->code = parsed;
	op->out = link;
	link_format_path(path, parsed.qr.id, "");
	if (sessions_is_primary(q->sessions))
		runtime_op_request(&op->base.common, &request, on_request_fetched);
	else
		runtime_op_fail(&op->base.common, QUIPU_ERR_DENIED, "forbidden", NOT_PRIMARY);
	return QUIPU_OK;
}
