/* The quipuctl commands that set up users without phone numbers. They create the account through
 * the admin socket, and the user's directory through libquipu. */
#include "base/alloc.h"
#include "base/clock.h"
#include "base/os/addr.h"
#include "base/os/file.h"
#include "base/rand.h"
#include "client/quipu.h"
#include "client/quipu_identity.h"
#include "client/quipu_devices.h"
#include "gateway/auth/token.h"
#include "tools/quipuctl/common/module.h"
#include "tools/quipuctl/setup/files.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define INVITE_TTL_S (365 * 86400)
#define RETRY_MS 30000 /* per request, after transient errors */
#define GATEWAY_TIMEOUT_MS 15000
#define USER_NAME_MAX 63
#define CA_FILE_MAX (8u << 20)

static struct options {
	uint64_t ttl_s;
	struct cli_list gateways;
	bool node_gateways; /* `gateways` lacks those of the nodes */
	const char *home, *ca;
} opt = { .home = "./people" };

/* ---- Requests to the node ---------------------------------------------------------------- */

/* Creates the account. The caller chooses the ID, so a retry cannot create a second account. */
static int add_account(struct ctl *c, uint64_t id)
{
	uint64_t deadline_ms = clock_ms(&clock_real) + RETRY_MS;
	char name[ADMIN_NAME_MAX];
	struct err e;
	json_t *o;
	int rv, i;

	for (i = 0;; i++) {
		rv = ctl_try_call(c,
				  json_pack("{s:s,s:o}", "command", "account-add", "id",
					    ctl_account_json(id)),
				  &o, name, &e);
		if (!rv) {
			json_decref(o);
			return CTL_OK;
		}
		if (i && strcmp(name, "exists") == 0)
			return CTL_OK;
		if (!ctl_is_transient(name) || clock_ms(&clock_real) >= deadline_ms)
			return ctl_fail(c, rv, name, &e);
		ctl_poll_delay();
	}
}

/* Returns a device of the new account, or 0. Such a device can only come from an earlier
 * device-add request whose outcome was unknown. */
static uint64_t find_device(struct ctl *c, uint64_t id)
{
	char name[ADMIN_NAME_MAX];
	uint64_t device = 0;
	struct err e;
	json_t *o, *d;
	size_t i;

	if (ctl_try_call(
		    c,
		    json_pack("{s:s,s:o}", "command", "account", "account", ctl_account_json(id)),
		    &o, name, &e))
		return 0;
	json_array_foreach(json_object_get(o, "devices"), i, d)
		device = (uint64_t)json_integer_value(d);
	json_decref(o);
	return device;
}

static int add_device(struct ctl *c, uint64_t id, uint64_t *device)
{
	uint64_t deadline_ms = clock_ms(&clock_real) + RETRY_MS;
	char name[ADMIN_NAME_MAX];
	struct err e;
	json_t *o;
	int rv, i;

	for (i = 0;; i++) {
		if (i && (*device = find_device(c, id)) != 0)
			return CTL_OK;
		rv = ctl_try_call(c,
				  json_pack("{s:s,s:o}", "command", "device-add", "account",
					    ctl_account_json(id)),
				  &o, name, &e);
		if (!rv) {
			*device = ctl_uint(o, "device");
			json_decref(o);
			return CTL_OK;
		}
		if (!ctl_is_transient(name) || clock_ms(&clock_real) >= deadline_ms)
			return ctl_fail(c, rv, name, &e);
		ctl_poll_delay();
	}
}

/* Enables the limits on messages from non-contacts for the account. Uses the admin socket, so that
 * this works even if no gateway is reachable. */
static int protect_account(struct ctl *c, uint64_t id, uint64_t device)
{
	return ctl_call_retrying(c, RETRY_MS,
				 json_pack("{s:s,s:o,s:I}", "command", "account-protect", "account",
					   ctl_account_json(id), "device", (json_int_t)device),
				 NULL);
}

/* Appends the node's gateway to `urls`, unless clients would reject its certificate. */
static void add_node_gateway(struct admin_node *node, json_t *urls)
{
	char name[ADMIN_NAME_MAX], *address;
	struct addr gateway;
	json_t *status = NULL, *certs;
	struct err e;
	bool tls;
	bool found = !node->error.code &&
		     !admin_node_call(node, ctl_request("status"), &status, name, &e) &&
		     ctl_locate_gateway(node, status, &gateway);

	json_decref(status);
	if (!found ||
	    admin_node_call(node, json_pack("{s:s,s:s}", "command", "certs", "host", gateway.host),
			    &certs, name, &e))
		return;
	address = setup_join_address(gateway.host, gateway.port);
	tls = ctl_uint(certs, "gateway_expires") != 0;
	if (!tls || json_is_true(json_object_get(certs, "gateway_covers")))
		json_array_append_new(urls, json_sprintf("%s://%s", tls ? "wss" : "ws", address));
	else
		fprintf(stderr,
			"quipuctl: warning: omitting the gateway %s, because its certificate does "
			"not cover %s\n",
			address, gateway.host);
	free(address);
	json_decref(certs);
}

