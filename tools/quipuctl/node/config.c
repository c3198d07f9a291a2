/* quipuctl config and reload: the settings, certificates and keys of a running node. */
#include "tools/quipuctl/common/fields.h"
#include "tools/quipuctl/common/module.h"

static int ctl_config(struct ctl *c)
{
	return ctl_show_fields(c, "config", "config");
}

static int ctl_reload(struct ctl *c)
{
	return ctl_execute(c, ctl_request("reload"), "reloaded the certificates and keys");
}

static const struct cli_command command_table[] = {
	{ "config", "", "Show the settings of a running node", RUN_ON(CTL_EACH_NODE, ctl_config),
	  .example = "quipuctl config" },
	{ "reload", "", "Reload certificates and keys", RUN_ON(CTL_EACH_NODE, ctl_reload),
	  .description = "Equivalent to sending SIGHUP to the node. With a context, reloads all "
			 "log nodes.",
	  .example = "quipuctl reload" },
	{ 0 },
};

const struct ctl_module ctl_config_module = { .commands = command_table };
