/* `quipu group`: creates groups and changes their members, roles and rules.
 *
 * The profile stores a group as a contact, so send, chat and history accept its name. Members
 * learn the name from an encrypted message, sent by the member who adds them or renames the
 * group. */
#include "base/alloc.h"
#include "client/e2ee/title.h"
#include "tools/lib/cli.h"
#include "tools/quipu/commands/invitations.h"
#include "tools/quipu/qr.h"
#include "tools/quipu/groups.h"
#include "tools/quipu/commands/timer.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>

struct group_command {
	struct app app;
	uint64_t group;
	bool applied, rejected;
	struct messenger_group_request change; /* points into the fields below */
	uint64_t accounts[GROUPCHANGE_TARGETS_MAX];
	struct invitation invite;
	uint8_t key[PRIM_KEY]; /* encrypts `title` when the group is renamed */
	struct buf title;
};

/* ---- Submitting a change ----------------------------------------------------------------- */

static void stop_if_done(struct group_command *g)
{
	if (g->rejected)
		app_stop(&g->app, APP_FAILED);
	else if (g->applied && client_outbox_len(g->app.client) == 0)
		app_stop(&g->app, APP_OK);
}

static void on_event(struct app *a, const struct client_event *ev)
{
	struct group_command *g = a->arg;

	if (ev->type == CLIENT_EV_SETTLED)
		stop_if_done(g);
}

static const char *explain_problem(const char *problem)
{
	static const struct {
		const char *name, *text;
	} messages[] = {
		{ "not-member", "you are not a member of this group" },
		{ "role", "your role in the group does not allow this; `quipu group members` "
			  "lists the admins" },
		{ "no-target", "that account is not a member of the group" },
		{ "member", "that account is already a member of the group" },
		{ "group-full", "the group has reached its member limit" },
		{ "link", "this invitation is no longer valid; ask for a new one" },
		{ "exists", "another member has already created an invitation; ask them for it, "
			    "or replace it with `quipu group invite GROUP new`" },
		{ "unknown-recipient",
		  "cannot add a member: the account does not exist or does not allow "
		  "you to add it" },
		{ "unverified",
		  "cannot approve the member: the account has a new identity; compare "
		  "`quipu safety CONTACT` with the member, then confirm it with `quipu "
		  "safety CONTACT verified`" },
		{ "group-history", "the server returned a group change that failed verification" },
	};
	size_t i;

	for (i = 0; i < sizeof messages / sizeof messages[0]; i++)
		if (strcmp(messages[i].name, problem) == 0)
			return messages[i].text;
	return problem;
}

static void on_change_done(struct app *a, uint64_t group, const char *problem)
{
	struct group_command *g = a->arg;

	if (group != g->group)
		return;
	g->applied = !problem;
	g->rejected = problem;
	if (problem)
		app_fail(a->opt, problem, "%s", explain_problem(problem));
	stop_if_done(g);
}

/* Sends the group's name to its members. The message waits in the outbox until the change has
 * been applied. */
static int announce_name(struct group_command *g, const char *name, struct err *e)
{
	struct content *c = xcalloc(1, sizeof *c);
	uint64_t seq;
	int rv;

	c->kind = CONTENT_GROUP;
	c->text = span_text(name);
	if (g->title.len)
		c->data = span_of(g->key, sizeof g->key);
	rv = messenger_send(g->app.messenger, g->group, c, 0, &seq, e);
	free(c);
	return rv;
}

/* Submits g->change and waits for the result. Also announces `name` unless it is NULL. */
static int submit_change(struct group_command *g, const char *name)
{
	struct err e;

	if (messenger_group_change(g->app.messenger, g->group, &g->change, &e) ||
	    (name && announce_name(g, name, &e)))
		return app_fail(g->app.opt, "group", "%s", e.msg);
	g->app.group_change_done = on_change_done;
	return app_run(&g->app);
}

/* ---- Subcommands; argv starts after the GROUP argument ----------------------------------- */

