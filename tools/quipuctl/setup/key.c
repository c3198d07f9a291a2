/* quipuctl key: replaces a key that cannot be rotated, after it has been lost. */
#include "tools/quipuctl/common/module.h"

#define CONSEQUENCES                                                                          \
	"Every user gets a security alert, and must run \"quipu monitor reset\". With a new " \
	"log.key, auditors and witnesses need the new key. With a new number.key, no phone "  \
	"number leads to its account any more."

static struct options {
	bool alert_users;
} opt;

static int ctl_key_accept(struct ctl *c)
{
	if (!opt.alert_users)
		return cli_usage_error("restore the old key if you can. " CONSEQUENCES
				       " Confirm with --alert-users");
	return ctl_execute(c,
			   json_pack("{s:s,s:s,s:s}", "command", "key-accept", "file", c->args[0],
				     "key_id", c->args[1]),
			   "accepted the key; ask your users to run \"quipu monitor reset\"");
}

static const struct cli_option option_table[] = {
	{ "alert-users", 0, NULL, "Confirm that every user gets a security alert (required).",
	  CLI_FLAG(struct options, alert_users) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "key", "", "Replace a lost log.key or number.key",
	  .description = "The cluster records both keys when it first uses them. A process with "
			 "another key refuses key lookups and registrations." },
	{ "key accept", "FILE ID", "Make the cluster use a new key in place of a lost one",
	  RUN(ctl_key_accept), .options = "alert-users",
	  .description = CONSEQUENCES "\nFILE is log.key or number.key. ID is that of the new key, "
				      "from \"quipuctl doctor\" or the log event wrong_key.",
	  .example = "quipuctl key accept log.key 9438143ef24fbc35 --alert-users" },
	{ 0 },
};

const struct ctl_module ctl_key_module = { command_table, option_table, &opt };
