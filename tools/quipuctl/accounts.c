/* Commands that manage accounts, devices and tokens, and that set up new users. */
#include "base/alloc.h"
#include "base/rand.h"
#include "gateway/auth/token.h"
#include "tools/lib/rest_sync.h"
#include "tools/lib/profile.h"
#include "tools/lib/table.h"
#include "tools/quipuctl/commands.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define INVITE_TTL_S (365 * 86400)
#define RETRIES_MAX 60 /* per request, after transient errors */
#define RETRY_DELAY_US 500000

bool ctl_parse_account(const char *s, uint64_t *id)
{
	if (account_parse(s, id))
		return true;
	cli_usage_error("invalid account ID \"%s\": expected 16 hexadecimal digits", s);
	return false;
}

/* ---- Accounts, devices and tokens -------------------------------------------------------- */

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

static json_t *token_request(uint64_t account, uint64_t device, uint64_t ttl_s)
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
	rv = ctl_call(c, token_request(account, device, c->ttl_s), &o);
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

/* ---- User setup -------------------------------------------------------------------------- */

static bool is_transient_error(const char *name)
{
	return strcmp(name, "unavailable") == 0 || strcmp(name, "no-leader") == 0 ||
	       strcmp(name, "busy") == 0;
}

/* Creates the account. The caller chooses the ID, so a retry cannot create a second account. */
static int add_account(struct ctl *c, uint64_t id)
{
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
		if (!is_transient_error(name) || i == RETRIES_MAX)
			return ctl_fail(c, rv, name, &e);
		usleep(RETRY_DELAY_US);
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
		if (!is_transient_error(name) || i == RETRIES_MAX)
			return ctl_fail(c, rv, name, &e);
		usleep(RETRY_DELAY_US);
	}
}

/* Sends an idempotent request until it has an outcome. Takes ownership of `request`. */
static int call_with_retries(struct ctl *c, json_t *request, json_t **response)
{
	char name[ADMIN_NAME_MAX];
	struct err e;
	int rv, i;

	for (i = 0;; i++) {
		rv = ctl_try_call(c, json_incref(request), response, name, &e);
		if (!rv || !is_transient_error(name) || i == RETRIES_MAX)
			break;
		usleep(RETRY_DELAY_US);
	}
	json_decref(request);
	return rv ? ctl_fail(c, rv, name, &e) : CTL_OK;
}

/* Enables the limits on messages from non-contacts for the account. Uses the admin socket, so that
 * this works even if no gateway is reachable. */
static int protect_account(struct ctl *c, uint64_t id, uint64_t device)
{
	json_t *response;
	int rv = call_with_retries(c,
				   json_pack("{s:s,s:o,s:I}", "command", "account-protect",
					     "account", ctl_account_json(id), "device",
					     (json_int_t)device),
				   &response);

	if (rv == CTL_OK)
		json_decref(response);
	return rv;
}

/* Appends the URL of the node's own gateway to `gateways`. */
static int add_node_gateway(struct ctl *c, json_t *gateways)
{
	json_t *o, *conf = NULL;
	int rv = ctl_call(c, ctl_request("status"), &o);
	char *url;

	if (rv)
		return rv;
	rv = ctl_call(c, ctl_request("config"), &conf);
	if (rv == CTL_OK) {
		bool tls = *ctl_string(json_object_get(conf, "config"), "gateway.tls_cert");

		url = xasprintf("%s://%s", tls ? "wss" : "ws", ctl_string(o, "listen"));
		json_array_append_new(gateways, json_string(url));
		free(url);
	}
	json_decref(conf);
	json_decref(o);
	return rv;
}

static int write_profile(struct ctl *c, const char *home, json_t *json)
{
	struct profile p;
	struct err e;
	int rv = profile_from_json(&p, home, json, &e);

	if (!rv)
		rv = profile_save(&p, &e);
	if (rv)
		return ctl_fail(c, ERR_CONFIG, "profile", &e);
	/* A failure is not fatal: `quipu` publishes the keys when it first connects. */
	if (ctl_publish_keys(&p, &e))
		fprintf(stderr,
			"quipuctl: cannot publish keys, so %s must connect once before "
			"receiving messages: %s\n",
			p.name, e.msg);
	if (c->json)
		ctl_print_json(json_pack("{s:b,s:s,s:s,s:o,s:I}", "ok", 1, "name", p.name, "home",
					 home, "account", ctl_account_json(p.account), "device",
					 (json_int_t)p.device));
	else
		printf("created user %s: account %016" PRIx64 ", device %u, profile %s\n", p.name,
		       p.account, p.device, p.path);
	profile_release(&p);
	return CTL_OK;
}

