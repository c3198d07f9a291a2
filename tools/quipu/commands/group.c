/* `quipu group`: creates groups and changes their members, roles and rules. */
#include "tools/lib/duration.h"
#include "tools/lib/table.h"
#include "tools/quipu/app/compose.h"
#include "tools/quipu/app/qr.h"
#include "tools/quipu/app/view.h"
#include "tools/quipu/commands/commands.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#define MEMBERS_MAX 256 /* in one command */

/* The arguments GROUP and CONTACT..., and the operation that applies them. */
struct change {
	uint64_t group, accounts[MEMBERS_MAX];
	size_t n;
	struct quipu_op op;
};

/* ---- Display ----------------------------------------------------------------------------- */

static const char *const role_names[] = { "", "member", "admin" };

static void print_group_json(struct app *a, const struct quipu_group *g)
{
	json_t *o = view_parse(quipu_group_json(g)), *members = json_object_get(o, "members");
	json_t *names = json_array();

	for (size_t i = 0; i < g->n_members; i++) {
		json_t *member = json_array_get(members, i);
		struct quipu_profile *profile;

		view_add_name(a, member, "name", g->members[i].account);
		quipu_get_profile(a->q, g->members[i].account, &profile, NULL);
		json_object_set_new(member, "profileName",
				    view_string(profile ? profile->name : ""));
		quipu_free(profile);
	}
	for (size_t i = 0; i < g->n_requests; i++) {
		struct quipu_profile *profile;

		quipu_get_profile(a->q, g->requests[i], &profile, NULL);
		json_array_append_new(names, view_string(profile ? profile->name : ""));
		quipu_free(profile);
	}
	json_object_set_new(o, "requestProfileNames", names);
	view_print_event("group", view_add_name(a, o, "name", g->id));
}

static void print_group_text(struct app *a, const struct quipu_group *g)
{
	struct buf text = BUF_INIT;
	struct table t;

	if (g->waiting) {
		puts("waiting until an admin approves your request to join; "
		     "`quipu group leave` withdraws it");
		return;
	}
	/* The prefix keeps a description from passing for the lines below it. */
	for (const char *line = g->description; *line; line += *line == '\n') {
		size_t n = strcspn(line, "\n");

		buf_clear(&text);
		printf("> %s\n", view_escape(&text, line, n, false));
		line += n;
	}
	buf_release(&text);
	table_init(&t, "member role");
	for (const struct quipu_member *m = g->members; m < g->members + g->n_members; m++) {
		table_cell(&t, "%s", view_name(a, m->account));
		table_cell(&t, "%s%s", role_names[m->role],
			   m->unapproved ? " (awaiting approval)" : "");
	}
	for (size_t i = 0; i < g->n_requests; i++) {
		table_cell(&t, "%s", view_name(a, g->requests[i]));
		table_cell(&t, "asks to join");
	}
	table_print(&t, stdout);
	for (size_t i = 0; i < VIEW_RULES; i++)
		if (g->rules & view_rules[i].bit)
			puts(view_rules[i].text);
	if (g->has_invitation)
		printf("anyone with the invitation can %sjoin\n",
		       g->rules & QUIPU_RULE_JOIN ? "ask to " : "");
}

static int show_group(struct app *a, uint64_t id)
{
	struct quipu_group *g;
	struct quipu_error e;

	if (quipu_get_group(a->q, id, &g, &e))
		return app_report(a, &e);
	(a->opt.json ? print_group_json : print_group_text)(a, g);
	quipu_free(g);
	return APP_OK;
}

int group_open(struct app *a, const char *name, uint64_t *group)
{
	int rv = app_open_chat(a, NULL, group);

	if (rv)
		return rv;
	if (quipu_resolve(a->q, name, group, NULL) == QUIPU_ERR_NOT_FOUND)
		return app_fail(
			a, "not-found",
			"there is no group named \"%s\": fetch new groups with `quipu chats "
			"--sync`, and use a name from `quipu group list`",
			name);
	a->chat = *group;
	return quipu_is_group(*group) ? APP_OK :
					app_fail(a, "not-found", "%s is not a group", name);
}

int cmd_group_members(struct app *a, char **argv)
{
	uint64_t group;
	int rv = group_open(a, argv[0], &group);

	return rv ? rv : show_group(a, group);
}

int cmd_group_list(struct app *a, char **argv)
{
	struct quipu_groups *list;
	struct quipu_error e;
	struct table t;
	int rv = app_open(a);

	(void)argv;
	if (rv)
		return rv;
	if (quipu_get_groups(a->q, &list, &e))
		return app_report(a, &e);
	table_init(&t, "group members id");
	for (const struct quipu_group *g = list->items; g < list->items + list->n; g++) {
		if (a->opt.json)
			print_group_json(a, g);
		table_cell(&t, "%s", view_name(a, g->id));
		table_cell(&t, g->n_members ? "%zu" : "?", g->n_members);
		table_cell(&t, "%016" PRIx64, g->id);
	}
	if (!a->opt.json)
		table_print(&t, stdout);
	table_drop(&t);
	quipu_free(list);
	return APP_OK;
}

