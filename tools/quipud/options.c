/* Builds quipud's configuration from its file, the environment and the command line. */
#include "tools/quipud/options.h"

#include "services/witness/witness.h"
#include "tools/lib/cli.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define OVERRIDES_MAX 64
#define SETTING_NAME_MAX 128

/* A setting from the command line. It is applied after the configuration file has been read. */
struct override {
	char name[SETTING_NAME_MAX];
	const char *value;
};

struct options {
	const char *config;
	struct override overrides[OVERRIDES_MAX];
	unsigned n_overrides;
	bool check, print, list, list_all;
};

/* `name` ends at its first '=', if it has one. */
static int add_override(struct options *o, const char *name, const char *value, struct err *e)
{
	struct override *next;

	if (o->n_overrides == OVERRIDES_MAX)
		return err_set(e, ERR_INVALID, "cannot override more than %d settings",
			       OVERRIDES_MAX);
	next = &o->overrides[o->n_overrides++];
	snprintf(next->name, sizeof next->name, "%.*s", (int)strcspn(name, "="), name);
	next->value = value;
	return 0;
}

static int parse_set(void *options, const char *assignment, struct err *e)
{
	const char *equals = strchr(assignment, '=');

	if (!equals)
		return err_set(e, ERR_INVALID, "expected NAME=VALUE");
	return add_override(options, assignment, equals + 1, e);
}

static int parse_data(void *options, const char *dir, struct err *e)
{
	return add_override(options, "node.data", dir, e);
}

static int parse_listen(void *options, const char *address, struct err *e)
{
	return add_override(options, "gateway.listen", address, e);
}

static int parse_roles(void *options, const char *roles, struct err *e)
{
	return add_override(options, "node.roles", roles, e);
}

static int parse_join(void *options, const char *value, struct err *e)
{
	(void)value;
	return add_override(options, "node.join", "yes", e);
}

static const struct cli_option option_table[] = {
	{ "config", 'c', "FILE", "Read settings from this INI file. Unknown keys are errors.",
	  CLI_STRING(struct options, config) },
	{ "data", 'd', "DIR", "Data directory (sets node.data).", CLI_CUSTOM(parse_data) },
	{ "listen", 'l', "ADDR:PORT", "Address for client connections (sets gateway.listen).",
	  CLI_CUSTOM(parse_listen) },
	{ "roles", 0, "LIST",
	  "Roles of this process: log, gateway, push and media (sets node.roles). Default: all.",
	  CLI_CUSTOM(parse_roles) },
	{ "set", 's', "NAME=VALUE", "Override any setting. May be repeated.",
	  CLI_CUSTOM(parse_set) },
	{ "join", 0, NULL,
	  "Join an existing cluster if the data directory is empty (sets node.join).",
	  CLI_CUSTOM(parse_join) },
	{ "check-config", 0, NULL, "Validate the configuration and exit.",
	  CLI_FLAG(struct options, check) },
	{ "print-config", 0, NULL,
	  "Print the effective configuration, including defaults, and exit.",
	  CLI_FLAG(struct options, print) },
	{ "list-settings", 0, NULL, "Describe the basic settings and exit.",
	  CLI_FLAG(struct options, list) },
	{ "list-all-settings", 0, NULL, "Describe all settings and exit.",
	  CLI_FLAG(struct options, list_all) },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipud",
	.summary = "Run a Quipu server",
	.description =
		"Runs the log, gateway, push and media roles, or some of them. By "
		"default it is a single node that listens on 127.0.0.1:8080 and stores "
		"its data in ./data. A process without the log role stores nothing, and finds "
		"its cluster through the setting peers.seeds.\n"
		"Options override environment variables of the form QUIPU_SECTION_KEY, "
		"which override the configuration file. SIGTERM and SIGINT shut the "
		"server down gracefully. SIGHUP reloads certificates and keys.",
	.example = "quipud --data /var/lib/quipu\n"
		   "quipud --roles gateway --config worker.conf\n"
		   "quipud --config node1.conf --set node.loglevel=debug",
	.exit_status = "0 The server shut down gracefully.\n"
		       "1 The configuration is invalid, or the server could not start.\n"
		       "2 The command line is invalid.\n"
		       "3 A fatal storage error occurred.\n"
		       "4 A second signal forced an immediate shutdown.",
	.options = option_table,
};

static int load_config(struct conf *conf, const struct options *o, struct err *e)
{
	struct witness_config witnesses;
	int rv = conf_load(conf, o->config, e);

	for (unsigned i = 0; !rv && i < o->n_overrides; i++)
		rv = conf_set(conf, o->overrides[i].name, o->overrides[i].value, e);
	if (!rv)
		rv = conf_check(conf, e);
	return rv ? rv : witness_config_parse(&witnesses, conf, e);
}

/* Loading stops at the first invalid setting, possibly before node.log_format. The environment
 * and the command line are searched again, so that the error has the requested format. */
static void select_log_format(const struct conf *conf, const struct options *o)
{
	const char *format = getenv("QUIPU_NODE_LOG_FORMAT");

	for (unsigned i = 0; i < o->n_overrides; i++)
		if (strcmp(o->overrides[i].name, "node.log_format") == 0)
			format = o->overrides[i].value;
	if (strcmp(format ? format : conf->node.log_format, "json") == 0)
		log_set_format(LOG_FORMAT_JSON);
}

void options_load(struct conf *conf, int argc, char **argv)
{
	struct options o = { 0 };
	struct err e = { 0 };
	int rv;

	cli_parse(&program, argc, argv, &o);
	if (o.list || o.list_all) {
		conf_help(stdout, o.list_all);
		if (!o.list_all)
			puts("\nRun \"quipud --list-all-settings\" for the other settings.");
		exit(EXIT_SUCCESS);
	}
	rv = load_config(conf, &o, &e);
	select_log_format(conf, &o);
	if (rv) {
		log_exit_reason("quipud", e.msg);
		exit(EXIT_FAILURE);
	}
	if (o.print)
		conf_print(conf, stdout);
	if (o.check)
		puts("the configuration is valid");
	if (o.print || o.check)
		exit(EXIT_SUCCESS);
}
