/* `quipu register`, `account`, `login`,
 * `whoami`, `token`, `lock` and `settings`. */
#include "base/alloc.h"
#include "base/os/file.h"
#include "tools/lib/table.h"
#include "tools/quipu/app/input.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#define LOGIN_CHECK_MS 5000

static bool has_account(struct app *a)
{
	return a->q && quipu_account(a->q)->id;
}

/* Prints the account as an event, or as a sentence that starts with `verb`. */
static void show_account(struct app *a, const char *event, const char *verb)
{
	const struct quipu_account *me = quipu_account(a->q);

	if (a->opt.json)
		view_event(event, "{s:s,s:o,s:I}", "name", me->name, "account", view_id(me->id),
			   "device", (json_int_t)me->device);
	else if (verb)
		printf("%s as %s (account %016" PRIx64 ", device %u). Profile saved in %s\n", verb,
		       view_safe(me->name), me->id, me->device, a->opt.home);
	else
		printf("%s, account %016" PRIx64 ", device %u, %s\n", view_safe(me->name), me->id,
		       me->device, me->gateway);
}

int cmd_whoami(struct app *a, char **argv)
{
	int rv = app_open(a);

	(void)argv;
	if (!rv)
		show_account(a, "whoami", NULL);
	return rv;
}

int cmd_server(struct app *a, char **argv)
{
	const struct quipu_account *me;
	json_t *urls;
	int rv = app_open(a);

	(void)argv;
	if (!rv && (a->opt.n_gateways || a->opt.ca))
		rv = app_create(a);
	if (rv)
		return rv;
	me = quipu_account(a->q);
	urls = json_array();
	for (unsigned i = 0; i < me->n_gateways; i++) {
		json_array_append_new(urls, json_string(me->gateways[i]));
		if (!a->opt.json)
			puts(view_safe(me->gateways[i]));
	}
	if (a->opt.json)
		view_event("server", "{s:O}", "gateways", urls);
	json_decref(urls);
	return APP_OK;
}

/* ---- Registration ------------------------------------------------------------------------ */

/* Fails if the directory holds a working device. Only the server can tell that the device has
 * been removed or replaced since its last connection. */
static int check_replaceable(struct app *a, const char *command)
{
	if (!has_account(a) || app_probe_stopped(a))
		return APP_OK;
	if (a->status)
		return a->status;
	return app_fail(a, "exists",
			"cannot %s: %s already contains a profile; choose another directory with "
			"--home",
			command, a->opt.home);
}

int account_prepare(struct app *a, const char *command, bool needs_name)
{
	int rv = app_open_if_exists(a);

	if (!rv)
		rv = check_replaceable(a, command);
	if (rv)
		return rv;
	if (!has_account(a) && (!a->opt.n_gateways || (needs_name && !a->opt.name)))
		return cli_usage_error("%s requires --gateway%s", command,
				       needs_name ? " and --name" : "");
	if (a->opt.n_gateways) {
		rv = app_create(a);
		if (!rv)
			rv = check_replaceable(a, command);
	}
	return rv;
}

/* Converts the locale of messages, such as "pt_BR.UTF-8", to a BCP 47 tag. It need not be
 * installed, so setlocale() would not report it. */
static void get_language(char *tag, size_t size)
{
	static const char *const variables[] = { "LC_ALL", "LC_MESSAGES", "LANG" };
	const char *name = "";

	for (size_t i = 0; i < sizeof variables / sizeof *variables && !*name; i++) {
		const char *value = getenv(variables[i]);

		name = value ? value : "";
	}
	snprintf(tag, size, "%.*s", (int)strcspn(name, ".@"), name);
	if (strchr(tag, '_'))
		*strchr(tag, '_') = '-';
	if (strcmp(tag, "C") == 0 || strcmp(tag, "POSIX") == 0)
		*tag = 0;
}