/* ---- Changes ----------------------------------------------------------------------------- */

/* Opens the device and resolves the arguments. `group` and `contacts` may each be NULL. */
static int prepare(struct app *a, struct change *c, const char *group, char **contacts)
{
	int rv;

	*c = (struct change){ .op = app_op(a) };
	while (contacts && contacts[c->n])
		c->n++;
	if (c->n > MEMBERS_MAX)
		return cli_usage_error("cannot change %zu members in one command: the limit is %d",
				       c->n, MEMBERS_MAX);
	rv = group ? group_open(a, group, &c->group) : app_open(a);
	for (size_t i = 0; !rv && contacts && i < c->n; i++) {
		rv = app_resolve(a, contacts[i], &c->accounts[i]);
		if (!rv && quipu_is_group(c->accounts[i]))
			rv = app_fail(a, "not-found", "%s is a group, not a contact", contacts[i]);
	}
	return rv;
}

/* Waits for the change, and shows the group as it is afterwards. */
static int complete(struct app *a, struct change *c)
{
	int rv = app_wait(a, &c->op);

	return rv || a->opt.quiet ? rv : show_group(a, c->group);
}

static int check_unused(struct app *a, const char *name, uint64_t group)
{
	uint64_t existing;

	if (quipu_resolve(a->q, name, &existing, NULL) == QUIPU_OK && existing != group)
		return app_fail(a, "exists", "cannot name the group: the name %s is already in use",
				name);
	return APP_OK;
}

int cmd_group_create(struct app *a, char **argv)
{
	struct change c;
	int rv = prepare(a, &c, NULL, argv + 1);

	if (!rv)
		rv = check_unused(a, argv[0], 0);
	if (rv)
		return rv;
	quipu_group_create(a->q, argv[0], NULL, c.accounts, c.n, &c.group, &c.op);
	return complete(a, &c);
}

int cmd_group_rename(struct app *a, char **argv)
{
	char *title = compose_join(argv + 1);
	struct change c;
	int rv = prepare(a, &c, argv[0], NULL);

	if (!rv)
		rv = check_unused(a, title, c.group);
	if (!rv)
		quipu_group_set_info(a->q, c.group, title, NULL, NULL, &c.op);
	free(title);
	return rv ? rv : complete(a, &c);
}

int cmd_group_describe(struct app *a, char **argv)
{
	char *text = compose_join(argv + 1);
	struct change c;
	int rv = prepare(a, &c, argv[0], NULL);

	if (!rv)
		quipu_group_set_info(a->q, c.group, NULL, NULL, strcmp(text, "off") ? text : "",
				     &c.op);
	free(text);
	return rv ? rv : complete(a, &c);
}

int cmd_group_add(struct app *a, char **argv)
{
	struct change c;
	int rv = prepare(a, &c, argv[0], argv + 1);

	if (rv)
		return rv;
	quipu_group_add(a->q, c.group, c.accounts, c.n, &c.op);
	return complete(a, &c);
}

int cmd_group_remove(struct app *a, char **argv)
{
	struct change c;
	int rv = prepare(a, &c, argv[0], argv + 1);

	if (rv)
		return rv;
	quipu_group_remove(a->q, c.group, c.accounts, c.n, &c.op);
	return complete(a, &c);
}

static bool is_waiting(struct app *a, uint64_t group, uint64_t account)
{
	struct quipu_group *g;
	bool waiting;

	if (quipu_get_group(a->q, group, &g, NULL))
		return false;
	waiting = g->waiting && account == quipu_account(a->q)->id;
	for (size_t i = 0; i < g->n_requests; i++)
		waiting |= g->requests[i] == account;
	quipu_free(g);
	return waiting;
}

int cmd_group_deny(struct app *a, char **argv)
{
	struct change c;
	int rv = prepare(a, &c, argv[0], argv + 1);

	if (rv)
		return rv;
	quipu_group_answer_request(a->q, c.group, c.accounts[0], false, &c.op);
	return complete(a, &c);
}

