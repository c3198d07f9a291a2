/* Assigns local names to groups and formats their state and changes for display. */
#include "tools/quipu/groups.h"
#include "base/map.h"
#include "client/e2ee/title.h"
#include "tools/lib/table.h"
#include "tools/quipu/commands/timer.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

const struct group_permission group_permissions[N_GROUP_PERMISSIONS] = {
	{ "write", "only admins can send messages", GROUPRULES_SEND },
	{ "add", "only admins can add members", GROUPRULES_ADD },
	{ "name", "only admins can change the name and timer", GROUPRULES_INFO },
};

#define APPROVAL_TEXT "re-registered members need an admin's approval"

/* ---- Local names ------------------------------------------------------------------------- */

enum { NAME_MAX_BYTES = PROFILE_NAME_MAX - 10 }; /* leaves room for "-group-99" */

/* Converts a title to a valid contact name: "Summer trip" becomes "Summer-trip". */
static void put_name(struct buf *b, const char *title, size_t n)
{
	size_t i;

	if (n > NAME_MAX_BYTES)
		for (n = NAME_MAX_BYTES; n && ((uint8_t)title[n] & 0xc0) == 0x80;)
			n--;
	for (i = 0; i < n; i++) {
		const char probe[3] = { 'a', title[i], 0 };

		buf_u8(b, title[i] && user_name_valid(probe) ? (uint8_t)title[i] : '-');
	}
}

static void remove_names(struct profile *p, uint64_t group)
{
	json_t *contacts = json_object_get(p->json, "contacts"), *v;
	const char *name;
	uint64_t id;
	void *next;

	json_object_foreach_safe(contacts, next, name,
				 v) if (account_parse(json_string_value(v), &id) && id == group)
		json_object_del(contacts, name);
}

#define SUFFIX "-group"

/* Picks the first of "carol", "carol-group", "carol-group-2" and so on that is unused or
 * already names this group. Returns false if all candidates are taken. */
static bool pick_unused_name(struct buf *name, const struct profile *p, uint64_t group,
			     const char *title, size_t n, bool trusted)
{
	const size_t end = sizeof SUFFIX - 1;
	uint64_t existing;
	unsigned i;

	for (i = trusted ? 0 : 1; i < 100; i++) {
		/* Members announce their own local name, which may already have the suffix. */
		if (i && n > end && memcmp(title + n - end, SUFFIX, end) == 0)
			n -= end;
		buf_clear(name);
		put_name(name, title, n);
		if (i)
			buf_puts(name, SUFFIX);
		if (i > 1)
			buf_printf(name, "-%u", i);
		buf_u8(name, 0);
		if (user_name_valid((const char *)name->data) &&
		    (profile_resolve_contact(p, (const char *)name->data, &existing, NULL) ||
		     existing == group))
			return true;
	}
	return false;
}

void groups_set_name(struct profile *p, uint64_t group, const char *title, size_t n, bool trusted)
{
	struct buf name = BUF_INIT;

	profile_reload_contacts(p);
	if (pick_unused_name(&name, p, group, title, n, trusted)) {
		remove_names(p, group);
		profile_add_contact(p, (const char *)name.data, group, NULL);
		profile_save(p, NULL);
	}
	buf_release(&name);
}

int groups_claim_contact_name(struct profile *p, const char *name, uint64_t account, struct err *e)
{
	struct buf other = BUF_INIT;
	uint64_t group;
	int rv;

	if (user_name_valid(name) && profile_resolve_contact(p, name, &group, NULL) == 0 &&
	    is_group_id(group) && group != account &&
	    pick_unused_name(&other, p, 0, name, strlen(name), false))
		profile_add_contact(p, (const char *)other.data, group, NULL);
	rv = profile_add_contact(p, name, account, e);
	buf_release(&other);
	return rv;
}