/* Requests the SMS. The server may first ask the user to solve a challenge. */
static int request_code(struct app *a, const char *number, bool changes)
{
	char answer[INPUT_ANSWER_SIZE], language[16];

	get_language(language, sizeof language);
	for (bool answered = false;; answered = true) {
		struct quipu_op op = app_op(a);
		int rv;

		(changes ? quipu_change_number_start : quipu_register_start)(
			a->q, number, language, answered ? answer : NULL, &op);
		if (app_await(a, &op))
			return a->status;
		if (op.error.code != QUIPU_ERR_CHALLENGE || a->opt.json)
			return op.error.code ? app_report(a, &op.error) : APP_OK;
		printf("%s\nAnswer: ", view_safe(op.error.message));
		rv = input_ask(a, "answer", answer);
		if (rv)
			return rv;
	}
}

static int ask_code(struct app *a, const char *number, bool changes, char code[INPUT_ANSWER_SIZE])
{
	int rv = request_code(a, number, changes);

	if (!rv && !a->opt.json && isatty(STDIN_FILENO))
		printf("Enter the code sent to %s: ", number);
	return rv ? rv : input_ask(a, "verification code", code);
}

/* Submits the code, and asks for the PIN if the number has a registration lock, and for the
 * recovery key if it has a backup. */
static int create_account(struct app *a, const char *code, const char *name,
			  char pin[INPUT_ANSWER_SIZE], bool *restores)
{
	bool can_retry = !a->opt.secret_file && isatty(STDIN_FILENO);

	for (bool has_pin = false;;) {
		struct quipu_op op = app_op(a);
		int rv;

		quipu_register_finish(a->q, code, has_pin ? pin : NULL, name, &op);
		if (app_await(a, &op))
			return a->status;
		if (strcmp(op.error.name, "backup-exists") == 0) {
			rv = backup_ask_key(a, restores);
			if (rv)
				return rv;
			continue;
		}
		if (op.error.code != QUIPU_ERR_PIN || (has_pin && !can_retry))
			return op.error.code ? app_report(a, &op.error) : APP_OK;
		if (has_pin)
			fputs("Incorrect PIN. Try again.\n", stderr);
		else if (!a->opt.json && !a->opt.secret_file)
			fprintf(stderr, "%s\n", view_safe(op.error.message));
		rv = input_ask_secret(a, "PIN", false, pin);
		if (rv)
			return rv;
		has_pin = true;
	}
}

int cmd_register(struct app *a, char **argv)
{
	char number[QUIPU_NUMBER_SIZE], code[INPUT_ANSWER_SIZE], pin[INPUT_ANSWER_SIZE];
	struct quipu_error e;
	bool restores = false;
	char *name;
	int rv;

	if (quipu_normalize_number(argv[0], number, &e))
		return cli_usage_error("cannot register \"%s\": %s", argv[0], e.message);
	rv = account_prepare(a, "register", true);
	if (rv)
		return rv;
	name = xstrdup(a->opt.name ? a->opt.name : quipu_account(a->q)->name);
	rv = ask_code(a, number, false, code);
	if (!rv)
		rv = create_account(a, code, name, pin, &restores);
	explicit_bzero(pin, sizeof pin);
	free(name);
	if (rv)
		return rv;
	devices_describe(a, NULL);
	show_account(a, "registered", "Registered");
	fflush(stdout);
	rv = restores ? backup_await_restore(a) : APP_OK;
	return rv ? rv : app_sync(a);
}

int cmd_change_number(struct app *a, char **argv)
{
	char number[QUIPU_NUMBER_SIZE], code[INPUT_ANSWER_SIZE];
	struct quipu_op op = app_op(a);
	struct quipu_error e;
	int rv;

	if (quipu_normalize_number(argv[0], number, &e))
		return cli_usage_error("cannot change the number to \"%s\": %s", argv[0],
				       e.message);
	rv = app_open(a);
	if (!rv)
		rv = ask_code(a, number, true, code);
	if (rv)
		return rv;
	quipu_change_number_finish(a->q, code, &op);
	rv = app_wait(a, &op);
	if (!rv && a->opt.json)
		view_event("number", "{s:s}", "number", number);
	else if (!rv)
		printf("Your number is now %s.\n", number);
	return rv ? rv : app_sync(a);
}

