/* Blocking REST calls. Each call runs the asynchronous client on a private event loop. */
#include "tools/lib/rest_sync.h"
#include "base/assert.h"
#include "client/uv/rest.h"

#include <string.h>

#define RATE_RETRIES_MAX 5
#define RATE_WAIT_MAX_S 10

struct call_state {
	unsigned status;
	uint64_t retry_s;
	json_t *json;
	char error[200], etag[24];
	bool done;
};

static void on_response(void *arg, const struct client_response *response, const char *error)
{
	struct call_state *call = arg;
	const char *etag;
	size_t n;

	call->done = true;
	if (response) {
		etag = client_response_header(response, "ETag", &n);
		if (etag && n < sizeof call->etag)
			memcpy(call->etag, etag, n);
		call->status = response->status;
		call->retry_s = response->retry_s;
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

/* Retries only after the "writes" rate limit, which limits the bytes that an account writes. It
 * refills within seconds, unlike the other rate limits. */
static bool should_retry(const struct call_state *call)
{
	const char *bucket = json_string_value(json_object_get(call->json, "bucket"));

	return call->status == 429 && call->retry_s <= RATE_WAIT_MAX_S && bucket &&
	       strcmp(bucket, "writes") == 0;
}

static void call_with_retries(uv_loop_t *loop, struct client_rest *rest,
			      const struct client_request *r, struct call_state *call)
{
	unsigned retries;

	for (retries = 0;; retries++) {
		AN(client_rest_call(rest, r, on_response, call));
		while (!call->done)
			uv_run(loop, UV_RUN_ONCE);
		if (retries == RATE_RETRIES_MAX || !should_retry(call))
			return;
		uv_sleep((unsigned)call->retry_s * 1000);
		uv_update_time(loop);
		json_decref(call->json);
		*call = (struct call_state){ 0 };
	}
}

/* Sets *response even if the HTTP status is an error. */
static int perform_call(const struct rest_sync *server, const struct client_request *r,
			unsigned *status, json_t **response, char etag[24], struct err *e)
{
	struct call_state call = { 0 };
	struct client_rest *rest;
	uv_loop_t loop;
	int rv;

	*response = NULL;
	*status = 0;
	*etag = 0;
	AZ(uv_loop_init(&loop));
	rv = client_rest_open(&rest, &loop, server->gateways, server->n_gateways, server->ca, e);
	if (!rv) {
		call_with_retries(&loop, rest, r, &call);
		client_rest_close(rest, NULL, NULL);
		*status = call.status;
		memcpy(etag, call.etag, sizeof call.etag);
		if (!call.status)
			rv = err_set(e, ERR_UNAVAILABLE, "%s", call.error);
		else if (call.status > 299)
			rv = problem_to_error(&call, e);
	}
	uv_run(&loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&loop));
	*response = call.json;
	return rv;
}

int rest_sync_call_etag(const struct rest_sync *server, const struct client_request *r,
			unsigned *status, json_t **response, char etag[24], struct err *e)
{
	int rv = perform_call(server, r, status, response, etag, e);

	if (rv) {
		json_decref(*response);
		*response = NULL;
	}
	return rv;
}

int rest_sync_call(const struct rest_sync *server, const struct client_request *r, unsigned *status,
		   json_t **response, struct err *e)
{
	char etag[24];

	return rest_sync_call_etag(server, r, status, response, etag, e);
}

int rest_sync_call_raw(const struct rest_sync *server, const struct client_request *r,
		       unsigned *status, json_t **response, struct err *e)
{
	char etag[24];

	return perform_call(server, r, status, response, etag, e);
}