void groups_learn_name(struct app *a, const struct client_record *r)
{
	const struct groupstate *s = messenger_group_state(a->messenger, r->group);
	struct msg_content content;

	msg_content_decode(&content, r->cls, false, r->body, r->body_len);
	if (content.kind != CONTENT_GROUP)
		return;
	/* Accept a rename only if it matches the encrypted title in the signed group state,
	 * which proves that it was authorized. Transferred history has no group state to check
	 * against. */
	if (content.data.n ? !s || title_matches(s->title, s->title_len, &content.data, r->group,
						 content.text) :
			     !profile_has_contact(&a->profile, r->group))
		groups_set_name(&a->profile, r->group, (const char *)content.text.p, content.text.n,
				r->from == a->profile.account ||
					profile_has_contact(&a->profile, r->from));
}

/* ---- Group state ------------------------------------------------------------------------- */

static const char *role_name(unsigned role)
{
	static const char *const names[] = { "", "member", "admin", "owner" };

	return names[role & 3];
}

static void show_json(const struct app *a, const struct groupstate *s)
{
	json_t *members = json_array(), *rules = json_object(), *o;
	uint32_t i;

	for (i = 0; i < s->n; i++)
		json_array_append_new(
			members,
			json_pack("{s:o,s:s,s:s,s:b}", "account", view_id(s->members[i]), "name",
				  profile_display_name(&a->profile, s->members[i]), "role",
				  role_name(s->roles[i]), "unapproved", s->unapproved[i]));
	for (i = 0; i < N_GROUP_PERMISSIONS; i++)
		json_object_set_new(
			rules, group_permissions[i].name,
			json_string(s->rules & group_permissions[i].bit ? "admins" : "everyone"));
	o = json_pack("{s:s,s:o,s:s,s:I,s:o,s:o,s:b}", "event", "group", "group", view_id(s->group),
		      "name", profile_display_name(&a->profile, s->group), "gepoch",
		      (json_int_t)s->epoch, "members", members, "rules", rules, "invitation",
		      !prim_is_zero(s->invite_key, sizeof s->invite_key));
	json_object_set_new(o, "approval", json_boolean(s->rules & GROUPRULES_APPROVAL));
	view_print_json(stdout, o);
}

int groups_show(const struct app *a, uint64_t group)
{
	const struct groupstate *s = messenger_group_state(a->messenger, group);
	struct table t;
	uint32_t i;

	if (!s)
		return app_fail(a->opt, "not-found",
				"cannot show the group: its details have not been received yet");
	if (a->opt->json) {
		show_json(a, s);
		return APP_OK;
	}
	table_init(&t, "member role");
	for (i = 0; i < s->n; i++) {
		table_cell(&t, "%s", profile_display_name(&a->profile, s->members[i]));
		table_cell(&t, "%s%s", role_name(s->roles[i]),
			   s->unapproved[i] ? " (awaiting approval)" : "");
	}
	table_print(&t, stdout);
	for (i = 0; i < N_GROUP_PERMISSIONS; i++)
		if (s->rules & group_permissions[i].bit)
			puts(group_permissions[i].text);
	if (s->rules & GROUPRULES_APPROVAL)
		puts(APPROVAL_TEXT);
	if (!prim_is_zero(s->invite_key, sizeof s->invite_key))
		puts("anyone with the invitation can join");
	return APP_OK;
}

struct listing {
	const struct app *app;
	struct table table;
	struct map seen;
};

/* Lists a group once, unless this account has left it. Its state may not be fetched yet. */
static void list_group(struct listing *l, uint64_t group)
{
	const struct groupstate *s = messenger_group_state(l->app->messenger, group);
	const struct profile *p = &l->app->profile;

	if (map_put(&l->seen, group, l) || (s && !groupstate_role(s, p->account)))
		return;
	if (l->app->opt->json && s)
		show_json(l->app, s);
	else if (l->app->opt->json)
		view_print_json(stdout,
				json_pack("{s:s,s:o,s:s}", "event", "group", "group",
					  view_id(group), "name", profile_display_name(p, group)));
	table_cell(&l->table, "%s", profile_display_name(p, group));
	table_cell(&l->table, s ? "%u" : "?", s ? s->n : 0);
	table_cell(&l->table, "%016" PRIx64, group);
}

static bool list_group_of_record(void *arg, const struct store_op *op)
{
	if (op->kind == STORE_RECORD && op->record.group)
		list_group(arg, op->record.group);
	return true;
}

