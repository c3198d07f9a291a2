/* `quipu contacts`, `find`, `accept`, `block` and `unblock`. */
#include "base/codec/hex.h"
#include "tools/lib/table.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <string.h>

/* Returns the name of a contact, like quipu_name(), or "" if the account has none. */
static const char *contacts_name(struct app *a, uint64_t account)
{
	const char *name = account ? quipu_name(a->q, account) : "";
	char hex[17];

	snprintf(hex, sizeof hex, "%016" PRIx64, account);
	return strcmp(name, hex) ? name : "";
}

static bool is_saved(struct app *a, uint64_t account)
{
	struct quipu_contacts *list;
	bool saved = false;

	if (quipu_get_contacts(a->q, &list, NULL))
		return false;
	for (size_t i = 0; i < list->n; i++)
		saved |= list->items[i].account == account && list->items[i].saved;
	quipu_free(list);
	return saved;
}

static int list_contacts(struct app *a, bool blocked)
{
	struct quipu_contacts *list;
	char number[QUIPU_NUMBER_SIZE];
	json_t *names;
	struct quipu_error e;
	struct table t;

	if (quipu_get_contacts(a->q, &list, &e))
		return app_report(a, &e);
	names = json_object();
	table_init(&t, "name account number");
	for (const struct quipu_contact *c = list->items; c < list->items + list->n; c++) {
		if (blocked ? !c->blocked : !c->saved)
			continue;
		if (blocked && a->opt.json)
			contacts_show_status(a, c->account, true);
		json_object_set_new(names, quipu_name(a->q, c->account), view_id(c->account));
		table_cell(&t, "%s", view_name(a, c->account));
		table_cell(&t, "%016" PRIx64, c->account);
		table_cell(&t, "%s", quipu_get_number(a->q, c->account, number) ? number : "-");
	}
	if (a->opt.json && !blocked)
		view_event("contacts", "{s:O}", "contacts", names);
	else if (!a->opt.json && (!blocked || t.n > t.columns))
		table_print(&t, stdout);
	else if (!a->opt.json && !a->opt.quiet)
		fputs("No blocked contacts.\n", stderr);
	table_drop(&t);
	json_decref(names);
	quipu_free(list);
	return APP_OK;
}

int cmd_contacts(struct app *a, char **argv)
{
	int rv = app_open(a);

	(void)argv;
	return rv ? rv : list_contacts(a, false);
}

/* ---- Finding phone numbers --------------------------------------------------------------- */

/* Opens the device and looks up n numbers. */
static int find_numbers(struct app *a, char **numbers, size_t n, char (*e164)[QUIPU_NUMBER_SIZE],
			uint64_t *accounts)
{
	struct quipu_op op = app_op(a);
	struct quipu_error e;
	int rv = app_open(a);

	if (rv)
		return rv;
	for (size_t i = 0; i < n; i++)
		if (quipu_complete_number(a->q, numbers[i], e164[i], &e))
			return cli_usage_error("cannot look up \"%s\": %s", numbers[i], e.message);
	quipu_find(a->q, (const char *const *)numbers, n, accounts, &op);
	return app_wait(a, &op);
}

int cmd_find(struct app *a, char **argv)
{
	char e164[QUIPU_FIND_MAX][QUIPU_NUMBER_SIZE];
	uint64_t accounts[QUIPU_FIND_MAX] = { 0 };
	size_t n = 0, matches = 0;
	struct table t;
	int rv;

	while (argv[n])
		n++;
	if (n > QUIPU_FIND_MAX)
		return cli_usage_error("find requires 1 to %d phone numbers", QUIPU_FIND_MAX);
	rv = find_numbers(a, argv, n, e164, accounts);
	if (rv)
		return rv;
	table_init(&t, "number account name");
	for (size_t i = 0; i < n; i++) {
		if (a->opt.json)
			view_event("number", "{s:s,s:o,s:s}", "number", e164[i], "account",
				   accounts[i] ? view_id(accounts[i]) : json_null(), "name",
				   contacts_name(a, accounts[i]));
		else if (!accounts[i])
			app_fail(a, NULL, APP_NUMBER_NOT_FOUND, e164[i]);
		if (!accounts[i])
			continue;
		matches++;
		table_cell(&t, "%s", e164[i]);
		table_cell(&t, "%016" PRIx64, accounts[i]);
		table_cell(&t, "%s", view_safe(contacts_name(a, accounts[i])));
	}
	if (!a->opt.json && matches)
		table_print(&t, stdout);
	table_drop(&t);
	return matches ? APP_OK : APP_FAILED;
}

