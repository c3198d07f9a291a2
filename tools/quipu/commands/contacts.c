/* accept, block, unblock: as verbs, which work beside a chat that runs, and as commands
 * inside of one. */
#include "tools/quipu/commands/contacts.h"
#include "tools/lib/rest_sync.h"
#include "tools/lib/table.h"
#include "tools/quipu/groups.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

/* `path` has to live as long as the request. */
static struct request ask(char path[40], const struct profile *p, uint64_t who, enum standing to)
{
	static const char *const body[] = { NULL, "{\"accepted\":true}", "{\"blocked\":true}" };

	snprintf(path, 40, "/v1/contacts/%016" PRIx64, who);
	return (struct request){ .method = to ? "PUT" : "DELETE",
				 .path = path,
				 .token = p->token,
				 .body = body[to],
				 .body_len = to ? strlen(body[to]) : 0 };
}

/* A contact whom we let in again is no stranger. */
static enum standing unblocked(const struct profile *p, uint64_t who)
{
	return profile_knows(p, who) ? STANDING_ACCEPTED : STANDING_STRANGER;
}

/* ---- the profile's copy ---------------------------------------------------- */

static size_t place(const struct profile *p, uint64_t account)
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

bool people_blocked(const struct profile *p, uint64_t account)
{
	return place(p, account) != SIZE_MAX;
}

/* With the name of a contact, if it is a new one. */
static int keep(struct profile *p, uint64_t who, enum standing is, const char *name, struct err *e)
{
	size_t at;
	int rv = 0;

	profile_reread(p);
	at = place(p, who);
	if (!json_is_array(json_object_get(p->json, "blocked")))
		json_object_set_new(p->json, "blocked", json_array());
	if (at != SIZE_MAX && is != STANDING_BLOCKED)
		json_array_remove(json_object_get(p->json, "blocked"), at);
	if (at == SIZE_MAX && is == STANDING_BLOCKED)
		json_array_append_new(json_object_get(p->json, "blocked"), view_id(who));
	if (name)
		rv = rooms_make_way(p, name, who, e);
	return rv ? rv : profile_save(p, e);
}

/* The whole profile as it is by now.  A chat beside us, which has the device, may have renewed
 * its token: the secret that we began with is good for nothing any more. */
static int reload(struct app *a, struct err *e)
{
	struct profile now;
	int rv = profile_load(&now, a->opt->home, e);

	if (!rv) {
		profile_release(&a->profile);
		a->profile = now;
	}
	return rv;
}

int people_learn(struct app *a)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	const struct request r = { .method = "GET",
				   .path = "/v1/contacts",
				   .token = a->profile.token };
	json_t *o, *v, *list = json_array();
	unsigned status;
	struct err e;
	size_t i;

	if (once_call(&once, &r, &status, &o, &e)) {
		json_decref(list);
		return app_fail(a->opt, "contacts", "%s", e.msg);
	}
	json_array_foreach(json_object_get(o, "contacts"), i, v)
		if (json_is_true(json_object_get(v, "blocked")))
			json_array_append(list, json_object_get(v, "account"));
	json_decref(o);
	if (reload(a, &e)) {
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

/* ---- the verbs -------------------------------------------------------------- */

static const char *const standing[] = { "stranger", "accepted", "blocked" };

/* `chat`: where it is said; NULL: on stdout. */
static void tell(const struct app *a, uint64_t who, enum standing is, struct people *chat)
{
	static const char *const text[] = {
		"is a stranger again: a first message is a question to you",
		"may write to you",
		"is blocked: you see nothing that comes from there, and nobody tells",
	};
	const char *name = profile_who(&a->profile, who);
	char line[200];

	snprintf(line, sizeof line, "%s %s", name, text[is]);
	if (a->opt->json)
		view_print_json(stdout,
				json_pack("{s:s,s:o,s:s,s:s}", "event", "standing", "account",
					  view_id(who), "name", name, "is", standing[is]));
	else if (chat)
		chat->notice(chat->arg, line);
	else
		puts(line);
}

static int of_whom(const struct app *a, const char *who, uint64_t *id)
{
	struct err e;

	if (profile_contact(&a->profile, who, id, &e))
		return app_fail(a->opt, "not-found", "%s", e.msg);
	if (group_is(*id))
		return app_usage("%s is a group: `quipu group leave` ends it for you", who);
	return *id == a->profile.account ? app_usage("that is you") : APP_OK;
}

static int update_server(struct app *a, uint64_t who, enum standing to)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	char path[40];
	const struct request r = ask(path, &a->profile, who, to);
	unsigned status;
	struct err e;
	json_t *none;

	if (once_call(&once, &r, &status, &none, &e))
		return app_fail(a->opt, "contacts", "%s", e.msg);
	json_decref(none);
	return APP_OK;
}

int people_accept_unless_blocked(const struct options *o, uint64_t account)
{
	struct app a;
	int rv = app_signed_in(&a, o);

	if (rv)
		return rv;
	rv = people_learn(&a);
	if (!rv && account != a.profile.account && !people_blocked(&a.profile, account))
		rv = update_server(&a, account, STANDING_ACCEPTED);
	app_release(&a);
	return rv;
}

static int make(struct app *a, uint64_t who, enum standing to, const char *name)
{
	struct err e;
	int rv = update_server(a, who, to);

	if (rv)
		return rv;
	if (reload(a, &e) || keep(&a->profile, who, to, name, &e))
		return app_fail(a->opt, "profile", "%s", e.msg);
	tell(a, who, to, NULL);
	return APP_OK;
}

