/* safety and devices: whose keys messages are encrypted for, for people to compare. */
#include "base/codec/hex.h"
#include "client/e2ee/safety.h"
#include "tools/lib/table.h"
#include "tools/quipu/qr.h"
#include "tools/quipu/commands/key_lookup.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static void on_looked_up(struct app *a, uint64_t account)
{
	struct looking *l = a->arg;

	if (account == l->account)
		app_leave(a, APP_OK);
}

int looking_at(struct looking *l, const struct options *o, const char *who, struct crypt_person *p)
{
	struct err e;
	int rv = app_open(&l->app, o, NULL, l);

	if (rv)
		return rv;
	l->account = l->app.profile.account;
	l->app.looked_up = on_looked_up;
	if (who && profile_contact(&l->app.profile, who, &l->account, &e)) {
		rv = app_fail(o, "not-found", "%s", e.msg);
	} else {
		crypt_look_up(l->app.crypt, l->account);
		rv = app_run(&l->app);
		crypt_person(l->app.crypt, l->account, p);
		/* What is known is better than nothing, and says so. */
		if (p->known && rv == APP_TIME)
			rv = APP_OK;
		else if (!p->known && rv == APP_OK)
			rv = app_fail(o, "no-keys",
				      "%s has no keys: nothing that is "
				      "sent there is encrypted",
				      profile_who(&l->app.profile, l->account));
	}
	if (rv)
		app_close(&l->app);
	return rv;
}

struct sides {
	uint8_t mine[SAFETY_HASH], theirs[SAFETY_HASH];
};

static void sides_of(const struct looking *l, const struct crypt_person *p, struct sides *s)
{
	struct crypt_person me;

	crypt_person(l->app.crypt, l->app.profile.account, &me);
	safety_side(s->mine, me.aik, l->app.profile.account);
	safety_side(s->theirs, p->aik, l->account);
}

static void print_safety(const struct looking *l, const struct crypt_person *p,
			 const struct sides *s)
{
	const char *who = profile_who(&l->app.profile, l->account);
	char digits[SAFETY_DIGITS + 1], code[SAFETY_TEXT + 1];
	unsigned i;

	safety_digits(digits, s->mine, s->theirs);
	safety_text(code, s->mine, s->theirs);
	if (l->app.opt->json) {
		view_print_json(stdout, json_pack("{s:s,s:o,s:s,s:s,s:s,s:b,s:b}", "event",
						  "safety", "account", view_id(l->account), "name",
						  who, "digits", digits, "code", code, "verified",
						  p->verified, "changed", p->changed));
		return;
	}
	qr_show(l->app.opt, code);
	for (i = 0; i < SAFETY_DIGITS; i += 5)
		printf("%.5s%s", digits + i, i % 20 == 15 ? "\n" : " ");
	if (p->changed)
		printf("%s has another identity than before: compare again\n", who);
	else if (p->verified)
		printf("you have compared it with %s\n", who);
	else
		printf("the same on %s's side?  Then nobody sits in between: "
		       "quipu safety %s same\n",
		       who, who);
}

/* What the user says of the number: "same", or the text of the code on the other screen,
 * which says it better. */
static int compared(struct looking *l, const struct sides *s, const char *word)
{
	const struct options *o = l->app.opt;
	const char *who = profile_who(&l->app.profile, l->account);
	int rv = strcmp(word, "same") ? safety_text_check(word, s->mine, s->theirs) : 0;
	struct err e;

	if (rv == ERR_CHECKSUM)
		return app_fail(o, "differs",
				"that code is of other identities than the ones "
				"seen here: it is not %s's for you, or somebody sits in between",
				who);
	if (rv)
		return app_fail(o, "code", "that is not what `quipu safety` shows");
	if (crypt_accept(l->app.crypt, l->account, true, &e))
		return app_fail(o, "store", "%s", e.msg);
	return APP_OK;
}

int cmd_safety(const struct options *o, int argc, char **argv)
{
	struct looking l;
	struct crypt_person p;
	struct sides s;
	int rv;

	if (argc != 2 && argc != 3)
		return app_usage("safety takes WHO, and perhaps \"same\" or a scanned code");
	rv = looking_at(&l, o, argv[1], &p);
	if (rv)
		return rv;
	sides_of(&l, &p, &s);
	if (argc == 3)
		rv = compared(&l, &s, argv[2]);
	crypt_person(l.app.crypt, l.account, &p);
	if (!rv)
		print_safety(&l, &p, &s);
	l.app.status = rv;
	app_close(&l.app);
	return l.app.status;
}

int cmd_devices(const struct options *o, int argc, char **argv)
{
	struct crypt_person p;
	struct looking l;
	struct table t;
	unsigned i;
	int rv;

	if (argc == 3 && strcmp(argv[1], "remove") == 0) {
		unsigned long n = strtoul(argv[2], NULL, 10);

		if (n == 0 || n > UINT32_MAX)
			return app_usage("devices remove takes a number of `quipu devices`");
		return link_remove(o, (uint32_t)n);
	}
	if (argc != 1)
		return app_usage("devices takes no \"%s\"", argv[1]);
	rv = looking_at(&l, o, NULL, &p);
	if (rv)
		return rv;
	table_init(&t, "device primary here key");
	for (i = 0; i < p.devices; i++) {
		bool here = p.device[i].device == l.app.profile.device;
		char key[17];

		hex_encode(key, p.device[i].ik, 8);
		if (o->json) {
			view_print_json(stdout,
					json_pack("{s:s,s:I,s:b,s:b,s:s}", "event", "device",
						  "device", (json_int_t)p.device[i].device,
						  "primary", p.device[i].primary, "here", here,
						  "key", key));
			continue;
		}
		table_cell(&t, "%u", p.device[i].device);
		table_cell(&t, "%s", p.device[i].primary ? "yes" : "no");
		table_cell(&t, "%s", here ? "yes" : "no");
		table_cell(&t, "%s", key);
	}
	if (!o->json)
		table_print(&t, stdout);
	table_drop(&t);
	l.app.status = APP_OK;
	app_close(&l.app);
	return l.app.status;
}
