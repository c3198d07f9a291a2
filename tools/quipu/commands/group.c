/* group: make one, and change who is in it and who may do what.  To a profile a group is a
 * contact like any other, so that send, chat and history take its name; the name is told to
 * members inside of the encryption, by whoever invites them or gives it another one. */
#include "base/alloc.h"
#include "client/e2ee/title.h"
#include "tools/quipu/commands/invitations.h"
#include "tools/quipu/qr.h"
#include "tools/quipu/groups.h"
#include "tools/quipu/commands/timer.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>

struct grouping {
	struct app app;
	uint64_t group;
	bool made, refused;
	struct crypt_wish wish; /* borrows what follows */
	uint64_t accounts[GROUPCHANGE_TARGETS_MAX];
	struct invitation link;
	uint8_t key[PRIM_KEY]; /* of another name, sealed: */
	struct buf title;
};

/* ---- making a change ------------------------------------------------------ */

static void maybe_done(struct grouping *g)
{
	if (g->refused)
		app_leave(&g->app, APP_FAILED);
	else if (g->made && client_outbox_len(g->app.client) == 0)
		app_leave(&g->app, APP_OK);
}

static void on_event(struct app *a, const struct client_event *ev)
{
	struct grouping *g = a->arg;

	if (ev->type == CLIENT_EV_SETTLED)
		maybe_done(g);
}

static const char *why_not(const char *problem)
{
	static const struct {
		const char *name, *text;
	} known[] = {
		{ "not-member", "you are not in that group" },
		{ "role", "your role in the group does not allow it; `quipu group members` shows "
			  "who is an admin" },
		{ "no-target", "who it is about is not in the group" },
		{ "member", "who is to come in is there already" },
		{ "group-full", "the group has as many members as one can have" },
		{ "link", "that invitation is not good any more; ask for a new one" },
		{ "exists", "somebody else has made an invitation, and can show it; `quipu group "
			    "invite GROUP new` ends that one and makes another" },
		{ "unknown-recipient", "one of them has no account here, or will not be added by "
				       "you" },
		{ "unverified", "cannot approve the member: the account has a new identity; "
				"compare `quipu safety WHO` with the member, then confirm it with "
				"`quipu safety WHO same`" },
		{ "group-history", "the server showed a change that no member can have made" },
	};
	size_t i;

	for (i = 0; i < sizeof known / sizeof known[0]; i++)
		if (strcmp(known[i].name, problem) == 0)
			return known[i].text;
	return problem;
}

static void on_made(struct app *a, uint64_t group, const char *problem)
{
	struct grouping *g = a->arg;

	if (group != g->group)
		return;
	g->made = !problem;
	g->refused = problem;
	if (problem)
		app_fail(a->opt, problem, "%s", why_not(problem));
	maybe_done(g);
}

/* Members learn the name; it waits in the outbox until the change is made. */
static int tell_name(struct grouping *g, const char *name, struct err *e)
{
	struct content *c = xcalloc(1, sizeof *c);
	uint64_t seq;
	int rv;

	c->kind = CONTENT_GROUP;
	c->text = span_text(name);
	if (g->title.len)
		c->data = span_of(g->key, sizeof g->key);
	rv = crypt_send(g->app.crypt, g->group, c, 0, &seq, e);
	free(c);
	return rv;
}

/* The change, and a name that is told with it, or NULL.  What is shown then is the
 * caller's. */
static int run(struct grouping *g, const char *name)
{
	struct err e;

	if (crypt_group_change(g->app.crypt, g->group, &g->wish, &e) ||
	    (name && tell_name(g, name, &e)))
		return app_fail(g->app.opt, "group", "%s", e.msg);
	g->app.group_made = on_made;
	return app_run(&g->app);
}

/* ---- the verbs: argv is what stands behind GROUP -------------------------- */

static int show(struct grouping *g)
{
	return g->app.opt->quiet ? APP_OK : rooms_show(&g->app, g->group);
}

static int find(struct grouping *g, int n, char **who)
{
	struct err e;
	int i;

	for (i = 0; i < n; i++) {
		if (profile_contact(&g->app.profile, who[i], &g->accounts[i], &e))
			return app_fail(g->app.opt, "not-found", "%s", e.msg);
		if (group_is(g->accounts[i]))
			return app_fail(g->app.opt, "not-found", "%s is a group", who[i]);
	}
	g->wish.accounts = g->accounts;
	g->wish.n = (unsigned)n;
	return APP_OK;
}

static int create(struct grouping *g, int n, char **argv)
{
	const char *name = argv[-1];
	struct profile *p = &g->app.profile;
	uint64_t taken;
	struct err e;
	int rv = find(g, n, argv);

	if (rv)
		return rv;
	if (profile_contact(p, name, &taken, NULL) == 0)
		return app_fail(g->app.opt, "exists", "%s is a contact already", name);
	rand_fill(&rand_real, &g->group, sizeof g->group);
	g->group |= 1ull << 63;
	if (profile_add_contact(p, name, g->group, &e) || profile_save(p, &e))
		return app_fail(g->app.opt, "name", "%s", e.msg);
	rv = run(g, name);
	/* A group that was not made is no contact. */
	if (g->refused) {
		json_object_del(json_object_get(p->json, "contacts"), name);
		profile_save(p, NULL);
	}
	return rv ? rv : show(g);
}

