/* Synchronizes the account state snapshot with the server, using ETags for optimistic
 * concurrency control. */
#include "tools/quipu/snapshot.h"
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "client/messenger/account_state.h"
#include "tools/lib/rest_sync.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define ATTEMPTS_MAX 4 /* another device may upload concurrently */

static int send_request(struct app *a, const char *method, const char *headers, const char *body,
			unsigned *status, json_t **o, char etag[24], struct err *e)
{
	const struct rest_sync server = { a->profile.gateways, a->profile.n_gateways,
					  a->profile.ca };
	const struct client_request r = { .method = method,
					  .path = "/v1/state",
					  .token = a->profile.token,
					  .headers = headers,
					  .body = body,
					  .body_len = body ? strlen(body) : 0 };

	return rest_sync_call_etag(&server, &r, status, o, etag, e);
}

static int merge_snapshot(struct app *a, const json_t *o, bool *needs_upload, struct err *e)
{
	const json_t *v = json_object_get(o, "state");
	struct buf b = BUF_INIT;
	int rv;

	if (!json_is_string(v) || !base64url_get(&b, json_string_value(v), json_string_length(v)))
		rv = err_set(e, ERR_FORMAT,
			     "cannot sync account state: response field \"state\" is missing or "
			     "not base64url");
	else
		rv = account_state_merge_snapshot(a->messenger, b.data, b.len, needs_upload, e);
	buf_release(&b);
	return rv;
}

/* Uploads the local state. `etag` identifies the snapshot to replace, and is empty if there is
 * none. */
static int upload_snapshot(struct app *a, char etag[24], unsigned *status, struct err *e)
{
	static const char type[] = "Content-Type: application/json\r\n";
	struct buf encrypted = BUF_INIT, body = BUF_INIT;
	char headers[128];
	json_t *o;
	int rv;

	if (*etag)
		snprintf(headers, sizeof headers, "%sIf-Match: %s\r\n", type, etag);
	else
		snprintf(headers, sizeof headers, "%sIf-None-Match: *\r\n", type);
	account_state_export_snapshot(a->messenger, &encrypted);
	buf_puts(&body, "{\"state\":\"");
	base64url_put(&body, encrypted.data, encrypted.len);
	buf_puts(&body, "\"}");
	buf_u8(&body, 0);
	rv = send_request(a, "PUT", headers, (const char *)body.data, status, &o, etag, e);
	json_decref(o);
	buf_release(&encrypted);
	buf_release(&body);
	return rv;
}

int snapshot_sync(struct app *a, struct err *e)
{
	unsigned i, status = 0;
	int rv = 0;

	for (i = 0; i < ATTEMPTS_MAX; i++) {
		bool needs_upload = true;
		char etag[24];
		json_t *o;

		rv = send_request(a, "GET", NULL, NULL, &status, &o, etag, e);
		if (!rv) {
			rv = merge_snapshot(a, o, &needs_upload, e);
		} else if (status == 404) {
			rv = 0;
			*etag = 0;
		}
		json_decref(o);
		if (rv)
			return rv;
		if (needs_upload)
			rv = upload_snapshot(a, etag, &status, e);
		if (!rv || status != 412)
			break;
	}
	if (!rv)
		account_state_snapshot_checked(a->messenger);
	return rv;
}
