/* The admin command account-protect gives an account the default privacy settings, unless it
 * already has settings. An account that account-add created has none, and accepts messages from
 * all senders alike. With settings, messages from non-contacts arrive as message requests. */
#include "base/assert.h"
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "services/account/contact.h"

static void on_protected(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	gateway_invalidate_contacts(r->env->gateway, r->account);
	if (!admin_finish_call(r, err, res))
		return;
	if (res->status && res->status != ST_IF_MATCH)
		admin_fail_status(r, res->status);
	else
		admin_ok(r, NULL);
}

void admin_account_protect(struct admin_req *r)
{
	/* A device has epoch 1 until it is revoked. `expect` 1 means "only if absent". */
	const struct contact_cmd defaults = { .op = CONTACT_SETTINGS, .epoch = 1, .expect = 1 };
	struct buf bytes = BUF_INIT;
	struct router_call *c;
	uint64_t device;

	if (!admin_require_account(r) || !admin_require_uint(r, "device", 1, UINT32_MAX, &device))
		return;
	c = admin_new_call(r, on_protected);
	if (!c)
		return;
	contact_encode(&bytes, &defaults);
	if (router_append_body(c->router, c, bytes.data, bytes.len)) {
		admin_finish_call(r, ERR_UNAVAILABLE, NULL);
	} else {
		c->cmd = (struct cmd){ .type = CMD_CONTACT,
				       .account = r->account,
				       .device = (uint32_t)device,
				       .bytes = c->body.data,
				       .bytes_len = (uint32_t)c->body.len };
		AZ(router_propose(c->router, c));
	}
	buf_release(&bytes);
}
