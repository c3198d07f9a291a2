#include "tools/quipu/snapshot.h"
#include "base/alloc.h"
#include "base/codec/base64.h"
#include "client/messenger/account_state.h"
#include "tools/lib/rest_sync.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define TRIES_MAX 4 /* against other devices that do the same */

static int call(struct app *a, const char *method, const char *fields, const char *body,
		unsigned *status, json_t **o, char tag[24], struct err *e)
{
	const struct once once = { a->profile.gateways, a->profile.n_gateways, a->profile.ca };
	const struct request r = { .method = method,
				   .path = "/v1/state",
				   .token = a->profile.token,
				   .fields = fields,
				   .body = body,
				   .body_len = body ? strlen(body) : 0 };

	return once_call_tag(&once, &r, status, o, tag, e);
}

static int take(struct app *a, const json_t *o, bool *more, struct err *e)
{
	const json_t *v = json_object_get(o, "state");
	struct buf b = BUF_INIT;
	int rv;

	if (!json_is_string(v) || !base64url_get(&b, json_string_value(v), json_string_length(v)))
		rv = err_set(e, ERR_FORMAT, "the server's answer is not one");
	else
		rv = crypt_snapshot_take(a->crypt, b.data, b.len, more, e);
	buf_release(&b);
	return rv;
}

/* `tag`: of the one that it takes the place of; empty: there was none. */
static int put(struct app *a, char tag[24], unsigned *status, struct err *e)
{
	static const char type[] = "Content-Type: application/json\r\n";
	struct buf sealed = BUF_INIT, body = BUF_INIT;
	char fields[128];
	json_t *o;
	int rv;

	if (*tag)
		snprintf(fields, sizeof fields, "%sIf-Match: %s\r\n", type, tag);
	else
		snprintf(fields, sizeof fields, "%sIf-None-Match: *\r\n", type);
	crypt_snapshot_put(a->crypt, &sealed);
	buf_puts(&body, "{\"state\":\"");
	base64url_put(&body, sealed.data, sealed.len);
	buf_puts(&body, "\"}");
	buf_u8(&body, 0);
	rv = call(a, "PUT", fields, (const char *)body.data, status, &o, tag, e);
	json_decref(o);
	buf_release(&sealed);
	buf_release(&body);
	return rv;
}

int snapshot_exchange(struct app *a, struct err *e)
{
	unsigned i, status = 0;
	int rv = 0;

	for (i = 0; i < TRIES_MAX; i++) {
		bool more = true;
		char tag[24];
		json_t *o;

		rv = call(a, "GET", NULL, NULL, &status, &o, tag, e);
		if (!rv) {
			rv = take(a, o, &more, e);
		} else if (status == 404) {
			rv = 0;
			*tag = 0;
		}
		json_decref(o);
		if (rv)
			return rv;
		if (more)
			rv = put(a, tag, &status, e);
		if (!rv || status != 412)
			break;
	}
	if (!rv)
		crypt_snapshot_seen(a->crypt);
	return rv;
}