static int show_group(struct group_command *g)
{
	return g->app.opt->quiet ? APP_OK : groups_show(&g->app, g->group);
}

static int resolve_targets(struct group_command *g, int n, char **names)
{
	struct err e;
	int i;

	if (n > GROUPCHANGE_TARGETS_MAX)
		return cli_usage_error("cannot change %d members in one command: the limit is %d",
				       n, GROUPCHANGE_TARGETS_MAX);
	for (i = 0; i < n; i++) {
		if (profile_resolve_contact(&g->app.profile, names[i], &g->accounts[i], &e))
			return app_fail(g->app.opt, "not-found", "%s", e.msg);
		if (is_group_id(g->accounts[i]))
			return app_fail(g->app.opt, "not-found", "%s is a group, not a contact",
					names[i]);
	}
	g->change.accounts = g->accounts;
	g->change.n = (unsigned)n;
	return APP_OK;
}

static int create_group(struct group_command *g, int n, char **argv)
{
	const char *name = argv[-1]; /* NAME takes the place of the GROUP argument */
	struct profile *p = &g->app.profile;
	uint64_t existing;
	struct err e;
	int rv = resolve_targets(g, n, argv);

	if (rv)
		return rv;
	if (profile_resolve_contact(p, name, &existing, NULL) == 0)
		return app_fail(g->app.opt, "exists",
				"cannot create the group: the name %s is already in use", name);
	rand_fill(&rand_real, &g->group, sizeof g->group);
	g->group |= 1ull << 63; /* the top bit distinguishes group IDs from account IDs */
	if (profile_add_contact(p, name, g->group, &e) || profile_save(p, &e))
		return app_fail(g->app.opt, "name", "%s", e.msg);
	rv = submit_change(g, name);
	/* Release the name if the group was not created. */
	if (g->rejected) {
		json_object_del(json_object_get(p->json, "contacts"), name);
		profile_save(p, NULL);
	}
	return rv ? rv : show_group(g);
}

/* Implements add, remove, promote, demote, owner and approve. */
static int change_members(struct group_command *g, int n, char **argv)
{
	int rv = resolve_targets(g, n, argv);

	if (!rv)
		rv = submit_change(g, g->change.action == GROUPCHANGE_ADD ||
						      g->change.action == GROUPCHANGE_APPROVE ?
					      profile_display_name(&g->app.profile, g->group) :
					      NULL);
	return rv ? rv : show_group(g);
}

static int leave_group(struct group_command *g, int n, char **argv)
{
	(void)n;
	(void)argv;
	return submit_change(g, NULL);
}

static int accept_invitation(struct group_command *g, int n, char **argv)
{
	(void)n;
	(void)argv;
	return invitations_respond(&g->app, g->group, true);
}

static int decline_invitation(struct group_command *g, int n, char **argv)
{
	int rv = invitations_respond(&g->app, g->group, false);

	return rv ? rv : leave_group(g, n, argv);
}

static int rename_group(struct group_command *g, int n, char **argv)
{
	uint64_t existing;
	int rv;

	(void)n;
	if (!user_name_valid(argv[0]) ||
	    profile_resolve_contact(&g->app.profile, argv[0], &existing, NULL) == 0)
		return app_fail(g->app.opt, "name",
				"cannot rename the group to \"%s\": the name must be "
				"unused and consist of letters, digits, dashes and dots",
				argv[0]);
	rand_fill(&rand_real, g->key, sizeof g->key);
	title_encrypt(g->key, g->group, span_text(argv[0]), &g->title);
	g->change.data = span_of(g->title.data, g->title.len);
	rv = submit_change(g, argv[0]);
	if (g->applied)
		groups_set_name(&g->app.profile, g->group, argv[0], strlen(argv[0]), true);
	return rv ? rv : show_group(g);
}