/* add, remove, promote, demote, owner, approve */
static int people(struct grouping *g, int n, char **argv)
{
	int rv = find(g, n, argv);

	if (!rv)
		rv = run(g, g->wish.action == GROUPCHANGE_ADD ||
					    g->wish.action == GROUPCHANGE_APPROVE ?
				    profile_who(&g->app.profile, g->group) :
				    NULL);
	return rv ? rv : show(g);
}

static int leave(struct grouping *g, int n, char **argv)
{
	(void)n;
	(void)argv;
	return run(g, NULL);
}

static int accept_invitation(struct grouping *g, int n, char **argv)
{
	(void)n;
	(void)argv;
	return invitations_respond(&g->app, g->group, true);
}

static int decline_invitation(struct grouping *g, int n, char **argv)
{
	int rv = invitations_respond(&g->app, g->group, false);

	return rv ? rv : leave(g, n, argv);
}

static int rename_to(struct grouping *g, int n, char **argv)
{
	uint64_t taken;
	int rv;

	(void)n;
	if (!person_name_ok(argv[0]) ||
	    profile_contact(&g->app.profile, argv[0], &taken, NULL) == 0)
		return app_fail(g->app.opt, "name",
				"\"%s\" is a contact already, or no name: "
				"letters, digits, dashes and dots",
				argv[0]);
	rand_fill(&rand_real, g->key, sizeof g->key);
	title_seal(g->key, g->group, span_text(argv[0]), &g->title);
	g->wish.data = span_of(g->title.data, g->title.len);
	rv = run(g, argv[0]);
	if (g->made)
		rooms_name(&g->app.profile, g->group, argv[0], strlen(argv[0]), true);
	return rv ? rv : show(g);
}

static int set_rule(struct grouping *g, int n, char **argv)
{
	bool admins = n == 2 && strcmp(argv[1], "admins") == 0;
	unsigned i;
	int rv;

	for (i = 0; i < ROOMS_RULES && strcmp(argv[0], rooms_rules[i].name) != 0; i++)
		;
	if (i == ROOMS_RULES || (!admins && strcmp(argv[1], "everybody") != 0))
		return app_usage("group rules GROUP write|add|name everybody|admins");
	g->wish.number = admins ? rooms_rules[i].bit : 0;
	g->wish.keep = GROUPRULES_ALL & ~rooms_rules[i].bit;
	rv = run(g, NULL);
	return rv ? rv : show(g);
}

static int set_approval(struct grouping *g, int n, char **argv)
{
	bool on = strcmp(argv[0], "on") == 0;
	int rv;

	(void)n;
	if (!on && strcmp(argv[0], "off") != 0)
		return app_usage("group approval GROUP on|off");
	g->wish.number = on ? GROUPRULES_APPROVAL : 0;
	g->wish.keep = GROUPRULES_ALL & ~GROUPRULES_APPROVAL;
	rv = run(g, NULL);
	return rv ? rv : show(g);
}

static int invite(struct grouping *g, int n, char **argv)
{
	const char *how = n ? argv[0] : "", *name;
	struct buf text = BUF_INIT;
	int rv;

	if (*how && strcmp(how, "new") != 0 && strcmp(how, "off") != 0)
		return app_usage("group invite GROUP, or with \"new\" or \"off\" behind it");
	rand_fill(&rand_real, g->link.seed, sizeof g->link.seed);
	g->wish.link = strcmp(how, "off") ? &g->link : NULL;
	g->wish.first = !*how;
	rv = run(g, NULL);
	if (rv || !g->wish.link)
		return rv ? rv : show(g);
	if (!crypt_group_link(g->app.crypt, g->group, &g->link))
		return app_fail(g->app.opt, "link", "somebody has ended it already");
	name = profile_who(&g->app.profile, g->group); /* it may have been changed meanwhile */
	snprintf(g->link.title, sizeof g->link.title, "%s", name);
	invitation_text(&g->link, &text);
	buf_u8(&text, 0);
	if (g->app.opt->json) {
		view_print_json(stdout, json_pack("{s:s,s:o,s:s,s:s}", "event", "invitation",
						  "group", view_id(g->group), "name", name,
						  "invitation", (const char *)text.data));
	} else {
		qr_show(g->app.opt, (const char *)text.data);
		printf("whoever has this can join %s, until `quipu group invite %s off`:\n\n"
		       "  quipu group join %s\n",
		       name, name, (const char *)text.data);
	}
	prim_wipe_buf(&text);
	return APP_OK;
}

