/* `quipu login`, `whoami` and `contacts`: commands that create, show and edit the profile. */
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "tools/lib/table.h"
#include "tools/quipu/commands/find.h"
#include "tools/quipu/commands/contacts.h"
#include "tools/quipu/groups.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

/* Reads the account and device from a JWT without verifying it. Returns 0, or -1 if the token
 * is malformed. */
static int parse_claims(const char *token, uint64_t *account, uint32_t *device)
{
	const char *a = strchr(token, '.'), *b = a ? strchr(a + 1, '.') : NULL;
	struct buf json = BUF_INIT;
	json_t *o = NULL;
	json_int_t did = 0;
	bool ok = false;

	if (b && base64url_get(&json, a + 1, (size_t)(b - a - 1)))
		o = json_loadb((const char *)json.data, json.len, JSON_REJECT_DUPLICATES, NULL);
	if (o) {
		const char *sub = json_string_value(json_object_get(o, "sub"));

		did = json_integer_value(json_object_get(o, "did"));
		ok = sub && account_parse(sub, account) && did > 0 && did <= UINT32_MAX;
		*device = (uint32_t)did;
	}
	json_decref(o);
	buf_release(&json);
	return ok ? 0 : -1;
}

static int save_profile(const struct options *o, json_t *json)
{
	struct profile p;
	struct err e;

	if (profile_from_json(&p, o->home, json, &e) || profile_save(&p, &e))
		return app_fail(o, "profile", "%s", e.msg);
	if (o->json)
		view_print_json(stdout, json_pack("{s:s,s:s,s:o,s:I}", "event", "login", "name",
						  p.name, "account", view_id(p.account), "device",
						  (json_int_t)p.device));
	else
		printf("Logged in as %s (account %016" PRIx64 ", device %u). Profile saved in %s\n",
		       p.name, p.account, p.device, p.path);
	profile_release(&p);
	return APP_OK;
}

/* Replaces the token of an existing profile. */
static int replace_token(const struct options *o, uint64_t account, uint32_t device)
{
	struct app a;
	int rv = app_load_profile(&a, o);

	if (rv)
		return rv;
	if (a.profile.account != account || a.profile.device != device)
		rv = app_fail(o, "token",
			      "cannot log in: the token is for device %u of account %016" PRIx64
			      ", but %s belongs to a different device",
			      device, account, a.profile.path);
	else
		json_object_set_new(a.profile.json, "token", json_string(o->token));
	if (rv == APP_OK)
		rv = save_profile(o, json_incref(a.profile.json));
	app_release(&a);
	return rv;
}

static int login_with_token(const struct options *o)
{
	char *path = xasprintf("%s/profile.json", o->home);
	json_t *gateways, *json;
	uint64_t account;
	uint32_t device;
	unsigned i;
	int exists = access(path, F_OK) == 0;

	free(path);
	if (parse_claims(o->token, &account, &device))
		return app_fail(o, "token", "cannot log in: not a valid Quipu access token");
	if (exists)
		return replace_token(o, account, device);
	if (o->n_gateways == 0 || !o->name)
		return cli_usage_error(
			"creating a profile with --token requires --name and --gateway");
	gateways = json_array();
	for (i = 0; i < o->n_gateways; i++)
		json_array_append_new(gateways, json_string(o->gateway[i]));
	json = json_pack("{s:i,s:s,s:o,s:I,s:s,s:o,s:{}}", "version", 1, "name", o->name, "account",
			 view_id(account), "device", (json_int_t)device, "token", o->token,
			 "gateways", gateways, "contacts");
	if (!json)
		return cli_usage_error("--name and --gateway must be UTF-8");
	if (o->ca) {
		char *ca = realpath(o->ca, NULL);

		if (!ca) {
			json_decref(json);
			return app_fail(o, "ca", "cannot use the CA certificate %s: %m", o->ca);
		}
		json_object_set_new(json, "ca", json_string(ca));
		free(ca);
	}
	return save_profile(o, json);
}

int cmd_login(const struct options *o, int argc, char **argv)
{
	json_error_t je;
	json_t *json;
	char *path;

	if (o->token && argc == 1)
		return login_with_token(o);
	if (argc != 2 || o->token)
		return cli_usage_error(
			"login requires either a profile FILE (- for stdin) or --token");
	path = xasprintf("%s/profile.json", o->home);
	if (access(path, F_OK) == 0) {
		int rv = app_fail(o, "exists",
				  "cannot log in: %s already exists; choose another directory with "
				  "--home",
				  path);

		free(path);
		return rv;
	}
	free(path);
	json = strcmp(argv[1], "-") == 0 ? json_loadf(stdin, JSON_REJECT_DUPLICATES, &je) :
					   json_load_file(argv[1], JSON_REJECT_DUPLICATES, &je);
	if (!json)
		return app_fail(o, "profile", "cannot import the profile: %s:%d: %s", argv[1],
				je.line, je.text);
	return save_profile(o, json);
}

int cmd_whoami(const struct options *o, int argc, char **argv)
{
	struct app a;
	int rv = app_load_profile(&a, o);

	(void)argc;
	(void)argv;
	if (rv)
		return rv;
	if (o->json)
		view_print_json(stdout,
				json_pack("{s:s,s:s,s:o,s:I}", "event", "whoami", "name",
					  a.profile.name, "account", view_id(a.profile.account),
					  "device", (json_int_t)a.profile.device));
	else
		printf("%s, account %016" PRIx64 ", device %u, %s\n", a.profile.name,
		       a.profile.account, a.profile.device, a.profile.gateways[0]);
	app_release(&a);
	return APP_OK;
}

static int contacts_list(const struct app *a)
{
	json_t *list = json_object_get(a->profile.json, "contacts"), *v;
	struct table t;
	const char *name;

	if (a->opt->json) {
		json_t *o = json_pack("{s:s,s:O}", "event", "contacts", "contacts", list);

		view_print_json(stdout, o);
		return APP_OK;
	}
	table_init(&t, "name account");
	json_object_foreach(list, name, v) {
		table_cell(&t, "%s", name);
		table_cell(&t, "%s", json_string_value(v));
	}
	table_print(&t, stdout);
	return APP_OK;
}

int cmd_contacts(const struct options *o, int argc, char **argv)
{
	struct app a;
	uint64_t id;
	struct err e;
	bool add = strcmp(argv[0], "add") == 0;
	bool del = strcmp(argv[0], "remove") == 0;
	int rv = APP_OK;

	if (add && argv[2][0] == '+')
		rv = find_one(o, argv[2], &id);
	else if (add && !account_parse(argv[2], &id))
		rv = cli_usage_error(
			"invalid account \"%s\": expected 16 hex digits or a phone number",
			argv[2]);
	if (!rv)
		rv = app_load_profile(&a, o);
	if (rv)
		return rv;
	if (argc == 1)
		rv = contacts_list(&a);
	if (add && groups_claim_contact_name(&a.profile, argv[1], id, &e))
		rv = app_fail(o, "name", "%s", e.msg);
	if (del && json_object_del(json_object_get(a.profile.json, "contacts"), argv[1]))
		rv = app_fail(o, "not-found", "%s has no contact named \"%s\"", a.profile.name,
			      argv[1]);
	if (argc > 1 && rv == APP_OK && profile_save(&a.profile, &e))
		rv = app_fail(o, "profile", "%s", e.msg);
	app_release(&a);
	if (add && !rv && !is_group_id(id) && contacts_accept_unless_blocked(o, id))
		fprintf(stderr,
			"quipu: saved the name, but could not add the contact on the "
			"server; run `quipu accept %s` later\n",
			argv[1]);
	return rv;
}
