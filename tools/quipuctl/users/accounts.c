/* The quipuctl commands that manage accounts, devices and tokens. */
#include "base/timestamp.h"
#include "gateway/auth/token.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

static struct options {
	uint64_t ttl_s;
	bool permanent, lost;
	const char *hold_name;
} opt;

static int ctl_account_show(struct ctl *c)
{
	struct table t;
	json_t *o, *d;
	uint64_t id;
	size_t i;
	int rv;

	rv = ctl_find_account(c, c->args[0], &id) ?:
		     ctl_call(c,
			      json_pack("{s:s,s:o}", "command", "account", "account",
					ctl_account_json(id)),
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

static int ctl_account_add(struct ctl *c)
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

static int ctl_account_hold(struct ctl *c)
{
	uint64_t id;
	bool on;
	int rv;

	if (strcmp(c->args[1], "on") && strcmp(c->args[1], "off"))
		return cli_usage_error("expected \"on\" or \"off\" after the account");
	if ((rv = ctl_find_account(c, c->args[0], &id)))
		return rv;
	on = !strcmp(c->args[1], "on");
	return ctl_execute(c,
			   json_pack("{s:s,s:o,s:b,s:s*,s:s*}", "command", "account-hold",
				     "account", ctl_account_json(id), "on", on, "name",
				     opt.hold_name, "reason", c->reason),
			   on ? "placed the hold in all shards" : "released the hold");
}

/* Appends the holds of all pages to `holds`. */
static int fetch_holds(struct ctl *c, json_t *holds)
{
	json_t *first = NULL, *page;

	do {
		int rv = ctl_call(
			c, json_pack("{s:s,s:o*}", "command", "account-holds", "first", first),
			&page);

		if (rv)
			return rv;
		json_array_extend(holds, json_object_get(page, "holds"));
		first = json_incref(json_object_get(page, "next"));
		json_decref(page);
	} while (first);
	return CTL_OK;
}

static void print_holds(const json_t *holds)
{
	char placed[TIMESTAMP_SIZE];
	struct table t;
	json_t *hold;
	size_t i;

	table_init(&t, "account name placed reason");
	json_array_foreach(holds, i, hold) {
		table_cell(&t, "%s", ctl_string(hold, "account"));
		table_cell(&t, "%s", ctl_string(hold, "name"));
		table_cell(&t, "%s", timestamp_format(placed, ctl_uint(hold, "placed_ms")));
		table_cell(&t, "%s", ctl_string(hold, "reason"));
	}
	table_print(&t, stdout);
}

static int ctl_account_holds(struct ctl *c)
{
	json_t *holds = json_array();
	int rv = fetch_holds(c, holds);

	if (!rv && c->json)
		return ctl_print_json(json_pack("{s:o}", "holds", holds));
	if (!rv)
		print_holds(holds);
	json_decref(holds);
	return rv;
}

/* --lost accepts any ID, so a typing error would otherwise look like a success. */
static bool print_if_unknown(const json_t *o)
{
	const char *unknown = json_string_value(json_object_get(o, "unknown"));

	if (unknown)
		printf("the cluster had no such %s, so check the arguments for typing errors; the "
		       "restriction applies if a restore has lost it\n",
		       unknown);
	return unknown != NULL;
}

static void print_erased(const json_t *o)
{
	if (!print_if_unknown(o))
		puts("erased the account; its messages and files will be deleted in the "
		     "background, except while a hold keeps them");
}

static int ctl_account_erase(struct ctl *c)
{
	uint64_t id;

	if (!opt.permanent)
		return cli_usage_error(
			"erasing an account cannot be undone: confirm with --permanent");
	if (!ctl_parse_account(c->args[0], &id))
		return CTL_USAGE;
	return ctl_show(c,
			json_pack("{s:s,s:o,s:b}", "command", "account-erase", "account",
				  ctl_account_json(id), "lost", opt.lost),
			print_erased);
}

static int change_device(struct ctl *c, bool add)
{
	uint64_t id, device = 0;
	json_t *o, *request;
	int rv;

	if (!add && !ctl_parse_number("DEVICE", c->args[1], 1, UINT32_MAX, &device))
		return CTL_USAGE;
	if (opt.lost && *c->args[0] == '+')
		return cli_usage_error(
			"--lost requires an account ID, because the restore may have "
			"given the number back to an earlier owner");
	if ((rv = ctl_find_account(c, c->args[0], &id)))
		return rv;
	request = json_pack("{s:s,s:o}", "command", add ? "device-add" : "device-remove", "account",
			    ctl_account_json(id));
	if (!add)
		json_object_set_new(request, "device", json_integer((json_int_t)device));
	if (opt.lost)
		json_object_set_new(request, "lost", json_true());
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	if (add)
		printf("%" PRIu64 "\n", ctl_uint(o, "device"));
	else if (!print_if_unknown(o))
		printf("removed device %" PRIu64 "\n", device);
	json_decref(o);
	return CTL_OK;
}

static int ctl_device_add(struct ctl *c)
{
	return change_device(c, true);
}

static int ctl_device_remove(struct ctl *c)
{
	return change_device(c, false);
}

static int ctl_token(struct ctl *c)
{
	uint64_t account, device;
	json_t *o;
	int rv;

	if (!ctl_parse_number("DEVICE", c->args[1], 1, UINT32_MAX, &device))
		return CTL_USAGE;
	if ((rv = ctl_find_account(c, c->args[0], &account)))
		return rv;
	rv = ctl_call(c, ctl_token_request(account, device, opt.ttl_s), &o);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(o);
	puts(ctl_string(o, "token"));
	json_decref(o);
	return CTL_OK;
}

static const struct cli_option option_table[] = {
	{ "ttl", 't', "SECONDS", "Lifetime of the token (default: 600).",
	  CLI_NUMBER(struct options, ttl_s, 1, TOKEN_TTL_MAX_S) },
	{ "name", 0, "NAME", "Name of the hold, such as a case number (default: default).",
	  CLI_STRING(struct options, hold_name) },
	{ "permanent", 0, NULL, "Confirm that the erasure cannot be undone (required).",
	  CLI_FLAG(struct options, permanent) },
	{ "lost", 0, NULL,
	  "Apply even if a restore has lost the account or device, so that it cannot return.",
	  CLI_FLAG(struct options, lost) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "account", "", "Create, inspect and erase accounts",
	  .description = "An account ID consists of 16 hexadecimal digits." },
	{ "account add", "[ID]", "Create an account and print its ID", RUN(ctl_account_add),
	  .description = "ID consists of 16 hexadecimal digits and is random by default.",
	  .example = "quipuctl account add" },
	{ "account show", "ACCOUNT", "Show an account's shard, inbox range and devices",
	  RUN(ctl_account_show),
	  .description = "The records in an inbox are numbered from 1. \"oldest\" and \"end\" "
			 "delimit those that are still stored.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl account show 1f0c6a52d93be470" },
	{ "account hold", "ACCOUNT on|off", "Place or release a legal hold on an account",
	  RUN(ctl_account_hold), .options = "name",
	  .description =
		  "A hold keeps what the account has received, sent and uploaded, even after "
		  "it has expired or been erased. \"on\" places the hold and stores --reason "
		  "with it, and \"off\" releases it. An account can have several holds with "
		  "different names.\n" ABOUT_ACCOUNT,
	  .example =
		  "quipuctl account hold 1f0c6a52d93be470 on --name case-4711 --reason Subpoena" },
	{ "account holds", "", "List the legal holds", RUN(ctl_account_holds),
	  .example = "quipuctl account holds" },
	{ "account erase", "ACCOUNT", "Permanently delete an account's devices and inbox",
	  RUN(ctl_account_erase), .options = "permanent lost",
	  .description = "Requires --permanent. The account's stored messages are deleted in "
			 "the background. A hold defers that until it is released.\n"
			 "ACCOUNT is an account ID. A phone number is not accepted, because it can "
			 "pass to another account.",
	  .example = "quipuctl account erase 1f0c6a52d93be470 --permanent" },
	{ "token", "ACCOUNT DEVICE", "Issue an access token for a device", RUN(ctl_token),
	  .options = "ttl",
	  .description =
		  "Prints a token with which the device can connect to a gateway.\n" ABOUT_ACCOUNT
		  " " ABOUT_DEVICE,
	  .example = "quipuctl token 1f0c6a52d93be470 1 --ttl 3600" },
	{ "device", "", "Add and remove an account's devices", .handler = NULL },
	{ "device add", "ACCOUNT", "Add a device to an account and print its number",
	  RUN(ctl_device_add), .description = ABOUT_ACCOUNT,
	  .example = "quipuctl device add 1f0c6a52d93be470" },
	{ "device remove", "ACCOUNT DEVICE", "Remove a device and close its connections",
	  RUN(ctl_device_remove), .options = "lost",
	  .description =
		  "The device's encryption keys are revoked when the account's "
		  "primary device next starts, or within an hour if that is connected. "
		  "Only a new registration revokes the keys of the primary device.\n" ABOUT_ACCOUNT
		  " " ABOUT_DEVICE,
	  .example = "quipuctl device remove 1f0c6a52d93be470 2" },
	{ 0 },
};

const struct ctl_module ctl_accounts_module = { command_table, option_table, &opt };