static bool is_departing(const json_t *node_list, uint64_t id)
{
	const json_t *row;
	size_t i;

	json_array_foreach(json_object_get(node_list, "nodes"), i, row)
		if (ctl_uint(row, "id") == id)
			return !strcmp(ctl_string(row, "state"), "leaving") ||
			       !strcmp(ctl_string(row, "state"), "gone");
	return false;
}

/* Adds the gateways of the cluster's present nodes to opt.gateways. `urls` owns the strings. */
static int add_node_gateways(struct ctl *c, json_t *urls)
{
	struct admin_cluster *cluster = ctl_cluster(c);
	unsigned room = CTL_GATEWAYS_MAX - opt.gateways.n;
	json_t *list, *url;
	size_t i;
	int rv = ctl_call(c, ctl_request("node-list"), &list);

	if (rv)
		return rv;
	for (i = 0; i < cluster->n && json_array_size(urls) < room; i++)
		if (!is_departing(list, cluster->nodes[i].id))
			add_node_gateway(&cluster->nodes[i], urls);
	json_decref(list);
	json_array_foreach(urls, i, url)
		opt.gateways.items[opt.gateways.n++] = json_string_value(url);
	if (!opt.gateways.n)
		return cli_usage_error(
			"found no usable gateway on a node; name a gateway with --gateway");
	return CTL_OK;
}

/* Takes the defaults of --gateway and --ca from the context. Its CA belongs to its gateways. */
static void use_context_gateways(struct ctl *c)
{
	json_t *url;
	size_t i;

	if (opt.gateways.n)
		return;
	json_array_foreach(json_object_get(c->context, "gateways"), i, url)
		if (json_is_string(url) && opt.gateways.n < CTL_GATEWAYS_MAX)
			opt.gateways.items[opt.gateways.n++] = json_string_value(url);
	opt.node_gateways = ctl_uses_node_gateways(c);
	if (!opt.ca)
		opt.ca = json_string_value(json_object_get(c->context, "gateway_ca"));
}

static int issue_token(struct ctl *c, uint64_t id, uint64_t device, json_t **response)
{
	return ctl_call_retrying(
		c, RETRY_MS, ctl_token_request(id, device, opt.ttl_s ? opt.ttl_s : INVITE_TTL_S),
		response);
}

/* A device that is not found was removed by an attempt whose response was lost. */
static int remove_device(struct ctl *c, uint64_t id, json_t *device)
{
	json_t *request = json_pack("{s:s,s:o,s:O}", "command", "device-remove", "account",
				    ctl_account_json(id), "device", device);
	char name[ADMIN_NAME_MAX];
	struct err e;
	int rv = ctl_try_call_retrying(c, RETRY_MS, request, NULL, name, &e);

	return rv && strcmp(name, "not-found") != 0 ? ctl_fail(c, rv, name, &e) : CTL_OK;
}

/* Removes all devices of an account and adds a new one. The server accepts a new identity key only
 * when no earlier device remains. */
static int replace_devices(struct ctl *c, uint64_t id, uint64_t *device)
{
	json_t *account, *d;
	size_t i;
	int rv = ctl_call_retrying(
		c, RETRY_MS,
		json_pack("{s:s,s:o}", "command", "account", "account", ctl_account_json(id)),
		&account);

	if (rv)
		return rv;
	json_array_foreach(json_object_get(account, "devices"), i, d) {
		rv = remove_device(c, id, d);
		if (rv)
			break;
	}
	json_decref(account);
	return rv ? rv : add_device(c, id, device);
}

static int ctl_device_replace(struct ctl *c)
{
	uint64_t id, device = 0;
	json_t *token;
	int rv;

	if ((rv = ctl_find_account(c, c->args[0], &id)))
		return rv;
	rv = replace_devices(c, id, &device);
	if (rv == CTL_OK)
		rv = issue_token(c, id, device, &token);
	if (rv)
		return rv;
	if (c->json) {
		json_object_set_new(token, "device", json_integer((json_int_t)device));
		return ctl_print_json(token);
	}
	puts(ctl_string(token, "token"));
	json_decref(token);
	return CTL_OK;
}

