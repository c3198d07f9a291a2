/* Blocking REST calls. Each call runs the asynchronous client on a private event loop. */
#include "tools/lib/rest_sync.h"
#include "base/assert.h"
#include "client/uv/rest.h"

#include <string.h>

struct call_state {
	unsigned status;
	json_t *json;
	char error[200];
	bool done;
};

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct call_state *call = arg;

	call->done = true;
	if (response) {
		call->status = response->status;
		call->json = json_loadb(client_response_body(response), response->length,
					JSON_REJECT_DUPLICATES, NULL);
	} else {
		snprintf(call->error, sizeof call->error, "%s", error);
	}
}

static int problem_to_error(const struct call_state *call, struct err *e)
{
	const char *type = json_string_value(json_object_get(call->json, "type"));
	const char *title = json_string_value(json_object_get(call->json, "title"));
	const char *detail = json_string_value(json_object_get(call->json, "detail"));
	const char *name = type ? strrchr(type, '/') : NULL;

	return err_set(e, ERR_INVALID, "%s: %s%s%s", name ? name + 1 : "rejected",
		       title ? title : "no reason given", detail ? ": " : "", detail ? detail : "");
}

int rest_sync_call(const struct rest_sync *server, const struct client_request *r, unsigned *status,
		   json_t **response, struct err *e)
{
	struct call_state call = { 0 };
	struct client_rest *rest;
	uv_loop_t loop;
	int rv;

	AZ(uv_loop_init(&loop));
	rv = client_rest_open(&rest, &loop, server->gateways, server->n_gateways, server->ca, e);
	if (!rv) {
		AN(client_rest_call(rest, r, on_response, &call));
		while (!call.done)
			uv_run(&loop, UV_RUN_ONCE);
		client_rest_close(rest, NULL, NULL);
		if (!call.status)
			rv = err_set(e, ERR_UNAVAILABLE, "%s", call.error);
		else if (call.status > 299)
			rv = problem_to_error(&call, e);
	}
	uv_run(&loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&loop));
	if (rv)
		json_decref(call.json);
	*status = call.status;
	*response = rv ? NULL : call.json;
	return rv;
}