static int set_rule(struct group_command *g, int n, char **argv)
{
	bool admins = n == 2 && strcmp(argv[1], "admins") == 0;
	unsigned i;
	int rv;

	for (i = 0; i < N_GROUP_PERMISSIONS && strcmp(argv[0], group_permissions[i].name) != 0; i++)
		;
	if (i == N_GROUP_PERMISSIONS || (!admins && strcmp(argv[1], "everyone") != 0))
		return cli_usage_error(
			"usage: quipu group rules GROUP write|add|name everyone|admins");
	g->change.number = admins ? group_permissions[i].bit : 0;
	g->change.preserve_rules = GROUPRULES_ALL & ~group_permissions[i].bit;
	rv = submit_change(g, NULL);
	return rv ? rv : show_group(g);
}

static int set_approval(struct group_command *g, int n, char **argv)
{
	bool on = strcmp(argv[0], "on") == 0;
	int rv;

	(void)n;
	if (!on && strcmp(argv[0], "off") != 0)
		return cli_usage_error("usage: quipu group approval GROUP on|off");
	g->change.number = on ? GROUPRULES_APPROVAL : 0;
	g->change.preserve_rules = GROUPRULES_ALL & ~GROUPRULES_APPROVAL;
	rv = submit_change(g, NULL);
	return rv ? rv : show_group(g);
}

static int manage_invitation(struct group_command *g, int n, char **argv)
{
	const char *mode = n ? argv[0] : "", *name;
	struct buf text = BUF_INIT;
	int rv;

	if (*mode && strcmp(mode, "new") != 0 && strcmp(mode, "off") != 0)
		return cli_usage_error("usage: quipu group invite GROUP [new|off]");
	rand_fill(&rand_real, g->invite.seed, sizeof g->invite.seed);
	g->change.invite = strcmp(mode, "off") ? &g->invite : NULL;
	g->change.only_if_absent = !*mode;
	rv = submit_change(g, NULL);
	if (rv || !g->change.invite)
		return rv ? rv : show_group(g);
	if (!messenger_group_invite(g->app.messenger, g->group, &g->invite))
		return app_fail(g->app.opt, "link",
				"another member has already revoked the invitation");
	/* The group may have been renamed while the change was in flight. */
	name = profile_display_name(&g->app.profile, g->group);
	snprintf(g->invite.title, sizeof g->invite.title, "%s", name);
	invitation_format_link(&g->invite, &text);
	buf_u8(&text, 0);
	if (g->app.opt->json) {
		view_print_json(stdout, json_pack("{s:s,s:o,s:s,s:s}", "event", "invitation",
						  "group", view_id(g->group), "name", name,
						  "invitation", (const char *)text.data));
	} else {
		qr_show(g->app.opt, (const char *)text.data);
		printf("Anyone with this invitation can join %s until you run `quipu group "
		       "invite %s off`:\n"
		       "\n"
		       "  quipu group join %s\n",
		       name, name, (const char *)text.data);
	}
	prim_wipe_buf(&text);
	return APP_OK;
}

/* The invitation takes the place of the GROUP argument. */
static int join_group(struct group_command *g, int n, char **argv)
{
	const char *text = argv[-1];
	int rv = invitation_parse_link(&g->invite, text, strlen(text));

	(void)n;
	if (rv)
		return app_fail(g->app.opt, "invitation",
				rv == ERR_VERSION ?
					"cannot join: the invitation requires a newer version of "
					"quipu" :
					"cannot join: invalid invitation; ask a member to run "
					"`quipu group invite`");
	g->group = g->invite.group;
	g->change.invite = &g->invite;
	rv = submit_change(g, NULL);
	if (g->applied && !profile_has_contact(&g->app.profile, g->group))
		groups_set_name(&g->app.profile, g->group, g->invite.title, strlen(g->invite.title),
				false);
	/* The local name can differ from the title in the invitation. */
	if (!rv && !g->app.opt->quiet && !g->app.opt->json)
		printf("Joined. The group is saved as %s\n",
		       profile_display_name(&g->app.profile, g->group));
	return rv ? rv : show_group(g);
}