/* ---- User directories -------------------------------------------------------------------- */

/* A name is used as a directory name and as a contact name, so it must not resemble a path, an
 * option or an account ID. */
static bool user_name_valid(const char *s)
{
	size_t i, n = strlen(s);
	json_t *utf8 = json_string(s);
	bool valid = utf8 && n && n <= USER_NAME_MAX && s[0] != '.' && s[0] != '-' &&
		     !(n == 16 && strspn(s, "0123456789abcdef") == 16);

	for (i = 0; i < n; i++)
		valid = valid &&
			(isalnum((unsigned char)s[i]) || s[i] & 0x80 || strchr("-_.", s[i]));
	json_decref(utf8);
	return valid;
}

static int fail_with(const struct ctl *c, const char *name, const char *context,
		     const struct quipu_error *error)
{
	struct err e;

	err_set(&e, ERR_CONFIG, "%s%s", context, error->message);
	return ctl_fail_locally(c, name, &e);
}

static int open_directory(struct quipu **q, struct quipu_options options, struct quipu_error *error)
{
	const char *passphrase = getenv("QUIPU_PASSPHRASE");

	options.passphrase = passphrase && *passphrase ? passphrase : NULL;
	options.agent = "quipuctl/1";
	return quipu_open(q, &options, error);
}

/* Copies the certificates of a PEM file, but no private key that it may also contain. */
static int copy_certificates(const char *from, const char *to, struct err *e)
{
	struct buf pem = BUF_INIT, out = BUF_INIT;
	int rv = file_read_all(from, CA_FILE_MAX, &pem, e);
	bool in_certificate = false;
	char *rest;

	buf_u8(&pem, 0);
	for (char *line = strtok_r((char *)pem.data, "\n", &rest); line;
	     line = strtok_r(NULL, "\n", &rest)) {
		if (strstr(line, "-----BEGIN "))
			in_certificate = strstr(line, "CERTIFICATE-----") != NULL;
		if (in_certificate)
			buf_printf(&out, "%s\n", line);
		if (strstr(line, "-----END "))
			in_certificate = false;
	}
	if (!rv)
		rv = file_write_atomic(to, ".new", out.data, out.len, 0600, 0, e);
	buf_release(&pem);
	buf_release(&out);
	return rv;
}

/* Reopens a new directory with its own copy of the CA file, for use on another machine. */
static int embed_ca(struct ctl *c, struct quipu **q, struct quipu_options options)
{
	char *copy = xasprintf("%s/ca.crt", options.directory);
	struct quipu_error error;
	struct err e;
	int rv = copy_certificates(options.ca_file, copy, &e);

	if (rv) {
		rv = ctl_fail_locally(c, "ca", &e);
	} else {
		quipu_close(*q);
		*q = NULL;
		options.ca_file = copy;
		if (open_directory(q, options, &error))
			rv = fail_with(c, "profile", "", &error);
	}
	free(copy);
	return rv;
}

/* Opens the user's directory, or creates it without an account. */
static int open_for_invite(struct ctl *c, const char *home, struct quipu **q)
{
	struct quipu_options options = { .directory = home,
					 .create = true,
					 .gateways = opt.gateways.items };
	char *ca = NULL;
	json_t *urls;
	struct quipu_error error;
	struct err e;
	int rv = CTL_OK;

	/* An existing user keeps the stored gateways. */
	if (open_directory(q, (struct quipu_options){ .directory = home }, &error) == QUIPU_OK) {
		if (quipu_account(*q)->id)
			return CTL_OK;
		quipu_close(*q);
	}
	*q = NULL;
	if (opt.ca && !(options.ca_file = ca = realpath(opt.ca, NULL))) {
		err_errno(&e, errno, "cannot use the CA certificate %s", opt.ca);
		return ctl_fail_locally(c, "ca", &e);
	}
	urls = json_array();
	if (opt.node_gateways)
		rv = add_node_gateways(c, urls);
	options.n_gateways = opt.gateways.n;
	if (rv == CTL_OK && open_directory(q, options, &error))
		rv = fail_with(c, "profile", "", &error);
	if (rv == CTL_OK && ca)
		rv = embed_ca(c, q, options);
	json_decref(urls);
	free(ca);
	return rv;
}

static int create_account(struct ctl *c, uint64_t *id, uint64_t *device)
{
	int rv;

	/* IDs with the top bit set are reserved for groups. */
	while (*id == 0)
		*id = rand_u64(&rand_real) >> 1;
	rv = add_account(c, *id);
	if (rv == CTL_OK)
		rv = add_device(c, *id, device);
	return rv ? rv : protect_account(c, *id, *device);
}