int cmd_group_approve(struct app *a, char **argv)
{
	struct change c;
	int rv = prepare(a, &c, argv[0], argv + 1);

	if (rv)
		return rv;
	if (is_waiting(a, c.group, c.accounts[0]))
		quipu_group_answer_request(a->q, c.group, c.accounts[0], true, &c.op);
	else
		quipu_group_approve(a->q, c.group, c.accounts[0], &c.op);
	if (app_await_online(a, &c.op))
		return a->status;
	if (strcmp(c.op.error.name, "identity-changed") != 0)
		return complete(a, &c);
	return app_fail(a, c.op.error.name,
			"cannot approve %s: the safety number has changed since you verified it; "
			"compare it again, then run `quipu safety %s%s verified`",
			view_name(a, c.accounts[0]), argv[1][0] == '-' ? "-- " : "",
			view_quote(argv[1]));
}

/* Call it before this account gives up its role. No other member would inherit that. */
static int check_admin_remains(struct app *a, uint64_t group)
{
	struct quipu_group *g;
	bool abandons;

	if (a->opt.force)
		return APP_OK;
	app_sync_briefly(a); /* the other admins may have left */
	if (quipu_get_group(a->q, group, &g, NULL))
		return APP_OK;
	abandons = g->role == QUIPU_ROLE_ADMIN && g->n_members > 1;
	for (size_t i = 0; i < g->n_members; i++)
		if (g->members[i].role == QUIPU_ROLE_ADMIN &&
		    g->members[i].account != quipu_account(a->q)->id)
			abandons = false;
	quipu_free(g);
	if (abandons)
		return app_fail(
			a, "only-admin",
			"you are the only admin: run `quipu group promote GROUP CONTACT` "
			"first, or add --force, and the group will never have an admin again");
	return APP_OK;
}

/* Waits for the change. Returns true if the library has rejected it because the other admins are
 * gone, and --force asks for the repetition that overrides that. */
static bool must_repeat(struct app *a, struct change *c)
{
	a->connected = true;
	while (!c->op.finished && !app_step(a))
		;
	if (!a->opt.force || strcmp(c->op.error.name, "only-admin") != 0)
		return false;
	c->op = app_op(a);
	return true;
}

int cmd_group_leave(struct app *a, char **argv)
{
	struct change c;
	int rv = prepare(a, &c, argv[0], NULL);

	if (!rv)
		rv = check_admin_remains(a, c.group);
	if (rv)
		return rv;
	do
		quipu_group_leave(a->q, c.group, &c.op);
	while (must_repeat(a, &c));
	return app_wait(a, &c.op);
}

static int set_role(struct app *a, char **argv, enum quipu_role role)
{
	struct change c;
	int rv = prepare(a, &c, argv[0], argv + 1);

	if (!rv && role != QUIPU_ROLE_ADMIN && c.accounts[0] == quipu_account(a->q)->id)
		rv = check_admin_remains(a, c.group);
	if (rv)
		return rv;
	do
		quipu_group_set_role(a->q, c.group, c.accounts[0], role, &c.op);
	while (must_repeat(a, &c));
	return complete(a, &c);
}

int cmd_group_promote(struct app *a, char **argv)
{
	return set_role(a, argv, QUIPU_ROLE_ADMIN);
}

int cmd_group_demote(struct app *a, char **argv)
{
	return set_role(a, argv, QUIPU_ROLE_MEMBER);
}

static int set_rule(struct app *a, const char *group, enum quipu_rule rule, const char *value)
{
	struct change c;
	int rv;

	if (strcmp(value, "admins") != 0 && strcmp(value, "everyone") != 0)
		return cli_usage_error("invalid value \"%s\": expected admins or everyone", value);
	rv = prepare(a, &c, group, NULL);
	if (rv)
		return rv;
	quipu_group_set_rule(a->q, c.group, rule, strcmp(value, "admins") == 0, &c.op);
	return complete(a, &c);
}

int cmd_group_rules(struct app *a, char **argv)
{
	for (const struct view_rule *r = view_rules; r < view_rules + VIEW_RULES; r++)
		if (strcmp(argv[1], r->name) == 0)
			return set_rule(a, argv[0], r->bit, argv[2]);
	return cli_usage_error("invalid action \"%s\": expected write, add, name or join", argv[1]);
}

int cmd_group_timer(struct app *a, char **argv)
{
	struct change c;
	uint32_t seconds;
	int rv = duration_parse_argument(argv[1], &seconds);

	if (!rv)
		rv = prepare(a, &c, argv[0], NULL);
	if (rv)
		return rv;
	quipu_group_set_timer(a->q, c.group, seconds, &c.op);
	rv = app_wait(a, &c.op);
	return rv ? rv : conversation_show_timer(a, c.group);
}

/* ---- Invitations ------------------------------------------------------------------------- */

