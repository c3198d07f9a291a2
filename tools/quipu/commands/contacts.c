/* `quipu accept`, `block` and `unblock`, and the equivalent commands inside a chat. They work
 * while another process has the device store locked. */
#include "tools/quipu/commands/contacts.h"
#include "tools/lib/rest_sync.h"
#include "tools/lib/table.h"
#include "tools/quipu/groups.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* Builds the request that sets a contact's status. `path` must outlive the request. */
static struct client_request build_request(char path[40], const struct profile *p, uint64_t account,
					   enum contact_status new_status)
{
	static const char *const body[] = { NULL, "{\"accepted\":true}", "{\"blocked\":true}" };

	snprintf(path, 40, "/v1/contacts/%016" PRIx64, account);
	return (struct client_request){ .method = new_status ? "PUT" : "DELETE",
					.path = path,
					.token = p->token,
					.body = body[new_status],
					.body_len = new_status ? strlen(body[new_status]) : 0 };
}

/* An unblocked account returns to being accepted if the profile has a name for it. */
static enum contact_status status_after_unblock(const struct profile *p, uint64_t account)
{
	return profile_has_contact(p, account) ? CONTACT_STATUS_ACCEPTED : CONTACT_STATUS_NONE;
}

/* ---- Cached block list ------------------------------------------------------------------- */

static size_t find_blocked_index(const struct profile *p, uint64_t account)
{
	const json_t *list = json_object_get(p->json, "blocked");
	size_t i, n = json_array_size(list);
	uint64_t id;

	for (i = 0; i < n; i++) {
		const char *s = json_string_value(json_array_get(list, i));

		if (s && account_parse(s, &id) && id == account)
			return i;
	}
	return SIZE_MAX;
}

bool contacts_is_blocked(const struct profile *p, uint64_t account)
{
	return find_blocked_index(p, account) != SIZE_MAX;
}

/* Saves the account's status in the profile, and its name unless `name` is NULL. */
static int save_status(struct profile *p, uint64_t account, enum contact_status status,
		       const char *name, struct err *e)
{
	size_t at;
	int rv = 0;

	profile_reload_contacts(p);
	at = find_blocked_index(p, account);
	if (!json_is_array(json_object_get(p->json, "blocked")))
		json_object_set_new(p->json, "blocked", json_array());
	if (at != SIZE_MAX && status != CONTACT_STATUS_BLOCKED)
		json_array_remove(json_object_get(p->json, "blocked"), at);
	if (at == SIZE_MAX && status == CONTACT_STATUS_BLOCKED)
		json_array_append_new(json_object_get(p->json, "blocked"), view_id(account));
	if (name)
		rv = groups_claim_contact_name(p, name, account, e);
	return rv ? rv : profile_save(p, e);
}

/* Reloads the profile before it is modified. A concurrent `quipu chat` may have renewed the
 * token, and saving our copy would restore a refresh secret that is no longer valid. */
static int reload_profile(struct app *a, struct err *e)
{
	struct profile current;
	int rv = profile_load(&current, a->opt->home, e);

	if (!rv) {
		profile_release(&a->profile);
		a->profile = current;
	}
	return rv;
}

int contacts_fetch_blocked(struct app *a)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	const struct client_request r = { .method = "GET",
					  .path = "/v1/contacts",
					  .token = a->profile.token };
	json_t *o, *v, *list = json_array();
	unsigned status;
	struct err e;
	size_t i;

	if (rest_sync_call(&server, &r, &status, &o, &e)) {
		json_decref(list);
		return app_fail(a->opt, "contacts", "cannot fetch the block list: %s", e.msg);
	}
	json_array_foreach(json_object_get(o, "contacts"), i, v)
		if (json_is_true(json_object_get(v, "blocked")))
			json_array_append(list, json_object_get(v, "account"));
	json_decref(o);
	if (reload_profile(a, &e)) {
		json_decref(list);
		return app_fail(a->opt, "profile", "%s", e.msg);
	}
	if (json_equal(list, json_object_get(a->profile.json, "blocked"))) {
		json_decref(list);
		return APP_OK;
	}
	json_object_set_new(a->profile.json, "blocked", list);
	return profile_save(&a->profile, &e) ? app_fail(a->opt, "profile", "%s", e.msg) : APP_OK;
}