/* ---- Naming ------------------------------------------------------------------------------ */

int contacts_set_name(struct app *a, uint64_t account, const char *name)
{
	struct quipu_error e;
	uint64_t id;

	if (name && !*name && is_saved(a, account))
		return APP_OK;
	if (quipu_set_contact(a->q, account, name, &e))
		return app_report(a, &e);
	if (name && quipu_resolve(a->q, name, &id, NULL) == QUIPU_ERR_INVALID)
		app_notice(
			a,
			"several contacts are now named %s; use their numbers or IDs in commands",
			view_safe(name));
	return APP_OK;
}

/* Sets or removes a name, and informs the server and the other devices if they are reachable. */
static int set_name(struct app *a, uint64_t account, const char *name)
{
	int rv = contacts_set_name(a, account, name);

	return rv ? rv : app_try_sync(a);
}

int cmd_contacts_add(struct app *a, char **argv)
{
	char e164[QUIPU_NUMBER_SIZE];
	uint64_t account = 0;
	uint8_t bytes[8];
	int rv;

	if (hex_decode(bytes, sizeof bytes, argv[1])) {
		rv = app_open_chat(a, argv[1], &account);
	} else if (argv[1][0] == '+' || !argv[1][strspn(argv[1], "0123456789 ()-./")]) {
		rv = find_numbers(a, argv + 1, 1, &e164, &account);
		if (!rv && !account)
			return app_fail(a, "not-found", APP_NUMBER_NOT_FOUND, e164);
	} else {
		rv = cli_usage_error(
			"invalid account \"%s\": expected 16 hex digits or a phone number",
			argv[1]);
	}
	return rv ? rv : set_name(a, account, argv[0]);
}

/* Opens the device and resolves the name of another account. */
static int open_contact(struct app *a, const char *name, uint64_t *account)
{
	int rv = app_open_chat(a, name, account);

	if (!rv && quipu_is_group(*account))
		return cli_usage_error(
			"%s is a group; use `quipu group accept`, `decline` or `leave`", name);
	if (!rv && *account == quipu_account(a->q)->id)
		return cli_usage_error("this command does not apply to your own account");
	return rv;
}

int cmd_contacts_remove(struct app *a, char **argv)
{
	uint64_t account;
	int rv = open_contact(a, argv[0], &account);

	if (!rv && !is_saved(a, account))
		return app_fail(a, "not-found", "cannot remove %s: it is not a contact", argv[0]);
	return rv ? rv : set_name(a, account, NULL);
}

/* ---- Accepting and blocking -------------------------------------------------------------- */

void contacts_show_status(struct app *a, uint64_t account, bool blocked)
{
	bool saved = is_saved(a, account);
	char line[1000];

	snprintf(line, sizeof line, "%s %s", view_name(a, account),
		 blocked ? "is blocked. You will not receive their messages, and they will not be "
			   "notified." :
		 saved	 ? "can now message you." :
			   "is unblocked. New messages will arrive as message requests.");
	if (a->opt.json)
		view_event("contact", "{s:o,s:s,s:s}", "account", view_id(account), "name",
			   quipu_name(a->q, account), "status",
			   blocked ? "blocked" :
			   saved   ? "accepted" :
				     "none");
	else if (a->on_notice)
		a->on_notice(a, line);
	else
		puts(line);
}

static int set_blocked(struct app *a, uint64_t account, bool blocked)
{
	struct quipu_op op = app_op(a);
	int rv;

	quipu_block(a->q, account, blocked, &op);
	rv = app_wait(a, &op);
	if (!rv)
		contacts_show_status(a, account, blocked);
	return rv ? rv : app_try_sync(a); /* for the other devices */
}

int cmd_accept(struct app *a, char **argv)
{
	uint64_t account;
	int rv = open_contact(a, argv[0], &account);

	if (!rv)
		rv = set_name(a, account, argv[1] ? argv[1] : "");
	return rv ? rv : set_blocked(a, account, false);
}

int cmd_block(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	uint64_t account = 0;
	int rv = argv[0] ? open_contact(a, argv[0], &account) : app_open(a);

	if (rv)
		return rv;
	if (argv[0])
		return set_blocked(a, account, true);
	quipu_refresh_contacts(a->q, &op);
	rv = app_wait(a, &op);
	return rv ? rv : list_contacts(a, true);
}

int cmd_unblock(struct app *a, char **argv)
{
	uint64_t account;
	int rv = open_contact(a, argv[0], &account);

	return rv ? rv : set_blocked(a, account, false);
}