static bool is_linked_device(struct quipu *q)
{
	struct quipu_devices *devices;
	bool linked = false;
	size_t i;

	if (quipu_get_devices(q, &devices, NULL))
		return false;
	for (i = 0; i < devices->n; i++)
		linked |= devices->items[i].current && !devices->items[i].primary;
	quipu_free(devices);
	return linked;
}

/* Selects the device with which an existing directory continues. */
static int recover_account(struct ctl *c, struct quipu *q, const char *home, uint64_t *device)
{
	struct quipu_settings settings;
	struct quipu_op probe = { 0 };
	struct quipu_error reason;
	struct err e;

	/* Any request reveals a rejected token or a removed device. A connection would reveal more,
	 * but would displace the user's own. */
	if (quipu_get_settings(q, &settings, &probe) == QUIPU_OK)
		quipu_wait(q, &probe, GATEWAY_TIMEOUT_MS);
	if (quipu_state(q, &reason) != QUIPU_STATE_STOPPED)
		err_set(&e, ERR_EXISTS, "cannot create profile: %s/profile.json already exists",
			home);
	else if (is_linked_device(q))
		err_set(&e, ERR_EXISTS,
			"cannot recover %s: it is a linked device; link it again from the primary "
			"device",
			home);
	else if (strcmp(reason.name, "token") == 0)
		return CTL_OK; /* the device needs only a new token */
	else
		return replace_devices(c, quipu_account(q)->id, device);
	return ctl_fail_locally(c, "exists", &e);
}

/* Publishes the device's keys, so that others can write to the user before the device first
 * connects. A failure is not fatal, because every connection publishes them. */
static bool publish_keys(struct quipu *q, const char *name)
{
	struct quipu_op op = { 0 };

	if (!quipu_refresh_keys(q, quipu_account(q)->id, &op) &&
	    !quipu_wait(q, &op, GATEWAY_TIMEOUT_MS))
		return true;
	fprintf(stderr,
		"quipuctl: cannot publish keys, so %s must connect once before receiving "
		"messages: %s\n"
		"quipuctl: check that the gateway is reachable; if it has a private CA, "
		"--gateway needs --ca\n",
		name, op.error.message);
	return false;
}

static void publish_name(struct quipu *q, const char *name)
{
	struct quipu_op op = { 0 };

	if (quipu_set_profile(q, name, NULL, &op) || quipu_wait(q, &op, GATEWAY_TIMEOUT_MS))
		fprintf(stderr, "quipuctl: cannot publish the profile name of %s: %s\n", name,
			op.error.message);
}

static int set_up_user(struct ctl *c, struct quipu *q, const char *name, const char *home)
{
	uint64_t id = quipu_account(q)->id, device = quipu_account(q)->device;
	bool existed = id != 0;
	struct quipu_error error;
	json_t *token;
	int rv = existed ? recover_account(c, q, home, &device) : create_account(c, &id, &device);

	if (rv == CTL_OK)
		rv = issue_token(c, id, device, &token);
	if (rv)
		return rv;
	rv = quipu_login(q, ctl_string(token, "token"), name, &error);
	json_decref(token);
	if (rv)
		return fail_with(c, "profile", "", &error);
	if (publish_keys(q, name) && !existed)
		publish_name(q, name);
	if (c->json)
		return ctl_print_json(json_pack("{s:b,s:s,s:s,s:o,s:I}", "ok", 1, "name", name,
						"home", home, "account", ctl_account_json(id),
						"device", (json_int_t)device));
	printf("%s user %s: account %016" PRIx64 ", device %" PRIu64 ", profile %s/profile.json\n",
	       existed ? "recovered" : "created", name, id, device, home);
	return CTL_OK;
}

static int ctl_invite(struct ctl *c)
{
	struct quipu *q = NULL;
	bool is_new, discard;
	char *home;
	int rv;

	if (!user_name_valid(c->args[0]))
		return cli_usage_error("invalid NAME: use only letters, digits and dashes");
	home = xasprintf("%s/%s", opt.home, c->args[0]);
	is_new = access(home, F_OK) != 0 && errno == ENOENT;
	use_context_gateways(c);
	rv = open_for_invite(c, home, &q);
	if (rv == CTL_OK)
		rv = set_up_user(c, q, c->args[0], home);
	discard = is_new && q && !quipu_account(q)->id;
	quipu_close(q);
	if (discard)
		ctl_remove_tree(home);
	free(home);
	return rv;
}

