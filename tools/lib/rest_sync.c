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

static void on_response(void *arg, const struct client_response *a, const char *error)
{
	struct call_state *w = arg;
	const char *etag;
	size_t n;

	w->done = true;
	if (a) {
		etag = client_response_header(a, "ETag", &n);
		if (etag && n < sizeof w->etag)
			memcpy(w->etag, etag, n);
		w->status = a->status;
		w->retry_s = a->retry_s;
		w->json = json_loadb(client_response_body(a), a->length, JSON_REJECT_DUPLICATES,
				     NULL);
	} else {
		snprintf(w->error, sizeof w->error, "%s", error);
	}
}

static int problem_to_error(const struct call_state *w, struct err *e)
{
	const char *type = json_string_value(json_object_get(w->json, "type"));
	const char *title = json_string_value(json_object_get(w->json, "title"));
	const char *detail = json_string_value(json_object_get(w->json, "detail"));
	const char *name = type ? strrchr(type, '/') : NULL;

	return err_set(e, ERR_INVALID, "%s: %s%s%s", name ? name + 1 : "rejected",
		       title ? title : "no reason given", detail ? ": " : "", detail ? detail : "");
}

/* The account's byte rate refills within seconds, unlike the other rate limits. */
static bool should_retry(const struct call_state *w)
{
	const char *bucket = json_string_value(json_object_get(w->json, "bucket"));

	return w->status == 429 && w->retry_s <= RATE_WAIT_MAX_S && bucket &&
	       strcmp(bucket, "writes") == 0;
}

static void call_with_retries(uv_loop_t *loop, struct client_rest *rest,
			      const struct client_request *r, struct call_state *w)
{
	unsigned retries;

	for (retries = 0;; retries++) {
		AN(client_rest_call(rest, r, on_response, w));
		while (!w->done)
			uv_run(loop, UV_RUN_ONCE);
		if (retries == RATE_RETRIES_MAX || !should_retry(w))
			return;
		uv_sleep((unsigned)w->retry_s * 1000);
		uv_update_time(loop);
		json_decref(w->json);
		*w = (struct call_state){ 0 };
	}
}

/* Sets *response even if the HTTP status is an error. */
static int perform_call(const struct rest_sync *o, const struct client_request *r, unsigned *status,
			json_t **response, char etag[24], struct err *e)
{
	struct call_state w = { 0 };
	struct client_rest *rest;
	uv_loop_t loop;
	int rv;

	*response = NULL;
	*status = 0;
	*etag = 0;
	AZ(uv_loop_init(&loop));
	rv = client_rest_open(&rest, &loop, o->gateways, o->n_gateways, o->ca, e);
	if (!rv) {
		call_with_retries(&loop, rest, r, &w);
		client_rest_close(rest, NULL, NULL);
		*status = w.status;
		memcpy(etag, w.etag, sizeof w.etag);
		if (!w.status)
			rv = err_set(e, ERR_UNAVAILABLE, "%s", w.error);
		else if (w.status > 299)
			rv = problem_to_error(&w, e);
	}
	uv_run(&loop, UV_RUN_DEFAULT);
	AZ(uv_loop_close(&loop));
	*response = w.json;
	return rv;
}

int rest_sync_call_etag(const struct rest_sync *o, const struct client_request *r, unsigned *status,
			json_t **response, char etag[24], struct err *e)
{
	int rv = perform_call(o, r, status, response, etag, e);

	if (rv) {
		json_decref(*response);
		*response = NULL;
	}
	return rv;
}

int rest_sync_call(const struct rest_sync *o, const struct client_request *r, unsigned *status,
		   json_t **response, struct err *e)
{
	char etag[24];

	return rest_sync_call_etag(o, r, status, response, etag, e);
}

int rest_sync_call_raw(const struct rest_sync *o, const struct client_request *r, unsigned *status,
		       json_t **response, struct err *e)
{
	char etag[24];

	return perform_call(o, r, status, response, etag, e);
}
