/* Lists, adds and removes the devices of this account. link.c has the new device's side of linking.
 *
 * The primary device changes its local device list, and the messenger publishes it. Every step is
 * idempotent, so a failed operation can be repeated. */
#include "client/account/account.h"
#include "client/account/link_text.h"
#include "client/runtime/modules.h"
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

static int find_device(const struct messenger_contact_info *info, uint32_t device)
{
	unsigned i;

	for (i = 0; i < info->devices; i++)
		if (info->device[i].device == device)
			return (int)i;
	return -1;
}

static bool is_primary(struct quipu *q, struct messenger_contact_info *own)
{
	int i;

	account_read_keys(q, q->account, own);
	i = find_device(own, q->device);
	return i >= 0 && own->device[i].primary;
}

int quipu_get_devices(struct quipu *q, struct quipu_devices **devices, struct quipu_error *error)
{
	struct messenger_contact_info own;
	struct quipu_device *items;
	unsigned i;
	int rv = core_enter(q, CORE_ACCOUNT, error);

	*devices = NULL;
	if (rv)
		return rv;
	account_read_keys(q, q->account, &own);
	rv = core_leave(q, QUIPU_OK, error);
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

static void fetch_active_devices(struct core_op *op,
				 void (*done)(struct core_op *op, const struct core_response *r))
{
	core_op_request(op, &(struct core_request){ .method = "GET", .path = "/v1/devices" }, done);
}

static void on_login_checked(struct core_op *op, const struct core_response *r)
{
	const struct devlist_device *listed = NULL;
	struct messenger_contact_info own;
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
		core_op_fail_response(op, r, "cannot fetch the account's devices");
	else if (listed && (i < 0 || memcmp(own.device[i].ik, listed->identity, PRIM_KEY) != 0))
		core_op_fail(
			op, QUIPU_ERR_EXISTS, "keys-elsewhere",
			"cannot log in: device %u already has encryption keys, which are in the "
			"directory where it was set up and not in its token or profile",
			op->q->device);
	else
		core_op_succeed(op);
}

int quipu_check_login(struct quipu *q, struct quipu_op *user)
{
	static const struct core_op_type type = { .size = sizeof(struct core_op),
						  .needs = CORE_ACTIVE };
	struct core_op *op = core_op_start(q, &type, user);

	if (!op)
		return user->error.code;
	fetch_active_devices(op, on_login_checked);
	return QUIPU_OK;
}

/* ---- Changing the list ------------------------------------------------------------------- */

static void release_op(struct core_op *op)
{
	op->q->account_module->changing_devices = false;
}

/* Only one change runs at a time. Otherwise one could read the server's devices just before another
 * adds one, and then drop the new device from the list. */
static struct device_op *start_change(struct quipu *q, const char *action, struct quipu_op *user)
{
	static const struct core_op_type type = { .size = sizeof(struct device_op),
						  .needs = CORE_ACTIVE | CORE_DEVICE,
						  .poll = account_op_poll,
						  .release = release_op };
	struct device_op *op;

	if (q->account_module->changing_devices) {
		core_op_reject(user, QUIPU_ERR_BUSY, "busy",
			       "%s: another change of the device list is in progress", action);
		return NULL;
	}
	op = core_op_start(q, &type, user);
	if (op)
		q->account_module->changing_devices = true;
	return op;
}

/* Passes the response to GET /v1/devices to the messenger, so that the next list omits the devices
 * that were removed elsewhere. Returns false after failing the operation. */
static bool note_active_devices(struct core_op *op, const struct core_response *r)
{
	const json_t *list = json_object_get(r->json, "devices"), *v;
	uint32_t active[DEVLIST_DEVICES_MAX];
	unsigned n = 0;
	size_t i;

	if (!r->ok) {
		core_op_fail_response(op, r, "cannot fetch the account's devices");
		return false;
	}
	if (json_array_size(list) == 0 || json_array_size(list) > DEVLIST_DEVICES_MAX) {
		core_op_fail(op, QUIPU_ERR_SERVER, "devices",
			     "cannot fetch the account's devices: malformed server response");
		return false;
	}
	json_array_foreach(list, i, v)
		active[n++] = (uint32_t)json_integer_value(json_object_get(v, "device"));
	messenger_set_registered_devices(op->q->messenger, active, n);
	return true;
}

/* ---- Removing a device ------------------------------------------------------------------- */

static void finish_removal(struct account_op *op)
{
	core_op_succeed(&op->core);
}

static void unlist_device(struct core_op *core, const struct core_response *r)
{
	struct device_op *op = (struct device_op *)core;
	struct err e;

	if (!note_active_devices(core, r))
		return;
	if (messenger_remove_device(core->q->messenger, op->device, &e))
		core_op_fail_err(core, &e);
	else
		account_await_publication(&op->base,
					  "the device is logged out, but the new device list is "
					  "not published yet",
					  finish_removal);
}

static void on_device_revoked(struct core_op *core, const struct core_response *r)
{
	const struct device_op *op = (struct device_op *)core;
	char action[48];

	snprintf(action, sizeof action, "cannot remove device %u", op->device);
	/* A listed device is unknown to the server if an earlier attempt stopped here. */
	if (r->ok || (r->status == 404 && op->was_listed))
		fetch_active_devices(core, unlist_device);
	else
		core_op_fail_response(core, r, action);
}

/* Revokes the device's access, then publishes a list without it so that senders stop encrypting
 * for it. */
int quipu_remove_device(struct quipu *q, uint32_t device, struct quipu_op *user)
{
	struct device_op *op = start_change(q, "cannot remove device", user);
	struct messenger_contact_info own;
	char path[32];
	const struct core_request request = { .method = "DELETE", .path = path, .sign = true };

	if (!op)
		return user->error.code;
	if (!is_primary(q, &own) || device == q->device) {
		core_op_fail(&op->base.core, QUIPU_ERR_DENIED, "forbidden",
			     "cannot remove device %u: only the primary device can remove devices, "
			     "and it cannot remove itself",
			     device);
		return QUIPU_OK;
	}
	op->device = device;
	op->was_listed = find_device(&own, device) >= 0;
	snprintf(path, sizeof path, "/v1/devices/%u", device);
	core_op_request(&op->base.core, &request, on_device_revoked);
	return QUIPU_OK;
}

static void unlist_inactive(struct core_op *core, const struct core_response *r)
{
	struct err e;

	if (!note_active_devices(core, r))
		return;
	if (messenger_remove_unregistered_devices(core->q->messenger, &e))
		core_op_fail_err(core, &e);
	else
		account_await_publication((struct account_op *)core,
					  "cannot publish the device list", finish_removal);
}

/* A device that logs out cannot sign a list without itself, so the primary device does. */
int quipu_refresh_devices(struct quipu *q, struct quipu_op *user)
{
	struct messenger_contact_info own;
	struct device_op *op;

	if (q->account && !is_primary(q, &own))
		return quipu_refresh_keys(q, q->account, user);
	op = start_change(q, "cannot refresh the devices", user);
	if (!op)
		return user->error.code;
	fetch_active_devices(&op->base.core, unlist_inactive);
	return QUIPU_OK;
}

/* ---- Adding a device --------------------------------------------------------------------- */

#define NOT_PRIMARY "cannot link device: only the primary device can link other devices"
#define NOT_PUBLISHED "cannot link device: cannot publish the device list"

int quipu_link_invitation(struct quipu *q, char **invitation, struct quipu_error *error)
{
	struct messenger_contact_info own;
	struct link_invitation fields;
	struct buf b = BUF_INIT;
	int rv = core_enter(q, CORE_ACTIVE, error);

	*invitation = NULL;
	if (rv)
		return rv;
	if (!is_primary(q, &own))
		rv = core_fail(error, QUIPU_ERR_DENIED, "forbidden", NOT_PRIMARY);
	rv = core_leave(q, rv, error);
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
			 void (*done)(struct core_op *op, const struct core_response *r))
{
	char path[LINK_PATH_SIZE];
	const struct core_request request = {
		.method = "PUT", .path = path, .json = body, .sign = true
	};

	link_format_path(path, op->code.qr.id, "");
	core_op_request(&op->base.core, &request, done);
}

static void on_grant_uploaded(struct core_op *core, const struct core_response *r)
{
	const struct device_op *op = (struct device_op *)core;

	if (!r->ok) {
		core_op_fail_response(core, r, "cannot link device");
		return;
	}
	op->out->device = op->device;
	core_op_succeed(core);
}

static void upload_grant(struct account_op *base)
{
	struct device_op *op = (struct device_op *)base;
	struct quipu *q = base->core.q;
	struct linking_grant g = { .account = q->account };
	struct buf list = BUF_INIT, sealed = BUF_INIT;
	struct messenger_contact_info own;
	struct err e;

	messenger_get_contact(q->messenger, q->account, &own);
	memcpy(g.aik, own.aik, sizeof g.aik);
	messenger_encode_own_list(q->messenger, &list);
	g.list = span_of(list.data, list.len);
	messenger_state_key(q->messenger, g.state_key);
	if (linking_encrypt_grant(&op->request, &op->code.qr, &g, q->rand, &sealed, op->out->digits,
				  &e)) {
		core_op_fail(&base->core, QUIPU_ERR_VERIFY, "link", "%s", e.msg);
	} else {
		/* The grant links the device even if its response is lost. */
		history_transfer_start(q, op->device);
		/* The snapshot lacks the deltas that were in transit when the list changed. */
		account_state_request_snapshot(q->messenger);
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

static void list_device(struct core_op *core, const struct core_response *r)
{
	struct device_op *op = (struct device_op *)core;
	struct err e;
	int rv;

	if (!note_active_devices(core, r))
		return;
	rv = messenger_add_device(core->q->messenger, op->device, op->request.ik, op->request.auth,
				  op->code.proof, &e);
	if (rv)
		core_op_fail_err(core, &e);
	else
		account_await_publication(&op->base, NOT_PUBLISHED, upload_account_state);
}

static void on_device_allocated(struct core_op *core, const struct core_response *r)
{
	json_int_t device = json_integer_value(json_object_get(r->json, "device"));

	if (!r->ok) {
		core_op_fail_response(core, r, "cannot link device");
	} else if (device <= 0 || device > UINT32_MAX) {
		core_op_fail(core, QUIPU_ERR_SERVER, "link",
			     "cannot link device: response field \"device\" is malformed");
	} else {
		((struct device_op *)core)->device = (uint32_t)device;
		fetch_active_devices(core, list_device);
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
	struct quipu *q = op->base.core.q;
	struct messenger_contact_info own;
	struct linking_code actual;

	linking_code_from_request(&actual, &op->request);
	if (!prim_equal(actual.h, op->code.qr.h, sizeof actual.h))
		return "the keys that the server returned do not match the link code";
	messenger_get_contact(q->messenger, q->account, &own);
	if (!devlist_proof_valid(op->code.proof, q->account, own.aik, op->request.auth,
				 op->request.ik))
		return "the link code was made for a different account's invitation";
	return NULL;
}

static void on_request_fetched(struct core_op *core, const struct core_response *r)
{
	struct device_op *op = (struct device_op *)core;
	struct linking_request *request = &op->request;
	const char *failure;

	memcpy(request->id, op->code.qr.id, sizeof request->id);
	if (r->status == 404)
		core_op_fail(core, QUIPU_ERR_INVALID, "code",
			     "cannot link device: the link code is unknown or has expired");
	else if (!r->ok)
		core_op_fail_response(core, r, "cannot link device");
	else if (!json_get_bytes(json_object_get(r->json, "xwing"), request->kem, LINKING_KEM_PK) ||
		 !json_get_bytes(json_object_get(r->json, "identity"), request->ik, PRIM_KEY) ||
		 !json_get_bytes(json_object_get(r->json, "auth_key"), request->auth, PRIM_KEY))
		core_op_fail(core, QUIPU_ERR_SERVER, "link",
			     "cannot link device: the link request has missing or malformed keys");
	else if ((failure = verify_request(op)))
		core_op_fail(core, QUIPU_ERR_VERIFY, "link", "cannot link device: %s", failure);
	else /* A new account's first list may be unpublished, and the next one must extend it. */
		account_await_publication(&op->base, NOT_PUBLISHED, allocate_device);
}

int quipu_link_approve(struct quipu *q, const char *code, struct quipu_link *link,
		       struct quipu_op *user)
{
	char path[LINK_PATH_SIZE];
	const struct core_request request = { .method = "GET", .path = path, .anonymous = true };
	struct link_code parsed;
	struct device_op *op;

	if (!link_code_parse(&parsed, code))
		return core_op_reject(user, QUIPU_ERR_INVALID, "code",
				      "cannot link device: invalid link code");
	op = start_change(q, "cannot link device", user);
	if (!op)
		return user->error.code;
	op->code = parsed;
	op->out = link;
	link_format_path(path, parsed.qr.id, "");
	if (messenger_is_primary(q->messenger))
		core_op_request(&op->base.core, &request, on_request_fetched);
	else
		core_op_fail(&op->base.core, QUIPU_ERR_DENIED, "forbidden", NOT_PRIMARY);
	return QUIPU_OK;
}