int cmd_accept(const struct options *o, int argc, char **argv)
{
	const char *name = argc == 3 ? argv[2] : NULL;
	uint64_t who;
	struct app a;
	int rv;

	if (argc != 2 && argc != 3)
		return app_usage("accept takes WHO, and the name that you give a stranger");
	if (name && !person_name_ok(name))
		return app_usage("\"%s\": a name has letters, digits, dashes, dots", name);
	rv = app_signed_in(&a, o);
	if (rv)
		return rv;
	rv = of_whom(&a, argv[1], &who);
	if (!rv && !name && !profile_knows(&a.profile, who))
		rv = app_usage("how do you call them?  quipu accept %s NAME", argv[1]);
	if (!rv)
		rv = make(&a, who, STANDING_ACCEPTED, name);
	app_release(&a);
	return rv;
}

static int show_blocked(struct app *a)
{
	const json_t *list;
	struct table t;
	size_t i, n;
	int rv = people_learn(a);

	if (rv)
		return rv;
	list = json_object_get(a->profile.json, "blocked");
	n = json_array_size(list);
	table_init(&t, "who account");
	for (i = 0; i < n; i++) {
		const char *id = json_string_value(json_array_get(list, i));
		uint64_t who;

		if (!id || !account_parse(id, &who))
			continue;
		if (a->opt->json) {
			tell(a, who, STANDING_BLOCKED, NULL);
			continue;
		}
		table_cell(&t, "%s", profile_who(&a->profile, who));
		table_cell(&t, "%s", id);
	}
	if (!a->opt->json && n)
		table_print(&t, stdout);
	else if (!a->opt->json && !a->opt->quiet)
		fputs("nobody is blocked\n", stderr);
	table_drop(&t);
	return APP_OK;
}

int cmd_block(const struct options *o, int argc, char **argv)
{
	uint64_t who;
	struct app a;
	int rv;

	if (argc > 2)
		return app_usage("block takes one WHO; without, it shows who is blocked");
	rv = app_signed_in(&a, o);
	if (rv)
		return rv;
	if (argc == 1)
		rv = show_blocked(&a);
	else if (!(rv = of_whom(&a, argv[1], &who)))
		rv = make(&a, who, STANDING_BLOCKED, NULL);
	app_release(&a);
	return rv;
}

int cmd_unblock(const struct options *o, int argc, char **argv)
{
	uint64_t who;
	struct app a;
	int rv;

	if (argc != 2)
		return app_usage("unblock takes WHO");
	rv = app_signed_in(&a, o);
	if (rv)
		return rv;
	rv = of_whom(&a, argv[1], &who);
	if (!rv)
		rv = make(&a, who, unblocked(&a.profile, who), NULL);
	app_release(&a);
	return rv;
}

/* ---- in a chat --------------------------------------------------------------- */

static void on_answer(void *arg, const struct answer *a, const char *why)
{
	struct people *p = arg;
	struct err e;

	p->busy = false;
	if (!a || a->status > 299)
		app_fault(p->app, "contacts", "that did not work: %s",
			  a ? "the server refused it" : why);
	else if (keep(&p->app->profile, p->who, p->to, NULL, &e))
		app_fault(p->app, "profile", "%s", e.msg);
	else
		tell(p->app, p->who, p->to, p);
	p->done(p->arg);
}

static void call(struct people *p, uint64_t who, enum standing to)
{
	const struct profile *me = &p->app->profile;
	struct err e;

	if (!p->rest &&
	    client_rest_open(&p->rest, &p->app->loop, me->gateways, me->n_gateways, me->ca, &e)) {
		p->rest = NULL;
		app_fault(p->app, "contacts", "that did not work: %s", e.msg);
		return;
	}
	p->r = ask(p->path, me, who, to);
	if (!client_rest_call(p->rest, &p->r, on_answer, p)) {
		p->notice(p->arg, "the server has not answered yet");
		return;
	}
	p->who = who;
	p->to = to;
	p->busy = true;
}

static void accept_as(struct people *p, uint64_t peer, const char *name)
{
	struct profile *me = &p->app->profile;
	struct err e;

	if (!*name && !profile_knows(me, peer)) {
		p->notice(p->arg, "how do you call them?  /accept NAME");
		return;
	}
	profile_reread(me);
	if (*name && (rooms_make_way(me, name, peer, &e) || profile_save(me, &e)))
		app_fault(p->app, "name", "%s", e.msg);
	else
		call(p, peer, STANDING_ACCEPTED);
}

bool people_command(struct people *p, uint64_t peer, const char *line)
{
	bool accept = strcmp(line, "/accept") == 0 || strncmp(line, "/accept ", 8) == 0;

	if (!accept && strcmp(line, "/block") && strcmp(line, "/unblock"))
		return false;
	if (group_is(peer) || peer == p->app->profile.account)
		p->notice(p->arg, "that is for people; `quipu group leave` ends a group for you");
	else if (accept)
		accept_as(p, peer, line + 7 + strspn(line + 7, " "));
	else
		call(p, peer,
		     line[1] == 'b' ? STANDING_BLOCKED : unblocked(&p->app->profile, peer));
	return true;
}

void people_close(struct people *p)
{
	if (p->rest)
		client_rest_close(p->rest, NULL, NULL);
	p->rest = NULL;
}