/* ---- Commands ---------------------------------------------------------------------------- */

static const char *const status_names[] = { "none", "accepted", "blocked" };

/* Displays an account's status in `chat`, or on stdout if `chat` is NULL. */
static void show_status(const struct app *a, uint64_t account, enum contact_status status,
			struct chat_contacts *chat)
{
	static const char *const text[] = {
		"is unblocked. New messages will arrive as message requests.",
		"can now message you.",
		"is blocked. You will not receive their messages, and they will not "
		"be notified.",
	};
	const char *name = profile_display_name(&a->profile, account);
	char line[200];

	snprintf(line, sizeof line, "%s %s", name, text[status]);
	if (a->opt->json)
		view_print_json(stdout, json_pack("{s:s,s:o,s:s,s:s}", "event", "contact",
						  "account", view_id(account), "name", name,
						  "status", status_names[status]));
	else if (chat)
		chat->notice(chat->arg, line);
	else
		puts(line);
}

static int resolve_contact(const struct app *a, const char *name, uint64_t *id)
{
	struct err e;

	if (profile_resolve_contact(&a->profile, name, id, &e))
		return app_fail(a->opt, "not-found", "%s", e.msg);
	if (is_group_id(*id))
		return cli_usage_error(
			"%s is a group; use `quipu group leave` to stop receiving its "
			"messages",
			name);
	return *id == a->profile.account ?
		       cli_usage_error("cannot accept or block your own account") :
		       APP_OK;
}

static int update_server(struct app *a, uint64_t account, enum contact_status new_status)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	char path[40];
	const struct client_request r = build_request(path, &a->profile, account, new_status);
	unsigned status;
	struct err e;
	json_t *response;

	if (rest_sync_call(&server, &r, &status, &response, &e))
		return app_fail(a->opt, "contacts", "cannot update the contact: %s", e.msg);
	json_decref(response);
	return APP_OK;
}

int contacts_accept_unless_blocked(const struct options *o, uint64_t account)
{
	struct app a;
	int rv = app_load_authenticated(&a, o);

	if (rv)
		return rv;
	rv = contacts_fetch_blocked(&a);
	if (!rv && account != a.profile.account && !contacts_is_blocked(&a.profile, account))
		rv = update_server(&a, account, CONTACT_STATUS_ACCEPTED);
	app_release(&a);
	return rv;
}

static int set_status(struct app *a, uint64_t account, enum contact_status new_status,
		      const char *name)
{
	struct err e;
	int rv = update_server(a, account, new_status);

	if (rv)
		return rv;
	if (reload_profile(a, &e) || save_status(&a->profile, account, new_status, name, &e))
		return app_fail(a->opt, "profile", "%s", e.msg);
	show_status(a, account, new_status, NULL);
	return APP_OK;
}

int cmd_accept(const struct options *o, int argc, char **argv)
{
	const char *name = argc == 3 ? argv[2] : NULL;
	uint64_t account;
	struct app a;
	int rv;

	if (name && !user_name_valid(name))
		return cli_usage_error("invalid name \"%s\": use letters, digits, dashes and dots",
				       name);
	rv = app_load_authenticated(&a, o);
	if (rv)
		return rv;
	rv = resolve_contact(&a, argv[1], &account);
	if (!rv && !name && !profile_has_contact(&a.profile, account))
		rv = cli_usage_error("a new contact needs a name: quipu accept %s NAME", argv[1]);
	if (!rv)
		rv = set_status(&a, account, CONTACT_STATUS_ACCEPTED, name);
	app_release(&a);
	return rv;
}

static int show_blocked(struct app *a)
{
	const json_t *list;
	struct table t;
	size_t i, n;
	int rv = contacts_fetch_blocked(a);

	if (rv)
		return rv;
	list = json_object_get(a->profile.json, "blocked");
	n = json_array_size(list);
	table_init(&t, "name account");
	for (i = 0; i < n; i++) {
		const char *id = json_string_value(json_array_get(list, i));
		uint64_t account;

		if (!id || !account_parse(id, &account))
			continue;
		if (a->opt->json) {
			show_status(a, account, CONTACT_STATUS_BLOCKED, NULL);
			continue;
		}
		table_cell(&t, "%s", profile_display_name(&a->profile, account));
		table_cell(&t, "%s", id);
	}
	if (!a->opt->json && n)
		table_print(&t, stdout);
	else if (!a->opt->json && !a->opt->quiet)
		fputs("No blocked contacts.\n", stderr);
	table_drop(&t);
	return APP_OK;
}

