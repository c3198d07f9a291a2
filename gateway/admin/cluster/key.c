/* The admin command that replaces a lost key (gateway/routing/key_check.h). */
#include "base/proto/keylog.h"
#include "gateway/admin/commands.h"
#include "gateway/gateway.h"
#include "gateway/routing/key_check.h"

#include <string.h>

static void on_replaced(void *arg, const struct keys_log_replace_ids_response *res)
{
	struct admin_req *r = arg;

	if (admin_failed(r, res->status))
		return;
	key_check_update(gateway_key_check(r->env->gateway), &res->recorded);
	admin_ok(r, NULL);
}

void admin_key_accept(struct admin_req *r)
{
	const char *file = json_string_value(json_object_get(r->in, "file"));
	struct keys_log_replace_ids_request req = { 0 };
	bool is_log = file && !strcmp(file, "log.key");

	if (!is_log && (!file || strcmp(file, "number.key") != 0))
		admin_fail(r, "bad-request", "file must be log.key or number.key");
	else if (admin_require_id(r, "key_id", is_log ? &req.ids.log : &req.ids.number))
		admin_call(r, KEYLOG_SHARD, keys_log_replace_ids(&req, on_replaced));
}
