/* The admin command account-protect gives an account the default privacy settings, unless it
 * already has settings. An account that account-add created has none, and accepts messages from
 * all senders alike. With settings, messages from non-contacts arrive as message requests. */
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "services/account/account.h"
#include "services/contact/contact.h"

static void on_protected(void *arg, const struct contact_set_settings_response *res)
{
	struct admin_req *r = arg;

	gateway_invalidate_contacts(r->env->gateway, r->account);
	if (res->status == ST_IF_MATCH || !admin_failed(r, res->status))
		admin_ok(r, NULL);
}

static void on_device_read(void *arg, const struct account_get_response *res)
{
	struct admin_req *r = arg;
	const json_int_t device = json_integer_value(json_object_get(r->in, "device"));
	/* `expect` 1 means "only if absent". */
	struct contact_set_settings_request defaults = {
		.caller = { r->account, (uint32_t)device, res->epoch }, .expect = 1
	};

	if (!admin_failed(r, res->status))
		admin_call(r, ROUTER_BY_KEY, contact_set_settings(&defaults, on_protected));
}

void admin_account_protect(struct admin_req *r)
{
	struct account_get_request req = { 0 };
	uint64_t device;

	if (!admin_require_account(r) || !admin_require_uint(r, "device", 1, UINT32_MAX, &device))
		return;
	req.account = r->account;
	req.device = (uint32_t)device;
	admin_call(r, ROUTER_BY_KEY, account_get(&req, on_device_read));
}
