/* Builds the requests of a tus resumable upload and interprets the responses. See tus.h. */
#include "base/assert.h"
#include "base/backoff.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"
#include "base/minmax.h"
#include "client/attachments/tus.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

void tus_object_path(char path[64], const uint8_t object[16])
{
	char id[33];

	hex_encode(id, object, 16);
	snprintf(path, 64, TUS_PATH "/%s", id);
}

void tus_init(struct tus *t, uint64_t len, const uint8_t digest[SHA256_LEN], const uint8_t *object,
	      struct rand *r)
{
	memset(t, 0, sizeof *t);
	t->len = len;
	t->patch_max = SIZE_MAX;
	memcpy(t->digest, digest, sizeof t->digest);
	t->rand = r;
	t->state = object ? TUS_QUERY : TUS_CREATE;
	if (object)
		memcpy(t->object, object, sizeof t->object);
}

void tus_replace(struct tus *t, const uint8_t object[16])
{
	t->replaces[0] = '-';
	hex_encode(t->replaces + 1, object, 16);
}

/* ---- requests ---------------------------------------------------------------------------- */

static void build_create_request(struct tus *t, struct client_request *request)
{
	struct buf digest = BUF_INIT;

	base64_put(&digest, t->digest, sizeof t->digest);
	snprintf(t->headers, sizeof t->headers,
		 TUS_VERSION_HEADER "Upload-Length: %" PRIu64
				    "\r\nUpload-Metadata: digest %.*s\r\n",
		 t->len, (int)digest.len, (const char *)digest.data);
	buf_release(&digest);
	/* The server combines this key with the digest. A restart needs a new key, or it would
	 * return the discarded upload. */
	snprintf(t->key, sizeof t->key, "upload%s-%u", t->replaces, t->restarts);
	*request = (struct client_request){ .method = "POST",
					    .path = t->backup ? TUS_PATH "?backup=1" : TUS_PATH,
					    .headers = t->headers,
					    .idempotency_key = t->key,
					    .body = "" };
}

static size_t patch_size(const struct tus *t)
{
	return (size_t)min_u64(t->len - t->offset, t->patch_max);
}

void tus_next_request(struct tus *t, struct client_request *request)
{
	AN(t->state < TUS_DONE);
	if (t->state == TUS_CREATE) {
		build_create_request(t, request);
		return;
	}
	tus_object_path(t->path, t->object);
	*request = (struct client_request){ .path = t->path, .headers = t->headers };
	if (t->state == TUS_QUERY) {
		request->method = "HEAD";
		snprintf(t->headers, sizeof t->headers, TUS_VERSION_HEADER);
		return;
	}
	request->method = "PATCH";
	request->body_len = patch_size(t);
	snprintf(t->headers, sizeof t->headers,
		 TUS_VERSION_HEADER "Upload-Offset: %" PRIu64 "\r\n"
				    "Content-Type: application/offset+octet-stream\r\n",
		 t->offset);
}

/* ---- responses --------------------------------------------------------------------------- */

uint64_t tus_retry_delay_ms(unsigned retry, uint64_t retry_after_s, struct rand *rand)
{
	uint64_t ms = backoff_jitter_down(backoff_delay(TUS_RETRY_MIN_MS, TUS_RETRY_MAX_MS, retry),
					  rand);

	return retry_after_s < 3600 && ms < retry_after_s * 1000 ? retry_after_s * 1000 : ms;
}

static void schedule_retry(struct tus *t, uint64_t retry_s)
{
	t->wait_ms = tus_retry_delay_ms(t->tries++, retry_s, t->rand);
}

void tus_problem(char *name, size_t size, const struct client_response *response)
{
	static const char type[] = "/problems/";
	const char *body = client_response_body(response), *p;
	size_t body_len = response->in.len - response->header_len, n = 0;

	p = response->header_len && body_len ? memmem(body, body_len, type, sizeof type - 1) : NULL;
	snprintf(name, size, "http-%u", response->status);
	if (!p)
		return;
	p += sizeof type - 1;
	while (p + n < body + body_len && n + 1 < size &&
	       ((p[n] >= 'a' && p[n] <= 'z') || (p[n] >= '0' && p[n] <= '9') || p[n] == '-'))
		n++;
	if (n)
		snprintf(name, size, "%.*s", (int)n, p);
}