int ctl_invite(struct ctl *c)
{
	json_t *gateways, *token = NULL, *json;
	uint64_t id = 0, device = 0;
	char *home, *path, *ca = NULL;
	unsigned i;
	int rv;

	if (!user_name_valid(c->args[0]))
		return cli_usage_error("invalid NAME: use only letters, digits and dashes");
	home = xasprintf("%s/%s", c->home, c->args[0]);
	path = xasprintf("%s/profile.json", home);
	gateways = json_array();
	rv = CTL_OK;
	if (c->ca && !(ca = realpath(c->ca, NULL))) {
		struct err e;

		err_errno(&e, errno, "cannot use the CA certificate %s", c->ca);
		rv = ctl_fail(c, ERR_CONFIG, "ca", &e);
	}
	if (rv == CTL_OK && access(path, F_OK) == 0) {
		struct err e;

		err_set(&e, ERR_EXISTS, "cannot create profile: %s already exists", path);
		rv = ctl_fail(c, ERR_EXISTS, "exists", &e);
	}
	for (i = 0; i < c->n_gateways; i++)
		json_array_append_new(gateways, json_string(c->gateway[i]));
	if (rv == CTL_OK && c->n_gateways == 0)
		rv = add_node_gateway(c, gateways);
	/* IDs with the top bit set are reserved for groups. */
	while (id == 0)
		id = rand_u64(&rand_real) >> 1;
	if (rv == CTL_OK)
		rv = add_account(c, id);
	if (rv == CTL_OK)
		rv = add_device(c, id, &device);
	if (rv == CTL_OK)
		rv = protect_account(c, id, device);
	if (rv == CTL_OK)
		rv = call_with_retries(
			c, token_request(id, device, c->ttl_s ? c->ttl_s : INVITE_TTL_S), &token);
	if (rv == CTL_OK) {
		json = json_pack("{s:i,s:s,s:o,s:I,s:s,s:O,s:{}}", "version", 1, "name", c->args[0],
				 "account", ctl_account_json(id), "device", (json_int_t)device,
				 "token", ctl_string(token, "token"), "gateways", gateways,
				 "contacts");
		if (ca)
			json_object_set_new(json, "ca", json_string(ca));
		rv = write_profile(c, home, json);
	}
	json_decref(token);
	json_decref(gateways);
	free(ca);
	free(path);
	free(home);
	return rv;
}

/* Makes `other` a contact of `p` on the server, with the token in p's profile. */
static int accept_contact(const struct profile *p, const struct profile *other, struct err *e)
{
	static const char body[] = "{\"accepted\":true}";
	const struct rest_sync rest = { p->gateways, p->n_gateways, p->ca };
	char path[40];
	const struct client_request r = { .method = "PUT",
					  .path = path,
					  .token = p->token,
					  .body = body,
					  .body_len = sizeof body - 1 };
	unsigned status;
	json_t *response;

	snprintf(path, sizeof path, "/v1/contacts/%016" PRIx64, other->account);
	if (rest_sync_call(&rest, &r, &status, &response, e))
		return err_wrap(e, "cannot add %s to the contacts of %s", other->name, p->name);
	json_decref(response);
	return 0;
}

static int add_contact(struct profile *p, const struct profile *other, struct err *e)
{
	int rv = accept_contact(p, other, e);

	if (!rv)
		rv = profile_add_contact(p, other->name, other->account, e);
	return rv ? rv : profile_save(p, e);
}

int ctl_introduce(struct ctl *c)
{
	struct profile a, b;
	char *home_a, *home_b;
	struct err e;
	int rv;

	if (!user_name_valid(c->args[0]) || !user_name_valid(c->args[1]) ||
	    strcmp(c->args[0], c->args[1]) == 0)
		return cli_usage_error("expected two different, valid user names");
	home_a = xasprintf("%s/%s", c->home, c->args[0]);
	home_b = xasprintf("%s/%s", c->home, c->args[1]);
	rv = profile_load(&a, home_a, &e);
	if (!rv) {
		rv = profile_load(&b, home_b, &e);
		if (!rv) {
			rv = add_contact(&a, &b, &e);
			if (!rv)
				rv = add_contact(&b, &a, &e);
			profile_release(&b);
		}
		profile_release(&a);
	}
	free(home_a);
	free(home_b);
	if (rv)
		return ctl_fail(c, ERR_CONFIG, rv == ERR_NOT_FOUND ? "not-found" : "profile", &e);
	if (c->json)
		return ctl_print_json(json_pack("{s:b}", "ok", 1));
	printf("%s and %s are now each other's contacts\n", c->args[0], c->args[1]);
	return CTL_OK;
}