int cmd_delete_account(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	int rv;

	(void)argv;
	if (!a->opt.force)
		return cli_usage_error(
			"deleting the account cannot be undone, and requires --force");
	rv = app_open(a);
	if (rv)
		return rv;
	quipu_delete_account(a->q, &op);
	if (app_await(a, &op))
		return a->status;
	if (op.error.code)
		return app_report(a, &op.error);
	a->stop_reported = true; /* the deletion has removed this device */
	if (a->opt.json)
		view_event("account-deleted", "{}");
	else
		printf("The account is deleted. Its messages stay in %s until you remove that.\n",
		       a->opt.home);
	return APP_OK;
}

/* ---- Access tokens ----------------------------------------------------------------------- */

/* Fails if the token's device has its keys in another directory. Logging in works offline, so other
 * errors are left to the first connection. */
static int check_login(struct app *a)
{
	const struct quipu_options options = { .gateways = a->opt.gateway,
					       .n_gateways = a->opt.n_gateways,
					       .ca_file = a->opt.ca };
	struct quipu_op op = { 0 };
	struct quipu *q = NULL;

	if (!quipu_open(&q, &options, NULL) && !quipu_login(q, a->opt.token, a->opt.name, NULL) &&
	    !quipu_check_login(q, &op))
		quipu_wait(q, &op, LOGIN_CHECK_MS);
	quipu_close(q);
	if (op.error.code != QUIPU_ERR_EXISTS)
		return APP_OK;
	return app_fail(a, op.error.name,
			"%s; pass that whole directory to --home, or ask the operator to run "
			"`quipuctl device replace` if it is lost",
			op.error.message);
}

static int login(struct app *a)
{
	struct quipu_error e;
	int rv = APP_OK;

	if (!has_account(a) && (!a->opt.n_gateways || !a->opt.name))
		return cli_usage_error("creating a profile requires a name and a gateway");
	if (!has_account(a))
		rv = check_login(a);
	if (!rv && !has_account(a))
		rv = app_create(a);
	if (rv)
		return rv;
	if (quipu_login(a->q, a->opt.token, a->opt.name, &e))
		return app_report(a, &e);
	show_account(a, "login", "Logged in");
	return APP_OK;
}

/* Logs in with the values in a copy of profile.json. */
static int login_from_file(struct app *a, const char *path)
{
	json_t *profile, *gateways = NULL, *url;
	const char *ca = "";
	char *directory, *ca_path;
	json_error_t e;
	size_t i;
	int rv;

	if (has_account(a))
		return app_fail(a, "exists",
				"cannot log in: %s already contains a profile; choose another "
				"directory with --home",
				a->opt.home);
	profile = strcmp(path, "-") == 0 ? json_loadf(stdin, JSON_REJECT_DUPLICATES, &e) :
					   json_load_file(path, JSON_REJECT_DUPLICATES, &e);
	if (!profile || json_unpack_ex(profile, &e, 0, "{s:s,s:s,s:o,s?s}", "token", &a->opt.token,
				       "name", &a->opt.name, "gateways", &gateways, "ca", &ca)) {
		json_decref(profile);
		return app_fail(a, "profile", "cannot import the profile %s: %s", path, e.text);
	}
	json_array_foreach(gateways, i, url)
		if (json_is_string(url) && a->opt.n_gateways < QUIPU_GATEWAYS_MAX)
			a->opt.gateway[a->opt.n_gateways++] = json_string_value(url);
	directory = file_parent_dir(path);
	ca_path = *ca == '/' ? xstrdup(ca) : xasprintf("%s/%s", directory, ca);
	if (*ca && !a->opt.ca)
		a->opt.ca = ca_path;
	rv = login(a);
	a->opt.ca = NULL;
	free(ca_path);
	free(directory);
	json_decref(profile);
	return rv;
}

