/* The quipuctl commands that grant, revoke and list auditor credentials. */
#include "base/alloc.h"
#include "base/crypto/secret.h"
#include "base/os/file.h"
#include "base/timestamp.h"
#include "tools/lib/duration.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/common/module.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define CREDENTIAL_FILE_MAX 256 /* bytes */

static struct options {
	const char *expires, *output;
} opt;

/* Formats a field that holds a Unix time in seconds. The next call overwrites the result. */
static const char *format_time(const json_t *o, const char *field)
{
	static char text[TIMESTAMP_SIZE];

	timestamp_format(text, ctl_uint(o, field) * 1000);
	return text;
}

static json_t *auditor_request(const char *command, const char *name)
{
	json_t *request = ctl_request(command);

	json_object_set_new(request, "name", json_string(name));
	return request;
}

/* Writes the credential to opt.output, and removes the secret from the response. */
static int save_credential(struct ctl *c, json_t *response)
{
	char *line = xasprintf("%s:%s\n", c->args[0], ctl_string(response, "secret"));
	char name[ADMIN_NAME_MAX];
	struct err e, revoke_error;
	json_t *revoked;
	int rv = secret_replace(opt.output, line, strlen(line), &e);

	free(line);
	json_object_del(response, "secret");
	if (!rv)
		return CTL_OK;
	/* The secret is lost, and the credential would block another attempt. */
	if (!ctl_try_call(c, auditor_request("auditor-revoke", c->args[0]), &revoked, name,
			  &revoke_error))
		json_decref(revoked);
	err_wrap(&e, "cannot save the credential");
	return ctl_fail_locally(c, "rejected", &e);
}

/* Only the credential goes to standard output, so that it can be redirected to a file. */
static void show_grant(const json_t *o)
{
	const json_t *minimum = json_object_get(o, "minimum_retention_s");

	if (opt.output)
		fprintf(stderr, "Wrote the credential to %s. ", opt.output);
	else
		printf("%s:%s\n", ctl_string(o, "name"), ctl_string(o, "secret"));
	fflush(stdout);
	fprintf(stderr, "The credential expires at %s.\n", format_time(o, "expires_s"));
	if (minimum && !json_integer_value(minimum))
		fputs("The minimum retention is 0, so delivered messages may be deleted before the "
		      "auditor reads them.\nTo keep them, run for example `quipuctl retention "
		      "minimum 30d`.\n",
		      stderr);
}

/* A grant succeeds only if the auditor's earlier credential is no longer valid. */
static bool may_write_output(const char *auditor)
{
	struct buf text = BUF_INIT;
	size_t n = strlen(auditor);
	struct err e;
	int rv = file_read_all(opt.output, CREDENTIAL_FILE_MAX, &text, &e);
	bool is_own = !rv && text.len > n && !memcmp(text.data, auditor, n) && text.data[n] == ':';

	secret_release(&text);
	return is_own || access(opt.output, F_OK) != 0;
}

static int ctl_auditor_grant(struct ctl *c)
{
	json_t *request, *o;
	uint64_t seconds = 0;
	int rv;

	if (opt.expires && !duration_parse(opt.expires, &seconds))
		return cli_usage_error("invalid value \"%s\" for --expires: expected a duration "
				       "such as 12h, 30d or 52w",
				       opt.expires);
	if (opt.output && !may_write_output(c->args[0])) {
		struct err e;

		err_set(&e, ERR_EXISTS,
			"cannot grant a credential: %s already exists, and is not "
			"a credential of %s",
			opt.output, c->args[0]);
		return ctl_fail_locally(c, "exists", &e);
	}
	request = auditor_request("auditor-grant", c->args[0]);
	if (seconds)
		json_object_set_new(request, "seconds", json_integer((json_int_t)seconds));
	rv = ctl_call(c, request, &o);
	if (rv)
		return rv;
	if (opt.output)
		rv = save_credential(c, o);
	if (!rv && c->json)
		return ctl_print_json(o);
	if (!rv)
		show_grant(o);
	json_decref(o);
	return rv;
}

static int ctl_auditor_revoke(struct ctl *c)
{
	return ctl_execute(c, auditor_request("auditor-revoke", c->args[0]),
			   "revoked the credential; all nodes reject it within 2 seconds");
}

static void show_auditors(const json_t *o)
{
	struct table t;
	json_t *auditor;
	size_t i;

	table_init(&t, "name state granted expires");
	json_array_foreach(json_object_get(o, "auditors"), i, auditor) {
		table_cell(&t, "%s", ctl_string(auditor, "name"));
		table_cell(&t, "%s", ctl_string(auditor, "state"));
		table_cell(&t, "%s", format_time(auditor, "granted_s"));
		table_cell(&t, "%s", format_time(auditor, "expires_s"));
	}
	table_print(&t, stdout);
}

static int ctl_auditor_list(struct ctl *c)
{
	return ctl_show(c, ctl_request("auditor-list"), show_auditors);
}

static const struct cli_option option_table[] = {
	{ "expires", 0, "DURATION",
	  "Lifetime of the credential, such as 12h, 90d or 52w (default: 30d).",
	  CLI_STRING(struct options, expires) },
	{ "output", 'o', "FILE",
	  "Write the credential to FILE, with mode 0600, instead of printing it. FILE must be new, "
	  "or hold an earlier credential of this auditor.",
	  CLI_STRING(struct options, output), .id = "credential-output" },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "auditor", "", "Grant and revoke read access to the message log",
	  .description = "An auditor can read all records, which show who wrote to whom and when, "
			 "but cannot decrypt messages." },
	{ "auditor grant", "NAME", "Create a credential for reading the message log",
	  RUN(ctl_auditor_grant), .options = "expires credential-output",
	  .description = "Prints the credential as NAME:SECRET, for quipu-audit and for Kafka "
			 "clients (SASL PLAIN). The secret cannot be shown again. NAME consists "
			 "of up to 32 letters, digits and characters of \"-_.@\".",
	  .example = "quipuctl auditor grant acme --expires 90d --output acme.credential" },
	{ "auditor revoke", "NAME", "Revoke an auditor's credential", RUN(ctl_auditor_revoke),
	  .description = "All nodes reject the credential within two seconds, also on open "
			 "connections.",
	  .example = "quipuctl auditor revoke acme" },
	{ "auditor list", "", "List the auditors and the expiry of their credentials",
	  RUN(ctl_auditor_list),
	  .description = "A credential is \"invalidated\" if it was granted before the latest "
			 "restore or unsafe recovery.",
	  .example = "quipuctl auditor list" },
	{ 0 },
};

const struct ctl_module ctl_auditor_module = { command_table, option_table, &opt };