static int open_user(struct ctl *c, const char *name, struct quipu **q)
{
	char *home = xasprintf("%s/%s", opt.home, name);
	struct quipu_error error;
	int rv = open_directory(q, (struct quipu_options){ .directory = home }, &error);

	free(home);
	if (rv)
		return fail_with(c, rv == QUIPU_ERR_NO_ACCOUNT ? "not-found" : "profile", "",
				 &error);
	return CTL_OK;
}

/* Naming a contact informs the server only on the next connection. Unblocking does so at once. */
static int add_contact(struct ctl *c, struct quipu *q, struct quipu *other, const char *name)
{
	uint64_t account = quipu_account(other)->id;
	struct quipu_op op = { 0 };
	char context[2 * QUIPU_NAME_MAX + 40];

	if (!quipu_set_contact(q, account, name, &op.error) &&
	    !quipu_block(q, account, false, &op) && !quipu_wait(q, &op, GATEWAY_TIMEOUT_MS))
		return CTL_OK;
	snprintf(context, sizeof context, "cannot add %s to the contacts of %s: ", name,
		 quipu_account(q)->name);
	return fail_with(c, "profile", context, &op.error);
}

static int ctl_introduce(struct ctl *c)
{
	struct quipu *a = NULL, *b = NULL;
	int rv;

	if (!user_name_valid(c->args[0]) || !user_name_valid(c->args[1]) ||
	    strcmp(c->args[0], c->args[1]) == 0)
		return cli_usage_error("expected two different, valid user names");
	rv = open_user(c, c->args[0], &a);
	if (rv == CTL_OK)
		rv = open_user(c, c->args[1], &b);
	if (rv == CTL_OK)
		rv = add_contact(c, a, b, c->args[1]);
	if (rv == CTL_OK)
		rv = add_contact(c, b, a, c->args[0]);
	quipu_close(a);
	quipu_close(b);
	if (rv)
		return rv;
	if (c->json)
		return ctl_print_json(json_pack("{s:b}", "ok", 1));
	printf("%s and %s are now each other's contacts\n", c->args[0], c->args[1]);
	return CTL_OK;
}

/* ---- Command line --------------------------------------------------------------------------- */

static const struct cli_option option_table[] = {
	{ "ttl", 't', "SECONDS", "Lifetime of the user's token (default: one year).",
	  CLI_NUMBER(struct options, ttl_s, 1, TOKEN_TTL_MAX_S), .id = "invite-ttl" },
	{ "gateway", 'g', "URL",
	  "Gateway to store in the profile, as ws://HOST:PORT or wss://HOST:PORT. May be "
	  "repeated (default: those of the context, or else those of the nodes).",
	  CLI_LIST(struct options, gateways, CTL_GATEWAYS_MAX) },
	{ "home", 'H', "DIR", "Directory with one profile directory per user (default: ./people).",
	  CLI_STRING(struct options, home) },
	{ "ca", 0, "FILE", "CA certificate for verifying wss:// gateways.",
	  CLI_STRING(struct options, ca) },
	{ 0 },
};

static const struct cli_command command_table[] = {
	{ "device replace", "ACCOUNT", "Replace all devices of an account and print a new token",
	  RUN(ctl_device_replace), .options = "invite-ttl",
	  .description = "Recovers an invited user whose device is lost or has stopped. The user "
			 "passes the token to \"quipu login --token\", which keeps the history. "
			 "The account's safety numbers change.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl device replace 1f0c6a52d93be470" },
	{ "invite", "NAME", "Create a user and a client profile", RUN(ctl_invite),
	  .options = "home gateway ca invite-ttl",
	  .description = "Creates an account, a device and an access token, and writes the "
			 "directory NAME under the --home directory. It holds the user's "
			 "encryption keys, so give the user the whole directory, to pass to "
			 "\"quipu --home\".\n"
			 "If the directory exists and its device has stopped, for example because "
			 "it was restored from an older copy, this command recovers it and keeps "
			 "its history. Unless only the token has expired, that replaces all "
			 "devices of the account.",
	  .example = "quipuctl invite alice --gateway wss://chat.example.org:443" },
	{ "introduce", "NAME NAME", "Add two invited users to each other's contacts",
	  RUN_ON(CTL_NO_NODE, ctl_introduce), .options = "home",
	  .description = "Both users must have been created with \"quipuctl invite\", and "
			 "their profiles must be under the --home directory.",
	  .example = "quipuctl introduce alice bob" },
	{ 0 },
};

const struct ctl_module ctl_invite_module = { command_table, option_table, &opt };