static int set_timer(struct group_command *g, int n, char **argv)
{
	uint64_t seconds = 0;
	int rv;

	(void)n;
	if (!timer_parse(argv[0], &seconds))
		return APP_USAGE;
	g->change.number = (uint32_t)seconds;
	rv = submit_change(g, NULL);
	return rv ? rv : timer_show(&g->app, g->group);
}

static int list_members(struct group_command *g, int n, char **argv)
{
	(void)n;
	(void)argv;
	return groups_show(&g->app, g->group);
}

/* ---- Dispatch ---------------------------------------------------------------------------- */

static const struct subcommand {
	const char *name;
	int (*run)(struct group_command *g, int n, char **argv);
	enum groupchange_action action;
	enum group_member_role role;
} subcommands[] = {
	{ "create", create_group, GROUPCHANGE_CREATE, 0 },
	{ "add", change_members, GROUPCHANGE_ADD, 0 },
	{ "remove", change_members, GROUPCHANGE_REMOVE, 0 },
	{ "promote", change_members, GROUPCHANGE_ROLE, GROUP_ROLE_ADMIN },
	{ "demote", change_members, GROUPCHANGE_ROLE, GROUP_ROLE_MEMBER },
	{ "owner", change_members, GROUPCHANGE_ROLE, GROUP_ROLE_OWNER },
	{ "rules", set_rule, GROUPCHANGE_RULES, 0 },
	{ "approval", set_approval, GROUPCHANGE_RULES, 0 },
	{ "approve", change_members, GROUPCHANGE_APPROVE, 0 },
	{ "rename", rename_group, GROUPCHANGE_TITLE, 0 },
	{ "invite", manage_invitation, GROUPCHANGE_INVITE, 0 },
	{ "join", join_group, GROUPCHANGE_JOIN, 0 },
	{ "timer", set_timer, GROUPCHANGE_TIMER, 0 },
	{ "leave", leave_group, GROUPCHANGE_LEAVE, 0 },
	{ "accept", accept_invitation, 0, 0 },
	{ "decline", decline_invitation, GROUPCHANGE_LEAVE, 0 },
	{ "members", list_members, 0, 0 },
};
#define N_SUBCOMMANDS (sizeof subcommands / sizeof subcommands[0])

static int run_subcommand(struct group_command *g, const struct subcommand *sub, int argc,
			  char **argv)
{
	struct err e;

	g->change.action = sub->action;
	g->change.role = sub->role;
	if (sub->run == create_group || sub->run == join_group)
		return sub->run(g, argc - 2, argv + 2);
	if (profile_resolve_contact(&g->app.profile, argv[1], &g->group, &e))
		return app_fail(g->app.opt, "not-found", "%s", e.msg);
	if (!is_group_id(g->group))
		return app_fail(g->app.opt, "not-found", "%s is not a group", argv[1]);
	return sub->run(g, argc - 2, argv + 2);
}

int cmd_group(const struct options *o, int argc, char **argv)
{
	bool all = strcmp(argv[0], "list") == 0;
	bool invitations = strcmp(argv[0], "invitations") == 0;
	struct group_command g = { .group = 0 };
	size_t i;
	int rv;

	for (i = 0; !all && !invitations && i < N_SUBCOMMANDS; i++)
		if (strcmp(argv[0], subcommands[i].name) == 0)
			break;
	AN(i < N_SUBCOMMANDS); /* main.c lists the same subcommands */
	rv = app_open(&g.app, o, on_event, &g);
	if (rv)
		return rv;
	if (invitations)
		g.app.status = invitations_list(&g.app);
	else
		g.app.status = all ? groups_list(&g.app) :
				     run_subcommand(&g, &subcommands[i], argc, argv);
	app_close(&g.app);
	buf_release(&g.title);
	prim_wipe(&g.invite, sizeof g.invite);
	return g.app.status;
}
