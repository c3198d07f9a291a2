/* The admin command "accounts-provision": creates many accounts with one device each. The whole
 * request is one operator action, which makes it several times cheaper than single commands. */
#include "base/alloc.h"
#include "gateway/admin/commands.h"
#include "services/account/account.h"

#include <stdlib.h>

#define PROVISION_MAX 200 /* IDs that fit into ADMIN_LINE_MAX */

struct provision {
	struct router_call *calls[PROVISION_MAX]; /* NULL unless in flight */
	size_t pending;
	json_t *created;
};

struct provision_call {
	size_t index; /* in provision.calls, and in the request's "ids" */
};

static void cancel_calls(struct admin_req *r)
{
	struct provision *p = r->state;

	for (size_t i = 0; i < PROVISION_MAX; i++)
		if (p->calls[i])
			router_cancel(r->env->router, p->calls[i]);
	json_decref(p->created);
	free(p);
}

static void respond_if_done(struct admin_req *r)
{
	struct provision *p = r->state;

	if (!p->pending)
		admin_ok(r, json_pack("{s:O}", "created", p->created));
}

static void on_result(struct router_call *c, int err, const struct fsm_result *res);

static void propose(struct admin_req *r, size_t i, struct op_call op)
{
	struct provision *p = r->state;
	struct router_call *c = p->calls[i] = router_alloc(r->env->router);

	if (!c)
		return;
	c->cb = on_result;
	c->arg = r;
	ROUTER_STATE(c, provision_call)->index = i;
	c->at_most_once = true;
	if (router_start(r->env->router, c, op)) {
		router_free(r->env->router, c);
		p->calls[i] = NULL;
	} else {
		p->pending++;
	}
}

static void on_result(struct router_call *c, int err, const struct fsm_result *res)
{
	struct admin_req *r = c->arg;
	struct provision *p = r->state;
	bool ok = !err && !res->status, needs_device = c->op.op == &account_add_op;
	uint64_t account = c->id;
	size_t i = ROUTER_STATE(c, provision_call)->index;

	router_free(r->env->router, c);
	p->calls[i] = NULL;
	p->pending--;
	if (ok && needs_device)
		propose(r, i, device_add(&(struct device_add_request){ account }, NULL));
	else if (ok)
		json_array_append(p->created, json_array_get(json_object_get(r->in, "ids"), i));
	respond_if_done(r);
}

void admin_accounts_provision(struct admin_req *r)
{
	const json_t *list = json_object_get(r->in, "ids");
	size_t n = json_array_size(list);
	bool valid = n && n <= PROVISION_MAX;
	uint64_t ids[PROVISION_MAX];
	struct provision *p;

	for (size_t i = 0; valid && i < n; i++)
		valid = admin_parse_id(json_array_get(list, i), &ids[i]) && !(ids[i] >> 63);
	if (!valid) {
		admin_fail(r, "bad-request", "\"ids\" must list 1 to %d account IDs",
			   PROVISION_MAX);
		return;
	}
	r->state = p = xcalloc(1, sizeof *p);
	r->cleanup = cancel_calls;
	p->created = json_array();
	for (size_t i = 0; i < n; i++)
		propose(r, i, account_add(&(struct account_add_request){ ids[i] }, NULL));
	respond_if_done(r);
}
