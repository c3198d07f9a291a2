/* settings: what the server must know of how others may see this account.  They are the
 * account's, not this device's. */
#include "tools/lib/rest_sync.h"
#include "tools/lib/table.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>

static int call(struct app *a, const char *method, json_t *body, json_t **o)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	char *text = body ? json_dumps(body, JSON_COMPACT) : NULL;
	const struct request r = { .method = method,
				   .path = "/v1/settings",
				   .token = a->profile.token,
				   .body = text,
				   .body_len = text ? strlen(text) : 0 };
	unsigned status;
	struct err e;
	int rv = once_call(&once, &r, &status, o, &e);

	free(text);
	return rv ? app_fail(a->opt, "settings", "%s", e.msg) : APP_OK;
}

static void show(const struct app *a, json_t *o)
{
	const char *name;
	struct table t;
	json_t *v;

	if (a->opt->json) {
		json_object_set_new(o, "event", json_string("settings"));
		view_print_json(stdout, json_incref(o));
		return;
	}
	table_init(&t, "setting value");
	json_object_foreach(o, name, v) {
		table_cell(&t, "%s", name);
		table_cell(&t, "%s", json_is_true(v) ? "on" : "off");
	}
	table_print(&t, stdout);
}

int cmd_settings(const struct options *o, int argc, char **argv)
{
	bool on = argc == 3 && strcmp(argv[2], "on") == 0;
	json_t *all, *none;
	struct app a;
	int rv;

	if (argc != 1 && !on && !(argc == 3 && strcmp(argv[2], "off") == 0))
		return app_usage("settings takes nothing, or NAME and on or off");
	rv = app_open(&a, o, NULL, NULL);
	if (rv)
		return rv;
	rv = call(&a, "GET", NULL, &all);
	if (!rv && argc == 3 && !json_object_get(all, argv[1])) {
		rv = app_usage("there is no setting \"%s\"", argv[1]);
	} else if (!rv && argc == 3) {
		json_object_set_new(all, argv[1], json_boolean(on));
		rv = call(&a, "PUT", all, &none);
		json_decref(none);
	}
	if (!rv)
		show(&a, all);
	json_decref(all);
	a.status = rv;
	app_close(&a);
	return a.status;
}
