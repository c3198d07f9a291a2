/* `quipu settings`: shows and changes the privacy settings. The server stores them, and they
 * apply to all devices of the account. */
#include "tools/lib/rest_sync.h"
#include "tools/lib/table.h"
#include "tools/quipu/view.h"

#include <stdlib.h>
#include <string.h>

static int send_request(struct app *a, const char *method, json_t *body, json_t **o)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	char *text = body ? json_dumps(body, JSON_COMPACT) : NULL;
	const struct client_request r = { .method = method,
					  .path = "/v1/settings",
					  .token = a->profile.token,
					  .body = text,
					  .body_len = text ? strlen(text) : 0 };
	unsigned status;
	struct err e;
	int rv = rest_sync_call(&server, &r, &status, o, &e);

	free(text);
	return rv ? app_fail(a->opt, "settings", "cannot %s the settings: %s",
			     body ? "save" : "fetch", e.msg) :
		    APP_OK;
}

static void show_settings(const struct app *a, json_t *o)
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
	json_t *settings, *response;
	struct app a;
	int rv;

	if (argc != 1 && !on && !(argc == 3 && strcmp(argv[2], "off") == 0))
		return cli_usage_error("usage: quipu settings [NAME on|off]");
	rv = app_open(&a, o, NULL, NULL);
	if (rv)
		return rv;
	rv = send_request(&a, "GET", NULL, &settings);
	if (!rv && argc == 3 && !json_object_get(settings, argv[1])) {
		rv = cli_usage_error("unknown setting \"%s\"", argv[1]);
	} else if (!rv && argc == 3) {
		json_object_set_new(settings, argv[1], json_boolean(on));
		rv = send_request(&a, "PUT", settings, &response);
		json_decref(response);
	}
	if (!rv)
		show_settings(&a, settings);
	json_decref(settings);
	a.status = rv;
	app_close(&a);
	return a.status;
}