int cmd_login(struct app *a, char **argv)
{
	int rv;

	if (!a->opt.token == !argv[0])
		return cli_usage_error(
			"login requires either a profile FILE (- for stdin) or --token");
	rv = app_open_if_exists(a);
	return rv ? rv : argv[0] ? login_from_file(a, argv[0]) : login(a);
}

int cmd_token(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	char *token = NULL;
	int rv = app_open(a);

	(void)argv;
	if (rv)
		return rv;
	quipu_access_token(a->q, &token, &op);
	rv = app_wait(a, &op);
	if (!rv && a->opt.json)
		view_event("token", "{s:o}", "token", view_string(token));
	else if (!rv)
		puts(view_safe(token));
	quipu_free(token);
	return rv;
}

/* ---- Settings ---------------------------------------------------------------------------- */

int cmd_lock(struct app *a, char **argv)
{
	struct quipu_op op = app_op(a);
	char pin[INPUT_ANSWER_SIZE];
	bool on = !argv[0];
	int rv;

	if (!on && strcmp(argv[0], "off") != 0)
		return cli_usage_error("unexpected argument \"%s\": expected off or nothing",
				       argv[0]);
	rv = app_open(a);
	if (!rv && on)
		rv = input_ask_secret(a, "PIN", true, pin);
	if (!rv) {
		quipu_set_registration_lock(a->q, on ? pin : NULL, &op);
		rv = app_wait(a, &op);
	}
	explicit_bzero(pin, sizeof pin);
	if (!rv && a->opt.json)
		view_event("lock", "{s:b}", "on", on);
	else if (!rv)
		puts(on ? "Registration lock is on. You will need this PIN to register your number "
			  "again.\nIf you forget it, you must wait until all your devices have "
			  "been inactive for 7 days." :
			  "Registration lock is off.");
	return rv;
}

struct setting {
	const char *name;
	enum quipu_setting id;
	const bool *value;
};

static void show_settings(const struct setting *all)
{
	struct table t;

	table_init(&t, "setting value");
	for (const struct setting *s = all; s->name; s++) {
		table_cell(&t, "%s", s->name);
		table_cell(&t, "%s", *s->value ? "on" : "off");
	}
	table_print(&t, stdout);
	table_drop(&t);
}

int cmd_settings(struct app *a, char **argv)
{
	struct quipu_settings values;
	const struct setting all[] = { { "receipts", QUIPU_SETTING_RECEIPTS, &values.receipts },
				       { "presence", QUIPU_SETTING_PRESENCE, &values.presence },
				       { "requests", QUIPU_SETTING_REQUESTS, &values.requests },
				       { "discovery", QUIPU_SETTING_DISCOVERY, &values.discovery },
				       { 0 } },
			     *changed = all;
	struct quipu_op get = app_op(a), set = app_op(a);
	int rv;

	if (argv[0] && (!argv[1] || (strcmp(argv[1], "on") && strcmp(argv[1], "off"))))
		return cli_usage_error("expected on or off after the name of the setting");
	while (argv[0] && changed->name && strcmp(changed->name, argv[0]) != 0)
		changed++;
	if (!changed->name)
		return cli_usage_error("unknown setting \"%s\"", argv[0]);
	rv = app_open(a);
	if (rv)
		return rv;
	if (argv[0]) {
		quipu_set_setting(a->q, changed->id, strcmp(argv[1], "on") == 0, &set);
		rv = app_wait(a, &set);
	}
	/* The devices exchange `receipts` and `discovery` as messages. */
	if (!rv && argv[0] &&
	    (changed->id == QUIPU_SETTING_RECEIPTS || changed->id == QUIPU_SETTING_DISCOVERY))
		rv = app_try_sync(a);
	else if (!rv)
		app_sync_briefly(a);
	if (!rv) {
		quipu_get_settings(a->q, &values, &get);
		rv = app_wait(a, &get);
	}
	if (!rv && a->opt.json)
		view_print_event("settings", view_parse(quipu_settings_json(&values)));
	else if (!rv)
		show_settings(all);
	return rv;
}
