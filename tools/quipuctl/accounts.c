/* Commands that manage accounts, devices and tokens. */
#include "base/rand.h"
#include "gateway/auth/token.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

bool ctl_parse_account(const char *s, uint64_t *id)
{
	*id = strtoull(s, NULL, 16);
	if (*id && strlen(s) == 16 && strspn(s, "0123456789abcdef") == 16)
		return true;
	cli_usage_error("invalid account ID \"%s\": expected 16 hexadecimal digits", s);
	return false;
}

int ctl_account_show(struct ctl *c)
{
	struct table t;
	json_t *o, *d;
	uint64_t id;
	size_t i;
	int rv;

	if (!ctl_parse_account(c->args[0], &id))
		return CTL_USAGE;
	rv = ctl_call(c,
		      json_pack("{s:s,s:o}", "command", "account", "account", ctl_account_json(id)),
		      &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	table_init(&t, "account shard oldest end devices");
	table_cell(&t, "%s", ctl_string(o, "account"));
	table_cell(&t, "%" PRIu64, ctl_uint(o, "shard"));
	table_cell(&t, "%" PRIu64, ctl_uint(o, "oldest"));
	table_cell(&t, "%" PRIu64, ctl_uint(o, "end"));
	{
		char list[256] = "";
		size_t n = 0;

		json_array_foreach(json_object_get(o, "devices"), i, d)
			n += (size_t)snprintf(list + n, sizeof list - n, "%s%" JSON_INTEGER_FORMAT,
					      n ? "," : "", json_integer_value(d));
		table_cell(&t, "%s", n ? list : "none");
	}
	table_print(&t, stdout);
	json_decref(o);
	return CTL_OK;
}

int ctl_account_add(struct ctl *c)
{
	json_t *o, *request;
	uint64_t id = 0;
	int rv;

	if (c->n_args && !ctl_parse_account(c->args[0], &id))
		return CTL_USAGE;
	request = ctl_request("account-add");
	if (id)
		json_object_set_new(request, "id", ctl_account_json(id));
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	puts(ctl_string(o, "id"));
	json_decref(o);
	return CTL_OK;
}

static int change_device(struct ctl *c, bool add)
{
	uint64_t id, device = 0;
	json_t *o, *request;
	int rv;

	if (!ctl_parse_account(c->args[0], &id) ||
	    (!add && !ctl_parse_number("DEVICE", c->args[1], 1, UINT32_MAX, &device)))
		return CTL_USAGE;
	request = json_pack("{s:s,s:o}", "command", add ? "device-add" : "device-remove", "account",
			    ctl_account_json(id));
	if (!add)
		json_object_set_new(request, "device", json_integer((json_int_t)device));
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	if (add)
		printf("%" PRIu64 "\n", ctl_uint(o, "device"));
	else
		printf("removed device %" PRIu64 "\n", device);
	json_decref(o);
	return CTL_OK;
}

int ctl_device_add(struct ctl *c)
{
	return change_device(c, true);
}

int ctl_device_remove(struct ctl *c)
{
	return change_device(c, false);
}

json_t *ctl_token_request(uint64_t account, uint64_t device, uint64_t ttl_s)
{
	json_t *request = json_pack("{s:s,s:o,s:I}", "command", "token", "account",
				    ctl_account_json(account), "device", (json_int_t)device);

	if (ttl_s)
		json_object_set_new(request, "ttl", json_integer((json_int_t)ttl_s));
	return request;
}

int ctl_token(struct ctl *c)
{
	uint64_t account, device;
	json_t *o;
	int rv;

	if (!ctl_parse_account(c->args[0], &account) ||
	    !ctl_parse_number("DEVICE", c->args[1], 1, UINT32_MAX, &device))
		return CTL_USAGE;
	rv = ctl_call(c, ctl_token_request(account, device, c->ttl_s), &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	puts(ctl_string(o, "token"));
	json_decref(o);
	return CTL_OK;
}

/* Edits the key file directly, because all gateways must use copies of the same file. */
static int change_token_keys(struct ctl *c, enum token_step step)
{
	static const char *const names[] = { "add", "switch", "retire" };
	static const char *const messages[] = {
		"Added a new key, which does not sign tokens yet.",
		"The newest key now signs tokens. Tokens signed by older keys remain "
		"valid.",
		"Removed all keys except the signing key.",
	};
	struct err e = { 0 };
	int rv = token_keys_rotate(c->args[0], step, &rand_real, &e);

	if (rv)
		return ctl_fail(c, rv, "rejected", &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s}", "ok", 1, "step", names[step]));
	printf("%s\nCopy the file to all nodes and run `quipuctl reload` on each.%s\n",
	       messages[step],
	       step == TOKEN_KEYS_SWITCH ?
		       "\n"
		       "Wait until all older tokens have expired before you retire the old "
		       "keys." :
		       "");
	return CTL_OK;
}

int ctl_token_keys_add(struct ctl *c)
{
	return change_token_keys(c, TOKEN_KEYS_ADD);
}

int ctl_token_keys_switch(struct ctl *c)
{
	return change_token_keys(c, TOKEN_KEYS_SWITCH);
}

int ctl_token_keys_retire(struct ctl *c)
{
	return change_token_keys(c, TOKEN_KEYS_RETIRE);
}
