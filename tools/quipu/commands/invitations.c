/* Lists, accepts and declines group invitations through the REST API. */
#include "tools/quipu/commands/invitations.h"
#include "tools/lib/rest_sync.h"
#include "tools/lib/table.h"
#include "tools/quipu/view.h"

#include <inttypes.h>
#include <string.h>

static int send_request(const struct app *a, const char *method, const char *path,
			json_t **response, struct err *e)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	const struct client_request r = { .method = method,
					  .path = path,
					  .token = a->profile.token };
	unsigned status;
	int rv = rest_sync_call(&server, &r, &status, response, e);

	/* An invitation that is gone counts as declined, so that a decline can be repeated. */
	return status == 404 && strcmp(method, "DELETE") == 0 ? 0 : rv;
}

static bool parse_id(const json_t *object, const char *field, uint64_t *id)
{
	const char *text = json_string_value(json_object_get(object, field));

	return text && account_parse(text, id);
}

int invitations_list(const struct app *a)
{
	uint64_t group, inviter;
	json_t *response, *item;
	struct table t;
	struct err e;
	size_t i;

	if (send_request(a, "GET", "/v1/invitations", &response, &e))
		return app_fail(a->opt, "invitations", "cannot list invitations: %s", e.msg);
	table_init(&t, "group inviter");
	json_array_foreach(json_object_get(response, "invitations"), i, item) {
		if (!parse_id(item, "group", &group) || !parse_id(item, "inviter", &inviter))
			continue;
		table_cell(&t, "%s", profile_display_name(&a->profile, group));
		table_cell(&t, "%s", profile_display_name(&a->profile, inviter));
		if (a->opt->json)
			view_print_json(stdout, json_pack("{s:s,s:o,s:s,s:o}", "event", "invited",
							  "group", view_id(group), "name",
							  profile_display_name(&a->profile, group),
							  "by", view_id(inviter)));
	}
	if (!a->opt->json)
		table_print(&t, stdout);
	table_drop(&t);
	json_decref(response);
	return APP_OK;
}

int invitations_respond(const struct app *a, uint64_t group, bool accept)
{
	json_t *response;
	char path[40];
	struct err e;

	snprintf(path, sizeof path, "/v1/invitations/%016" PRIx64, group);
	if (send_request(a, accept ? "PUT" : "DELETE", path, &response, &e))
		return app_fail(a->opt, "invitations", "cannot %s the invitation to %s: %s",
				accept ? "accept" : "decline",
				profile_display_name(&a->profile, group), e.msg);
	json_decref(response);
	return APP_OK;
}
