/* Admin commands that create accounts, add and remove their devices, and issue access tokens. */
#include "base/assert.h"
#include "gateway/admin/commands.h"
#include "gateway/auth/token.h"
#include "gateway/gateway.h"

#include <string.h>

struct account_request {
	uint32_t device;   /* of r->account, or 0 */
	bool generated_id; /* account-add chose r->account at random */
};

static struct account_request *request_of(struct admin_req *r)
{
	return admin_state(r, sizeof(struct account_request));
}

static void propose_command(struct admin_req *r, enum cmd_type type, router_cb *cb)
{
	struct router_call *c = admin_new_call(r, cb);

	if (!c)
		return;
	c->cmd.type = type;
	c->cmd.account = r->account;
	c->cmd.device = request_of(r)->device;
	/* Only the creation of an account with a generated ID is safe to retry. */
	c->at_most_once = !request_of(r)->generated_id;
	AZ(router_propose(r->env->router, c));
}

static void query_account(struct admin_req *r, router_cb *cb)
{
	struct router_call *c = admin_new_call(r, cb);

	if (!c)
		return;
	memset(&c->query, 0, sizeof c->query);
	c->query.type = QUERY_ACCOUNT;
	c->query.account = r->account;
	c->query.device = request_of(r)->device;
	router_query(r->env->router, c);
}

static void on_account_added(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	/* After a retry, ST_EXISTS means that an earlier attempt succeeded: a collision of 63
	 * random bits is negligible. */
	bool retried = request_of(r)->generated_id && c->attempts > 0;

	if (!admin_finish_call(r, err, res))
		return;
	if (res->status && !(res->status == ST_EXISTS && retried))
		admin_fail_status(r, res->status);
	else
		admin_ok(r, json_pack("{s:o}", "id", admin_id_json(r->account)));
}

void admin_choose_account_id(struct admin_req *r)
{
	uint64_t id = 0;

	if (json_object_get(r->in, "id"))
		return;
	while (!id)
		id = rand_u64(r->env->rand) >> 1;
	json_object_set_new(r->in, "id", admin_id_json(id));
	request_of(r)->generated_id = true;
}

void admin_account_add(struct admin_req *r)
{
	if (!admin_require_id(r, "id", &r->account))
		return;
	if (r->account >> 63)
		admin_fail(r, "bad-request",
			   "account IDs with the top bit set are reserved for groups");
	else
		propose_command(r, CMD_ACCOUNT_ADD, on_account_added);
}

static void on_device_added(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (admin_call_succeeded(r, err, res))
		admin_ok(r,
			 json_pack("{s:o,s:I,s:I}", "account", admin_id_json(r->account), "device",
				   (json_int_t)res->device, "epoch", (json_int_t)res->epoch));
}

void admin_device_add(struct admin_req *r)
{
	if (admin_require_account(r))
		propose_command(r, CMD_DEVICE_ADD, on_device_added);
}

static void on_device_removed(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (admin_call_succeeded(r, err, res))
		admin_ok(r, json_pack("{s:o,s:I}", "account", admin_id_json(r->account), "device",
				      (json_int_t)request_of(r)->device));
}

static bool require_device(struct admin_req *r)
{
	uint64_t device;

	if (!admin_require_account(r) || !admin_require_uint(r, "device", 1, UINT32_MAX, &device))
		return false;
	request_of(r)->device = (uint32_t)device;
	return true;
}

void admin_device_remove(struct admin_req *r)
{
	if (require_device(r))
		propose_command(r, CMD_DEVICE_REMOVE, on_device_removed);
}

static void on_account_read(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;
	json_t *o, *devices;
	unsigned i;

	if (!admin_call_succeeded(r, err, res))
		return;
	o = json_object();
	devices = json_array();
	json_object_set_new(o, "account", admin_id_json(r->account));
	admin_set_uint(o, "shard", res->shard);
	admin_set_uint(o, "end", res->inbox_end);
	admin_set_uint(o, "oldest", res->inbox_oldest);
	admin_set_uint(o, "n_devices", res->n_devices);
	for (i = 0; i < DEVICES_MAX && res->devices[i]; i++)
		json_array_append_new(devices, json_integer(res->devices[i]));
	json_object_set_new(o, "devices", devices);
	admin_ok(r, o);
}

void admin_account(struct admin_req *r)
{
	if (admin_require_account(r))
		query_account(r, on_account_read);
}

/* ---- Tokens ------------------------------------------------------------------------------ */

static void respond_with_token(struct admin_req *r, uint32_t epoch)
{
	const json_t *ttl = json_object_get(r->in, "ttl");
	uint64_t seconds = ttl ? (uint64_t)json_integer_value(ttl) : TOKEN_TTL_S;
	struct token_claims c = { .account = r->account,
				  .device = request_of(r)->device,
				  .epoch = epoch };
	struct buf b = BUF_INIT;

	c.issued_s = clock_wall_ms(r->env->clock) / 1000;
	c.expires_s = c.issued_s + seconds;
	token_create(gateway_token_keys(r->env->gateway), &c, r->env->rand, &b);
	admin_ok(r, json_pack("{s:s%,s:I}", "token", (const char *)b.data, b.len, "expires_s",
			      (json_int_t)c.expires_s));
	buf_release(&b);
}

static void on_device_epoch(struct router_call *c, int err, const struct result *res)
{
	struct admin_req *r = c->arg;

	if (admin_call_succeeded(r, err, res))
		respond_with_token(r, res->epoch);
}

void admin_token(struct admin_req *r)
{
	uint64_t n;

	if (!require_device(r))
		return;
	if (json_object_get(r->in, "ttl") && !admin_require_uint(r, "ttl", 1, TOKEN_TTL_MAX_S, &n))
		return;
	if (!json_object_get(r->in, "epoch"))
		query_account(r, on_device_epoch);
	else if (admin_require_uint(r, "epoch", 0, UINT32_MAX, &n))
		respond_with_token(r, (uint32_t)n);
}
