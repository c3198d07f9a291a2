/* `quipu safety` and `quipu devices`: display the keys that messages are encrypted for, so that
 * users can verify them. */
#include "base/codec/hex.h"
#include "client/e2ee/safety.h"
#include "tools/lib/table.h"
#include "tools/quipu/qr.h"
#include "tools/quipu/commands/key_lookup.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

static void on_lookup_done(struct app *a, uint64_t account)
{
	struct key_lookup *l = a->arg;

	if (account == l->account)
		app_stop(a, APP_OK);
}

int key_lookup_open(struct key_lookup *l, const struct options *o, const char *contact,
		    struct messenger_contact_info *info)
{
	struct err e;
	int rv = app_open(&l->app, o, NULL, l);

	if (rv)
		return rv;
	l->account = l->app.profile.account;
	l->app.lookup_done = on_lookup_done;
	if (contact && profile_resolve_contact(&l->app.profile, contact, &l->account, &e)) {
		rv = app_fail(o, "not-found", "%s", e.msg);
	} else {
		messenger_lookup(l->app.messenger, l->account);
		rv = app_run(&l->app);
		messenger_get_contact(l->app.messenger, l->account, info);
		/* After a timeout, use the cached device list. */
		if (info->known && rv == APP_TIMEOUT)
			rv = APP_OK;
		else if (!info->known && rv == APP_OK)
			rv = app_fail(o, "no-keys", "%s has not published any encryption keys",
				      profile_display_name(&l->app.profile, l->account));
	}
	if (rv)
		app_close(&l->app);
	return rv;
}

struct fingerprints {
	uint8_t local[SAFETY_HASH], remote[SAFETY_HASH];
};

static void compute_fingerprints(const struct key_lookup *l,
				 const struct messenger_contact_info *info, struct fingerprints *s)
{
	struct messenger_contact_info me;

	messenger_get_contact(l->app.messenger, l->app.profile.account, &me);
	safety_fingerprint(s->local, me.aik, l->app.profile.account);
	safety_fingerprint(s->remote, info->aik, l->account);
}

static void print_safety(const struct key_lookup *l, const struct messenger_contact_info *info,
			 const struct fingerprints *s)
{
	const char *contact = profile_display_name(&l->app.profile, l->account);
	char digits[SAFETY_DIGITS + 1], code[SAFETY_TEXT + 1];
	unsigned i;

	safety_digits(digits, s->local, s->remote);
	safety_text(code, s->local, s->remote);
	if (l->app.opt->json) {
		view_print_json(stdout,
				json_pack("{s:s,s:o,s:s,s:s,s:s,s:b,s:b}", "event", "safety",
					  "account", view_id(l->account), "name", contact, "digits",
					  digits, "code", code, "verified", info->verified,
					  "changed", info->changed));
		return;
	}
	qr_show(l->app.opt, code);
	for (i = 0; i < SAFETY_DIGITS; i += 5)
		printf("%.5s%s", digits + i, i % 20 == 15 ? "\n" : " ");
	if (info->changed)
		printf("Your safety number with %s has changed. Verify it again.\n", contact);
	else if (info->verified)
		printf("You have verified %s.\n", contact);
	else
		printf("Compare this number with the one on %s's device. If they match, "
		       "run: quipu safety %s verified\n",
		       contact, contact);
}

/* Marks the contact as verified. `word` is either "verified", if the user compared the digits,
 * or the content of the contact's QR code, which is checked here. */
static int mark_verified(struct key_lookup *l, const struct fingerprints *s, const char *word)
{
	const struct options *o = l->app.opt;
	const char *contact = profile_display_name(&l->app.profile, l->account);
	int rv = strcmp(word, "verified") ? safety_text_check(word, s->local, s->remote) : 0;
	struct err e;

	if (rv == ERR_CHECKSUM)
		return app_fail(o, "differs",
				"safety numbers do not match: this is not %s's code for "
				"you, or someone is intercepting your messages",
				contact);
	if (rv)
		return app_fail(o, "code",
				"invalid code: expected \"verified\" or the content of a safety "
				"number QR code");
	if (messenger_accept_identity(l->app.messenger, l->account, true, &e))
		return app_fail(o, "store", "%s", e.msg);
	return APP_OK;
}

int cmd_safety(const struct options *o, int argc, char **argv)
{
	struct key_lookup l;
	struct messenger_contact_info info;
	struct fingerprints s;
	int rv;

	rv = key_lookup_open(&l, o, argv[1], &info);
	if (rv)
		return rv;
	compute_fingerprints(&l, &info, &s);
	if (argc == 3)
		rv = mark_verified(&l, &s, argv[2]);
	messenger_get_contact(l.app.messenger, l.account, &info);
	if (!rv)
		print_safety(&l, &info, &s);
	l.app.status = rv;
	app_close(&l.app);
	return l.app.status;
}

int cmd_devices_remove(const struct options *o, int argc, char **argv)
{
	unsigned long n = strtoul(argv[1], NULL, 10);

	(void)argc;
	if (n == 0 || n > UINT32_MAX)
		return cli_usage_error(
			"invalid device: expected a number listed by `quipu devices`");
	return link_remove_device(o, (uint32_t)n);
}

int cmd_devices(const struct options *o, int argc, char **argv)
{
	struct messenger_contact_info info;
	struct key_lookup l;
	struct table t;
	unsigned i;
	int rv;

	(void)argc;
	(void)argv;
	rv = key_lookup_open(&l, o, NULL, &info);
	if (rv)
		return rv;
	table_init(&t, "device primary current key");
	for (i = 0; i < info.devices; i++) {
		bool current = info.device[i].device == l.app.profile.device;
		char key[17];

		hex_encode(key, info.device[i].ik, 8);
		if (o->json) {
			view_print_json(stdout,
					json_pack("{s:s,s:I,s:b,s:b,s:s}", "event", "device",
						  "device", (json_int_t)info.device[i].device,
						  "primary", info.device[i].primary, "current",
						  current, "key", key));
			continue;
		}
		table_cell(&t, "%u", info.device[i].device);
		table_cell(&t, "%s", info.device[i].primary ? "yes" : "no");
		table_cell(&t, "%s", current ? "yes" : "no");
		table_cell(&t, "%s", key);
	}
	if (!o->json)
		table_print(&t, stdout);
	table_drop(&t);
	l.app.status = APP_OK;
	app_close(&l.app);
	return l.app.status;
}
