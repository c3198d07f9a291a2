/* The web app's libquipu methods for the state, the account, its settings and its devices. */
#include "client/quipu_devices.h"
#include "client/web/bridge/method.h"

#include <string.h>

/* ---- Results ----------------------------------------------------------------------------- */

static json_t *status_result(struct bridge_call *c)
{
	return json_status(c->q);
}

static json_t *values_result(struct bridge_call *c)
{
	const struct quipu_values *values = c->out;
	json_t *o = json_object();

	for (size_t i = 0; i < values->n; i++)
		json_object_set_new(o, values->items[i].key,
				    json_from_text(values->items[i].data, values->items[i].size));
	return o;
}

static json_t *devices_result(struct bridge_call *c)
{
	const struct quipu_devices *devices = c->out;

	return JSON_ARRAY_OF(devices->n, json_from_device(&devices->items[i]));
}

/* ---- Methods ----------------------------------------------------------------------------- */

static int connect_now(struct bridge_call *c)
{
	quipu_connect(c->q);
	return QUIPU_OK;
}

static int set_value(struct bridge_call *c)
{
	const char *value = param_string(c, "value");

	return quipu_set_value(c->q, param_string(c, "key"), value, strlen(value), &c->error);
}

static int get_values(struct bridge_call *c)
{
	return quipu_get_values(c->q, param_string(c, "prefix"), (struct quipu_values **)&c->out,
				&c->error);
}

static int normalize_number(struct bridge_call *c)
{
	c->out = result_new(QUIPU_NUMBER_SIZE);
	return quipu_normalize_number(param_string(c, "number"), c->out, &c->error);
}

static int register_start(struct bridge_call *c)
{
	return quipu_register_start(c->q, param_string(c, "number"), param_string(c, "language"),
				    param_string(c, "answer"), bridge_op(c));
}

static int register_finish(struct bridge_call *c)
{
	return quipu_register_finish(c->q, param_string(c, "code"), param_string(c, "pin"),
				     param_string(c, "name"), bridge_op(c));
}

static int logout(struct bridge_call *c)
{
	return quipu_logout(c->q, bridge_op(c));
}

static int delete_account(struct bridge_call *c)
{
	return quipu_delete_account(c->q, bridge_op(c));
}

static int change_number_start(struct bridge_call *c)
{
	return quipu_change_number_start(c->q, param_string(c, "number"),
					 param_string(c, "language"), param_string(c, "answer"),
					 bridge_op(c));
}

static int change_number_finish(struct bridge_call *c)
{
	return quipu_change_number_finish(c->q, param_string(c, "code"), bridge_op(c));
}

static int access_token(struct bridge_call *c)
{
	return quipu_access_token(c->q, (char **)&c->out, bridge_op(c));
}

static int set_registration_lock(struct bridge_call *c)
{
	return quipu_set_registration_lock(c->q, param_string(c, "pin"), bridge_op(c));
}

static int get_privacy(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_settings));
	return quipu_get_settings(c->q, c->out, bridge_op(c));
}

static int set_privacy(struct bridge_call *c)
{
	return quipu_set_setting(c->q, (enum quipu_setting)param_enum(c, "setting", "setting"),
				 param_bool(c, "on"), bridge_op(c));
}

static int set_profile(struct bridge_call *c)
{
	return quipu_set_profile(c->q, param_string(c, "name"), param_bytes(c, "picture"),
				 bridge_op(c));
}

static int get_devices(struct bridge_call *c)
{
	return quipu_get_devices(c->q, (struct quipu_devices **)&c->out, &c->error);
}

static int refresh_devices(struct bridge_call *c)
{
	return quipu_refresh_devices(c->q, bridge_op(c));
}

static int describe_device(struct bridge_call *c)
{
	return quipu_describe_device(c->q, param_string(c, "name"),
				     (enum quipu_device_kind)param_enum(c, "kind", "device_kind"),
				     &c->error);
}

static int rename_device(struct bridge_call *c)
{
	return quipu_rename_device(c->q, param_u32(c, "device"), param_string(c, "name"),
				   &c->error);
}

static int remove_device(struct bridge_call *c)
{
	return quipu_remove_device(c->q, param_u32(c, "device"), bridge_op(c));
}

static int transfer_primary(struct bridge_call *c)
{
	return quipu_transfer_primary(c->q, param_u32(c, "device"), bridge_op(c));
}

static int link_request(struct bridge_call *c)
{
	return quipu_link_request(c->q, param_string(c, "deviceName"), (char **)&c->out,
				  bridge_op(c));
}

static int link_await(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_link));
	return quipu_link_await(c->q, c->out, bridge_op(c));
}

static int link_accept(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_link));
	return quipu_link_accept(c->q, c->out, bridge_op(c));
}

static int link_inspect(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_link));
	return quipu_link_inspect(c->q, param_string(c, "code"), c->out, bridge_op(c));
}

static int link_approve(struct bridge_call *c)
{
	c->out = result_new(sizeof(struct quipu_link));
	return quipu_link_approve(c->q, param_string(c, "code"), c->out, bridge_op(c));
}

static int link_refuse(struct bridge_call *c)
{
	return quipu_link_refuse(c->q, param_string(c, "code"), bridge_op(c));
}

static const struct bridge_method methods[] = {
	{ "getStatus", "", NULL, status_result },
	/* Connects, or skips the reconnection backoff. */
	{ "connect", "", connect_now, NULL },
	/* Encrypted storage for the application, local to this device. An empty value is
	 * deleted. */
	{ "setValue", "key:string value:string", set_value, NULL },
	{ "getValues", "prefix:string", get_values, values_result },
	{ "normalizeNumber", "number:string", normalize_number, bridge_out_string },
	{ "registerStart", "number:string language?string answer?string", register_start, NULL },
	{ "registerFinish", "code:string pin?string name:string", register_finish, NULL },
	/* Ends this device's access on the server. The caller then wipes the local storage. */
	{ "logout", "", logout, NULL },
	{ "deleteAccount", "", delete_account, NULL },
	{ "changeNumberStart", "number:string language?string answer?string", change_number_start,
	  NULL },
	{ "changeNumberFinish", "code:string", change_number_finish, NULL },
	{ "accessToken", "", access_token, bridge_out_string },
	{ "setRegistrationLock", "pin?string", set_registration_lock, NULL },
	{ "getPrivacy", "", get_privacy, bridge_out_settings },
	{ "setPrivacy", "setting:setting on:bool", set_privacy, NULL },
	/* An absent field keeps that part, and an empty picture removes it. */
	{ "setProfile", "name?string picture?bytes", set_profile, NULL },
	{ "getDevices", "", get_devices, devices_result },
	{ "refreshDevices", "", refresh_devices, NULL },
	{ "describeDevice", "name:string kind:device_kind", describe_device, NULL },
	{ "renameDevice", "device:u32 name:string", rename_device, NULL },
	{ "removeDevice", "device:u32", remove_device, NULL },
	{ "transferPrimary", "device:u32", transfer_primary, NULL },
	{ "linkRequest", "deviceName:string", link_request, bridge_out_string },
	{ "linkAwait", "", link_await, bridge_out_link },
	{ "linkAccept", "", link_accept, bridge_out_link },
	{ "linkInspect", "code:string", link_inspect, bridge_out_link },
	{ "linkApprove", "code:string", link_approve, bridge_out_link },
	{ "linkRefuse", "code:string", link_refuse, NULL },
	{ 0 },
};

const struct bridge_module bridge_account = { .methods = methods };