bool tus_has_type(const struct client_response *response, const char *type)
{
	size_t n;
	const char *p = client_response_header(response, "Content-Type", &n);

	return p && n >= strlen(type) && memcmp(p, type, strlen(type)) == 0;
}

bool tus_is_from_gateway(const struct client_response *response)
{
	return response &&
	       tus_has_type(response, response->status / 100 == 2 ? "application/octet-stream" :
								    "application/problem+json");
}

static void retry_request(struct tus *t, const struct client_response *response)
{
	if (response)
		tus_problem(t->problem, sizeof t->problem, response);
	if (t->state == TUS_SEND)
		t->state = TUS_QUERY;
	schedule_retry(t, response ? response->retry_s : 0);
}

/* Extracts only the object ID from Location, so that the upload cannot be redirected. */
static bool parse_location(struct tus *t, const struct client_response *response)
{
	char id[33] = "";
	size_t n;
	const char *p = client_response_header(response, "Location", &n);

	if (!p || n < 33 || p[n - 33] != '/')
		return false;
	memcpy(id, p + n - 32, 32);
	return hex_decode(t->object, 16, id);
}

static void on_created(struct tus *t, const struct client_response *response)
{
	if (!parse_location(t, response)) {
		retry_request(t, response);
		return;
	}
	t->tries = 0;
	/* The offset can be nonzero if this request repeated an earlier creation. */
	if (!client_response_header_u64(response, "Upload-Offset", &t->offset) ||
	    t->offset > t->len)
		t->offset = 0;
	t->state = t->offset && t->offset == t->len ? TUS_DONE : TUS_SEND;
}

/* Adopts the offset reported by the server. */
static void on_offset(struct tus *t, const struct client_response *response)
{
	uint64_t offset;

	if (!client_response_header_u64(response, "Upload-Offset", &offset) || offset > t->len) {
		retry_request(t, response);
		return;
	}
	if (offset > t->offset)
		t->tries = 0;
	else if (t->state == TUS_SEND)
		schedule_retry(t, 0); /* back off if a PATCH made no progress */
	t->offset = offset;
	t->state = offset == t->len ? TUS_DONE : TUS_SEND;
}

static void restart_upload(struct tus *t, const struct client_response *response)
{
	tus_problem(t->problem, sizeof t->problem, response);
	t->state = t->restarts++ == TUS_RESTARTS_MAX ? TUS_REJECTED : TUS_CREATE;
	t->offset = 0;
	schedule_retry(t, 0);
}

/* A proxy limits the size of a request, to 1 MiB in the default configuration of nginx. */
static void on_proxy_limit(struct tus *t)
{
	if (t->state == TUS_SEND && patch_size(t) / 2 >= TUS_PATCH_MIN) {
		t->patch_max = patch_size(t) / 2;
		t->state = TUS_QUERY;
	} else {
		snprintf(t->problem, sizeof t->problem, "too-large");
		t->state = TUS_REJECTED;
	}
}

/* Returns true if a retry may succeed: an expired token, a timeout, a locked upload, a rate
 * limit or a server error. */
static bool is_transient(unsigned status)
{
	return status == 401 || status == 408 || status == 423 || status == 425 || status == 429 ||
	       (status >= 500 && status != 501 && status != 505);
}

void tus_on_response(struct tus *t, const struct client_response *response)
{
	unsigned status = response ? response->status : 0;

	t->wait_ms = 0;
	t->problem[0] = 0;
	if (status / 100 == 2 && t->state == TUS_CREATE) {
		on_created(t, response);
	} else if (status / 100 == 2) {
		on_offset(t, response);
	} else if (status == 413 && !tus_is_from_gateway(response)) {
		on_proxy_limit(t);
	} else if (!tus_is_from_gateway(response) || is_transient(status) ||
		   (t->state != TUS_CREATE && (status == 409 || status == 460))) {
		retry_request(t, response);
	} else if (status == 403 && t->state == TUS_QUERY) {
		/* A response to HEAD cannot name its cause. The creation can, and is idempotent. */
		t->state = TUS_CREATE;
		retry_request(t, response);
	} else if (status == 410 || ((status == 404 || status == 422) && t->state != TUS_CREATE)) {
		restart_upload(t, response);
	} else {
		tus_problem(t->problem, sizeof t->problem, response);
		t->state = TUS_REJECTED;
	}
}