static void print_code(struct app *a, uint64_t group, const char *code)
{
	const char *name = view_name(a, group);

	if (a->opt.json) {
		view_event("invitation", "{s:o,s:s,s:s}", "group", view_id(group), "name",
			   quipu_name(a->q, group), "invitation", code);
		return;
	}
	qr_show(&a->opt, code);
	printf("Anyone with this invitation can join %s:\n\n  quipu group join %s\n\n"
	       "Revoke it with `quipu group invite %s%s off`.\n"
	       "It also ends when a member is removed, an admin registers again, the last\n"
	       "admin leaves or is demoted, or you remove one of your devices.\n",
	       name, view_quote(code), name[0] == '-' ? "-- " : "", view_quote(name));
}

/* The library reports an existing code before it checks the role. */
static int explain_refused_invite(struct app *a, struct change *c, const char *name)
{
	struct quipu_group *g;
	bool admin = !quipu_get_group(a->q, c->group, &g, NULL) && g->role == QUIPU_ROLE_ADMIN;

	quipu_free(g);
	if (!admin)
		return app_report(a, &(struct quipu_error){ QUIPU_ERR_DENIED, "role",
							    "only admins can invite with a code" });
	return app_fail(
		a, c->op.error.name,
		"%s; `quipu group invite %s%s new` creates another code, and ends the old one",
		c->op.error.message, *name == '-' ? "-- " : "", view_quote(name));
}

int cmd_group_invite(struct app *a, char **argv)
{
	bool revoke = argv[1] && strcmp(argv[1], "off") == 0;
	char *code = NULL;
	struct change c;
	int rv;

	if (argv[1] && !revoke && strcmp(argv[1], "new") != 0)
		return cli_usage_error("invalid value \"%s\": expected new or off", argv[1]);
	rv = prepare(a, &c, argv[0], NULL);
	if (rv)
		return rv;
	if (revoke) {
		quipu_group_revoke_invite(a->q, c.group, &c.op);
		return complete(a, &c);
	}
	quipu_group_invite(a->q, c.group, argv[1] != NULL, &code, &c.op);
	if (app_await_online(a, &c.op))
		return a->status;
	if (c.op.error.code == QUIPU_ERR_EXISTS || strcmp(c.op.error.name, "role") == 0)
		return explain_refused_invite(a, &c, argv[0]);
	rv = app_wait(a, &c.op);
	if (!rv)
		print_code(a, c.group, code);
	quipu_free(code);
	return rv;
}

#define WEB_INVITE_FRAGMENT "#join=" /* precedes the code in an invite link of the web app */

int cmd_group_join(struct app *a, char **argv)
{
	const char *fragment = strstr(argv[0], WEB_INVITE_FRAGMENT);
	const char *code = fragment ? fragment + strlen(WEB_INVITE_FRAGMENT) : argv[0];
	struct change c;
	int rv = prepare(a, &c, NULL, NULL);

	if (rv)
		return rv;
	quipu_group_join(a->q, code, &c.group, &c.op);
	rv = app_wait(a, &c.op);
	/* The local name can differ from the title. */
	if (!rv && !a->opt.quiet && !a->opt.json)
		printf("%s. The group is saved as %s\n",
		       is_waiting(a, c.group, quipu_account(a->q)->id) ? "Asked to join" : "Joined",
		       view_name(a, c.group));
	return rv ? rv : complete(a, &c);
}

int cmd_group_invitations(struct app *a, char **argv)
{
	struct quipu_invitations *list;
	struct quipu_op op = app_op(a);
	struct table t;
	int rv = app_open(a);

	(void)argv;
	if (rv)
		return rv;
	quipu_get_invitations(a->q, &list, &op);
	rv = app_wait(a, &op);
	if (rv)
		return rv;
	table_init(&t, "group inviter");
	for (const struct quipu_invitation *i = list->items; i < list->items + list->n; i++) {
		if (a->opt.json)
			view_event("invited", "{s:o,s:s,s:o}", "group", view_id(i->group), "name",
				   quipu_name(a->q, i->group), "by", view_id(i->inviter));
		table_cell(&t, "%s", view_name(a, i->group));
		table_cell(&t, "%s", view_name(a, i->inviter));
	}
	if (!a->opt.json)
		table_print(&t, stdout);
	table_drop(&t);
	quipu_free(list);
	return APP_OK;
}

static int answer_invitation(struct app *a, const char *group, bool accept)
{
	struct change c;
	int rv = prepare(a, &c, group, NULL);

	/* A decline covers only the records that this device has read. */
	if (!rv && !accept)
		rv = app_try_sync(a);
	if (rv)
		return rv;
	quipu_answer_invitation(a->q, c.group, accept, &c.op);
	rv = app_wait(a, &c.op);
	/* This sends the answer to the account's other devices. */
	return rv ? rv : app_try_sync(a);
}

int cmd_group_accept(struct app *a, char **argv)
{
	return answer_invitation(a, argv[0], true);
}

int cmd_group_decline(struct app *a, char **argv)
{
	return answer_invitation(a, argv[0], false);
}
