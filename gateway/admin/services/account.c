/* Admin commands that create accounts, add and remove their devices, and issue access tokens. */
#include "base/proto/phone_number.h"
#include "gateway/admin/commands.h"
#include "gateway/auth/token.h"
#include "gateway/auth/verification_token.h"
#include "gateway/gateway.h"
#include "services/account/account.h"
#include "services/auth/auth.h"

struct account_request {
	uint32_t device;   /* of r->account, or 0 */
	bool generated_id; /* account-add chose r->account at random */
};

static struct account_request *request_of(struct admin_req *r)
{
	return admin_state(r, sizeof(struct account_request));
}

/* Only the creation of an account with a generated ID is safe to retry. */
static struct router_call *propose_command(struct admin_req *r, struct op_call op)
{
	struct router_call *c = admin_call(r, ROUTER_BY_KEY, op);

	if (c)
		c->at_most_once = !request_of(r)->generated_id;
	return c;
}

static void query_account(struct admin_req *r,
			  void (*cb)(void *, const struct account_get_response *))
{
	struct account_get_request req = { .account = r->account, .device = request_of(r)->device };

	admin_call(r, ROUTER_BY_KEY, account_get(&req, cb));
}

static void on_account_added(struct router_call *c, int err, const struct fsm_result *res)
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
	else if (propose_command(r, account_add(&(struct account_add_request){ r->account }, NULL)))
		r->call->cb = on_account_added;
}

static void on_device_added(void *arg, const struct device_add_response *res)
{
	struct admin_req *r = arg;

	if (!admin_failed(r, res->status))
		admin_ok(r,
			 json_pack("{s:o,s:I,s:I}", "account", admin_id_json(r->account), "device",
				   (json_int_t)res->device, "epoch", (json_int_t)res->epoch));
}

void admin_device_add(struct admin_req *r)
{
	if (admin_require_account(r))
		propose_command(
			r, device_add(&(struct device_add_request){ r->account }, on_device_added));
}

/* `unknown` names what the shard did not have, or is NULL. */
static void finish_removal(struct admin_req *r, int status, const char *unknown)
{
	if (!admin_failed(r, status))
		admin_ok(r,
			 json_pack("{s:o,s:I,s:s*}", "account", admin_id_json(r->account), "device",
				   (json_int_t)request_of(r)->device, "unknown", unknown));
}

static void on_device_removed(void *r, const struct device_remove_response *res)
{
	finish_removal(r, res->status, NULL);
}

static void on_removal_repeated(void *r, const struct removal_repeat_response *res)
{
	finish_removal(r, res->status == ST_EXISTS ? ST_OK : res->status,
		       !res->had_account ? "account" :
		       !res->had_device	 ? "device" :
					   NULL);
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
	struct device_remove_request req;
	struct removal_repeat_request lost;

	if (!require_device(r))
		return;
	req = (struct device_remove_request){ r->account, request_of(r)->device, 0 };
	lost = (struct removal_repeat_request){ .account = req.account, .device = req.device };
	if (!json_is_true(json_object_get(r->in, "lost")))
		propose_command(r, device_remove(&req, on_device_removed));
	else if (req.device > INT32_MAX)
		admin_fail(r, "bad-request",
			   "cannot remove the device: its number exceeds 2^31 - 1");
	else
		propose_command(r, removal_repeat(&lost, on_removal_repeated));
}

static void on_account_read(void *arg, const struct account_get_response *res)
{
	struct admin_req *r = arg;
	json_t *o, *devices;
	unsigned i;

	if (admin_failed(r, res->status))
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

static void on_number_found(void *arg, const struct auth_find_number_response *res)
{
	struct admin_req *r = arg;

	r->account = res->account;
	if (res->status == ST_NOT_FOUND)
		admin_fail(r, "not-found", "no account has this phone number");
	else if (!admin_failed(r, res->status))
		query_account(r, on_account_read);
}

static void find_number(struct admin_req *r, const char *text)
{
	const struct verification_key *key = gateway_number_key(r->env->gateway);
	struct auth_find_number_request req;
	struct phone_number number;
	const char *cause = !key ? "registration by phone number is disabled on this node" :
			    text ? phone_number_parse(&number, text) :
				   "it is not a string";

	if (cause) {
		admin_fail(r, "bad-request", "cannot look up the phone number: %s", cause);
		return;
	}
	verification_number_tag(key, number.digits, req.tag);
	admin_call(r, ROUTER_BY_KEY, auth_find_number(&req, on_number_found));
}

void admin_account(struct admin_req *r)
{
	const json_t *number = json_object_get(r->in, "number");

	if (number)
		find_number(r, json_string_value(number));
	else if (admin_require_account(r))
		query_account(r, on_account_read);
}

/* ---- Tokens ------------------------------------------------------------------------------ */

static void respond_with_token(struct admin_req *r, uint32_t epoch, bool sole)
{
	const json_t *ttl = json_object_get(r->in, "ttl");
	uint64_t seconds = ttl ? (uint64_t)json_integer_value(ttl) : TOKEN_TTL_S;
	struct token_claims c = {
		.account = r->account, .device = request_of(r)->device, .epoch = epoch, .sole = sole
	};
	struct buf b = BUF_INIT;

	c.issued_s = clock_wall_ms(r->env->clock) / 1000;
	c.expires_s = c.issued_s + seconds;
	token_create(gateway_token_keys(r->env->gateway), &c, r->env->rand, &b);
	admin_ok(r, json_pack("{s:s%,s:I}", "token", (const char *)b.data, b.len, "expires_s",
			      (json_int_t)c.expires_s));
	buf_release(&b);
}

static void on_device_epoch(void *arg, const struct account_get_response *res)
{
	struct admin_req *r = arg;

	if (!admin_failed(r, res->status))
		respond_with_token(r, res->epoch, res->n_devices == 1);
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
		respond_with_token(r, (uint32_t)n, false);
}