int cmd_block(const struct options *o, int argc, char **argv)
{
	uint64_t account;
	struct app a;
	int rv;

	rv = app_load_authenticated(&a, o);
	if (rv)
		return rv;
	if (argc == 1)
		rv = show_blocked(&a);
	else if (!(rv = resolve_contact(&a, argv[1], &account)))
		rv = set_status(&a, account, CONTACT_STATUS_BLOCKED, NULL);
	app_release(&a);
	return rv;
}

int cmd_unblock(const struct options *o, int argc, char **argv)
{
	uint64_t account;
	struct app a;
	int rv;

	(void)argc;
	rv = app_load_authenticated(&a, o);
	if (rv)
		return rv;
	rv = resolve_contact(&a, argv[1], &account);
	if (!rv)
		rv = set_status(&a, account, status_after_unblock(&a.profile, account), NULL);
	app_release(&a);
	return rv;
}

/* ---- Commands inside a chat -------------------------------------------------------------- */

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct chat_contacts *contacts = arg;
	struct err e;

	contacts->busy = false;
	if (!response || response->status > 299)
		app_report_error(contacts->app, "contacts", "cannot update the contact: %s",
				 response ? "the server rejected the request" : error);
	else if (save_status(&contacts->app->profile, contacts->account, contacts->new_status, NULL,
			     &e))
		app_report_error(contacts->app, "profile", "%s", e.msg);
	else
		show_status(contacts->app, contacts->account, contacts->new_status, contacts);
	contacts->done(contacts->arg);
}

static void start_update(struct chat_contacts *contacts, uint64_t account,
			 enum contact_status new_status)
{
	const struct profile *profile = &contacts->app->profile;
	struct err e;

	if (!contacts->rest &&
	    client_rest_open(&contacts->rest, &contacts->app->loop, profile->gateways,
			     profile->n_gateways, profile->ca, &e)) {
		contacts->rest = NULL;
		app_report_error(contacts->app, "contacts", "cannot update the contact: %s", e.msg);
		return;
	}
	contacts->request = build_request(contacts->path, profile, account, new_status);
	if (!client_rest_call(contacts->rest, &contacts->request, on_response, contacts)) {
		contacts->notice(contacts->arg,
				 "The previous command is still waiting for the server");
		return;
	}
	contacts->account = account;
	contacts->new_status = new_status;
	contacts->busy = true;
}

static void accept_as(struct chat_contacts *contacts, uint64_t peer, const char *name)
{
	struct profile *profile = &contacts->app->profile;
	struct err e;

	if (!*name && !profile_has_contact(profile, peer)) {
		contacts->notice(contacts->arg, "A new contact needs a name: /accept NAME");
		return;
	}
	profile_reload_contacts(profile);
	if (*name &&
	    (groups_claim_contact_name(profile, name, peer, &e) || profile_save(profile, &e)))
		app_report_error(contacts->app, "name", "%s", e.msg);
	else
		start_update(contacts, peer, CONTACT_STATUS_ACCEPTED);
}

bool chat_contacts_command(struct chat_contacts *contacts, uint64_t peer, const char *line)
{
	bool accept = strcmp(line, "/accept") == 0 || strncmp(line, "/accept ", 8) == 0;

	if (!accept && strcmp(line, "/block") && strcmp(line, "/unblock"))
		return false;
	if (is_group_id(peer) || peer == contacts->app->profile.account)
		contacts->notice(
			contacts->arg,
			"This command applies only to contacts. To leave a group, run `quipu "
			"group leave`");
	else if (accept)
		accept_as(contacts, peer, line + 7 + strspn(line + 7, " "));
	else
		start_update(contacts, peer,
			     line[1] == 'b' ? CONTACT_STATUS_BLOCKED :
					      status_after_unblock(&contacts->app->profile, peer));
	return true;
}

void chat_contacts_close(struct chat_contacts *contacts)
{
	if (contacts->rest)
		client_rest_close(contacts->rest, NULL, NULL);
	contacts->rest = NULL;
}