/* Instead of GROUP stands the invitation. */
static int join(struct grouping *g, int n, char **argv)
{
	const char *text = argv[-1];
	int rv = invitation_read(&g->link, text, strlen(text));

	(void)n;
	if (rv)
		return app_fail(g->app.opt, "invitation",
				rv == ERR_VERSION ?
					"that invitation needs a newer program" :
					"that is no invitation: `quipu group invite` shows one");
	g->group = g->link.group;
	g->wish.link = &g->link;
	rv = run(g, NULL);
	if (g->made && !profile_knows(&g->app.profile, g->group))
		rooms_name(&g->app.profile, g->group, g->link.title, strlen(g->link.title), false);
	/* Not always as whoever sent the invitation calls it. */
	if (!rv && !g->app.opt->quiet && !g->app.opt->json)
		printf("here the group is called %s\n", profile_who(&g->app.profile, g->group));
	return rv ? rv : show(g);
}

static int set_timer(struct grouping *g, int n, char **argv)
{
	uint64_t seconds = 0;
	int rv;

	(void)n;
	if (!timer_parse(argv[0], &seconds))
		return APP_USAGE;
	g->wish.number = (uint32_t)seconds;
	rv = run(g, NULL);
	return rv ? rv : timer_show(&g->app, g->group);
}

static int members(struct grouping *g, int n, char **argv)
{
	(void)n;
	(void)argv;
	return rooms_show(&g->app, g->group);
}

/* ---- the command ---------------------------------------------------------- */

static const struct verb {
	const char *name;
	int (*run)(struct grouping *g, int n, char **argv);
	int least, most; /* behind GROUP */
	enum groupchange_action action;
	enum group_standing role;
} verbs[] = {
	{ "create", create, 1, GROUPCHANGE_TARGETS_MAX, GROUPCHANGE_CREATE, 0 },
	{ "add", people, 1, GROUPCHANGE_TARGETS_MAX, GROUPCHANGE_ADD, 0 },
	{ "remove", people, 1, GROUPCHANGE_TARGETS_MAX, GROUPCHANGE_REMOVE, 0 },
	{ "promote", people, 1, 1, GROUPCHANGE_ROLE, GROUP_ADMIN },
	{ "demote", people, 1, 1, GROUPCHANGE_ROLE, GROUP_PLAIN },
	{ "owner", people, 1, 1, GROUPCHANGE_ROLE, GROUP_OWNER },
	{ "rules", set_rule, 2, 2, GROUPCHANGE_RULES, 0 },
	{ "approval", set_approval, 1, 1, GROUPCHANGE_RULES, 0 },
	{ "approve", people, 1, 1, GROUPCHANGE_APPROVE, 0 },
	{ "rename", rename_to, 1, 1, GROUPCHANGE_TITLE, 0 },
	{ "invite", invite, 0, 1, GROUPCHANGE_LINK, 0 },
	{ "join", join, 0, 0, GROUPCHANGE_JOIN, 0 },
	{ "timer", set_timer, 1, 1, GROUPCHANGE_TIMER, 0 },
	{ "leave", leave, 0, 0, GROUPCHANGE_LEAVE, 0 },
	{ "accept", accept_invitation, 0, 0, 0, 0 },
	{ "decline", decline_invitation, 0, 0, GROUPCHANGE_LEAVE, 0 },
	{ "members", members, 0, 0, 0, 0 },
};
#define N_VERBS (sizeof verbs / sizeof verbs[0])

static int run_verb(struct grouping *g, const struct verb *v, int argc, char **argv)
{
	struct err e;

	g->wish.action = v->action;
	g->wish.role = v->role;
	if (v->run == create || v->run == join)
		return v->run(g, argc - 3, argv + 3);
	if (profile_contact(&g->app.profile, argv[2], &g->group, &e))
		return app_fail(g->app.opt, "not-found", "%s", e.msg);
	if (!group_is(g->group))
		return app_fail(g->app.opt, "not-found", "%s is no group", argv[2]);
	return v->run(g, argc - 3, argv + 3);
}

int cmd_group(const struct options *o, int argc, char **argv)
{
	bool all = argc == 2 && strcmp(argv[1], "list") == 0;
	bool invitations = argc == 2 && strcmp(argv[1], "invitations") == 0;
	struct grouping g = { .group = 0 };
	size_t i;
	int rv;

	for (i = 0; !all && !invitations && i < N_VERBS; i++)
		if (argc >= 3 + verbs[i].least && argc <= 3 + verbs[i].most &&
		    strcmp(argv[1], verbs[i].name) == 0)
			break;
	if (i == N_VERBS)
		return app_usage("group create NAME WHO..., add|remove GROUP WHO..., "
				 "promote|demote|owner GROUP WHO, rules GROUP write|add|name "
				 "everybody|admins, rename GROUP NAME, timer GROUP 1w|off, "
				 "approval GROUP on|off, approve GROUP WHO, "
				 "invite GROUP, join INVITATION, leave GROUP, members GROUP, "
				 "accept|decline GROUP, invitations, or list");
	rv = app_open(&g.app, o, on_event, &g);
	if (rv)
		return rv;
	if (invitations)
		g.app.status = invitations_list(&g.app);
	else
		g.app.status = all ? rooms_list(&g.app) : run_verb(&g, &verbs[i], argc, argv);
	app_close(&g.app);
	buf_release(&g.title);
	prim_wipe(&g.link, sizeof g.link);
	return g.app.status;
}
