/* The admin command account-protect gives an account the default privacy settings, unless it
 * already has settings. An account that account-add created has none, and accepts messages from
 * all senders alike. With settings, messages from non-contacts arrive as message requests. */
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "services/contact/contact.h"

static void on_protected(void *arg, const struct contact_set_settings_response *res)
{
	struct admin_req *r = arg;

	gateway_invalidate_contacts(r->env->gateway, r->account);
	if (res->status == ST_IF_MATCH || !admin_failed(r, res->status))
		admin_ok(r, NULL);
}

void admin_account_protect(struct admin_req *r)
{
	/* A device has epoch 1 until it is revoked. `expect` 1 means "only if absent". */
	struct contact_set_settings_request defaults = { .caller.epoch = 1, .expect = 1 };
	uint64_t device;

	if (!admin_require_account(r) || !admin_require_uint(r, "device", 1, UINT32_MAX, &device))
		return;
	defaults.caller.account = r->account;
	defaults.caller.device = (uint32_t)device;
	admin_call(r, ROUTER_BY_KEY, contact_set_settings(&defaults, on_protected));
}