int groups_list(const struct app *a)
{
	char *path = app_store_path(&a->profile);
	struct listing l = { .app = a };
	const char *name;
	struct err e;
	uint64_t id;
	json_t *v;
	int rv;

	map_init(&l.seen);
	table_init(&l.table, "group members account");
	json_object_foreach(json_object_get(a->profile.json, "contacts"), name, v)
		if (account_parse(json_string_value(v), &id) && is_group_id(id))
			list_group(&l, id);
	/* A re-registered member has no names for its groups, only their records. */
	rv = store_file_scan(path, list_group_of_record, &l, &e);
	if (!a->opt->json)
		table_print(&l.table, stdout);
	table_drop(&l.table);
	map_release(&l.seen);
	free(path);
	return rv ? app_fail(a->opt, "store", "cannot list groups: %s", e.msg) : APP_OK;
}

/* ---- Group changes ----------------------------------------------------------------------- */

static const char *display_name(const struct profile *p, uint64_t account)
{
	return account == p->account ? "you" : profile_display_name(p, account);
}

/* Appends the affected members as "bob, carol and dave". */
static void put_targets(struct buf *b, const struct profile *p, const struct groupchange *c)
{
	uint32_t i;

	for (i = 0; i < c->n; i++)
		buf_printf(b, "%s%s",
			   i == 0	? "" :
			   i + 1 < c->n ? ", " :
					  " and ",
			   display_name(p, c->targets[i]));
}

static void put_rules(struct buf *b, uint32_t bits)
{
	const char *separator = "";
	unsigned i;

	for (i = 0; i < N_GROUP_PERMISSIONS; i++)
		if (bits & group_permissions[i].bit) {
			buf_printf(b, "%s%s", separator, group_permissions[i].text);
			separator = ", ";
		}
	if (bits & GROUPRULES_APPROVAL)
		buf_printf(b, "%s" APPROVAL_TEXT, separator);
	if (!bits)
		buf_puts(b, "all members can send messages, add members, and change the name and "
			    "timer");
}

void groups_describe_change(struct buf *b, const struct profile *p, const struct groupchange *c)
{
	static const char *const role[] = { "", "a regular member", "an admin", "the owner" };
	const char *actor = display_name(p, c->actor);
	char time[80];

	switch (c->action) {
	case GROUPCHANGE_CREATE:
		buf_printf(b, "%s created the group%s", actor, c->n ? " with " : "");
		put_targets(b, p, c);
		break;
	case GROUPCHANGE_ADD:
	case GROUPCHANGE_REMOVE:
		buf_printf(b, "%s %s ", actor, c->action == GROUPCHANGE_ADD ? "added" : "removed");
		put_targets(b, p, c);
		break;
	case GROUPCHANGE_ROLE:
		buf_printf(b, "%s made ", actor);
		put_targets(b, p, c);
		buf_printf(b, " %s", role[c->role & 3]);
		break;
	case GROUPCHANGE_TITLE:
		buf_printf(b, "%s renamed the group", actor);
		break;
	case GROUPCHANGE_TIMER:
		timer_format(time, sizeof time, c->number);
		buf_printf(b, "%s changed the timer: %s", actor, time);
		break;
	case GROUPCHANGE_RULES:
		buf_printf(b, "%s changed the rules: ", actor);
		put_rules(b, c->number);
		break;
	case GROUPCHANGE_INVITE:
		buf_printf(b, "%s %s", actor,
			   c->data_len ? "created an invitation" : "revoked the invitation");
		break;
	case GROUPCHANGE_JOIN:
		buf_printf(b, "%s joined by invitation", actor);
		break;
	case GROUPCHANGE_DEVICE:
		buf_printf(b, "%s linked or removed a device", actor);
		break;
	case GROUPCHANGE_ERASED:
		buf_printf(b, "%s left (account deleted)", actor);
		break;
	case GROUPCHANGE_REREGISTERED:
		buf_printf(b, "%s re-registered without a PIN and lost any admin role", actor);
		break;
	case GROUPCHANGE_APPROVE:
		buf_printf(b, "%s approved ", actor);
		put_targets(b, p, c);
		break;
	default: /* leave */
		buf_printf(b, "%s left", actor);
		break;
	}
	buf_u8(b, 0);
	b->len--;
}
