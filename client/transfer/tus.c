#include "client/transfer/tus.h"
#include "base/assert.h"
#include "base/codec/base64.h"
#include "base/codec/hex.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define VERSION "Tus-Resumable: 1.0.0\r\n"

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
	memcpy(t->digest, digest, sizeof t->digest);
	t->rand = r;
	t->state = object ? TUS_ASK : TUS_CREATE;
	if (object)
		memcpy(t->object, object, sizeof t->object);
}

/* ---- asking ---------------------------------------------------------------- */

static void create(struct tus *t, struct request *q)
{
	struct buf digest = BUF_INIT;

	base64_put(&digest, t->digest, sizeof t->digest);
	snprintf(t->fields, sizeof t->fields,
		 VERSION "Upload-Length: %" PRIu64 "\r\nUpload-Metadata: digest %.*s\r\n", t->len,
		 (int)digest.len, (const char *)digest.data);
	buf_release(&digest);
	/* It counts together with the digest.  What was given up is not asked for again. */
	snprintf(t->key, sizeof t->key, "upload-%u", t->anew);
	*q = (struct request){ .method = "POST",
			       .path = TUS_PATH,
			       .fields = t->fields,
			       .idempotency_key = t->key,
			       .body = "" };
}

void tus_next(struct tus *t, struct request *q)
{
	AN(t->state < TUS_DONE);
	if (t->state == TUS_CREATE) {
		create(t, q);
		return;
	}
	tus_object_path(t->path, t->object);
	*q = (struct request){ .path = t->path, .fields = t->fields };
	if (t->state == TUS_ASK) {
		q->method = "HEAD";
		snprintf(t->fields, sizeof t->fields, VERSION);
		return;
	}
	q->method = "PATCH";
	q->body_len = t->len - t->offset;
	snprintf(t->fields, sizeof t->fields,
		 VERSION "Upload-Offset: %" PRIu64 "\r\n"
			 "Content-Type: application/offset+octet-stream\r\n",
		 t->offset);
}

/* ---- what came of it -------------------------------------------------------- */

static void later(struct tus *t, uint64_t retry_s)
{
	uint64_t ms = (uint64_t)TUS_RETRY_MIN_MS << (t->tries < 8 ? t->tries : 8);

	t->tries++;
	if (ms > TUS_RETRY_MAX_MS)
		ms = TUS_RETRY_MAX_MS;
	t->wait_ms = ms / 2 + rand_below(t->rand, ms / 2 + 1);
	if (retry_s < 3600 && t->wait_ms < retry_s * 1000)
		t->wait_ms = retry_s * 1000;
}

void tus_problem(char *name, size_t size, const struct answer *a)
{
	static const char type[] = "/problems/";
	const char *body = answer_body(a), *p;
	size_t have = a->in.len - a->head, n = 0;

	p = a->head && have ? memmem(body, have, type, sizeof type - 1) : NULL;
	snprintf(name, size, "http-%u", a->status);
	if (!p)
		return;
	p += sizeof type - 1;
	while (p + n < body + have && n + 1 < size &&
	       ((p[n] >= 'a' && p[n] <= 'z') || (p[n] >= '0' && p[n] <= '9') || p[n] == '-'))
		n++;
	if (n)
		snprintf(name, size, "%.*s", (int)n, p);
}

static void refused(struct tus *t, const char *why)
{
	t->state = TUS_REFUSED;
	snprintf(t->problem, sizeof t->problem, "%s", why);
}

static int digit(char c)
{
	return c >= '0' && c <= '9' ? c - '0' : c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

/* Of "/v1/media/ID" or the same behind a scheme and a host.  Only the id is taken: a
 * server sends nobody elsewhere. */
static bool location(struct tus *t, const struct answer *a)
{
	size_t n, i;
	const char *p = answer_field(a, "Location", &n);

	if (!p || n < 33 || p[n - 33] != '/')
		return false;
	p += n - 32;
	for (i = 0; i < 32; i++)
		if (digit(p[i]) < 0)
			return false;
	for (i = 0; i < 16; i++)
		t->object[i] = (uint8_t)(digit(p[2 * i]) << 4 | digit(p[2 * i + 1]));
	return true;
}

static void created(struct tus *t, const struct answer *a)
{
	if (!location(t, a)) {
		refused(t, "no-location");
		return;
	}
	t->tries = 0;
	/* More than nothing: the answer to an earlier call was lost. */
	if (!answer_number(a, "Upload-Offset", &t->offset) || t->offset > t->len)
		t->offset = 0;
	t->state = t->offset && t->offset == t->len ? TUS_DONE : TUS_SEND;
}

/* Where the server is now. */
static void moved(struct tus *t, const struct answer *a)
{
	uint64_t offset;

	if (!answer_number(a, "Upload-Offset", &offset) || offset > t->len) {
		refused(t, "no-offset");
		return;
	}
	if (offset > t->offset)
		t->tries = 0;
	else if (t->state == TUS_SEND)
		later(t, 0); /* it took nothing, and says that all is well */
	t->offset = offset;
	t->state = offset == t->len ? TUS_DONE : TUS_SEND;
}

static void begin_anew(struct tus *t, const struct answer *a)
{
	tus_problem(t->problem, sizeof t->problem, a);
	t->state = t->anew++ == TUS_ANEW_MAX ? TUS_REFUSED : TUS_CREATE;
	t->offset = 0;
	later(t, 0);
}

/* It may be otherwise another time: no connection, a token that was renewed meanwhile,
 * somebody else's turn, a server that is full or ill. */
static bool may_pass(unsigned status)
{
	return status == 401 || status == 408 || status == 423 || status == 425 || status == 429 ||
	       (status >= 500 && status != 501 && status != 505);
}

void tus_answer(struct tus *t, const struct answer *a)
{
	unsigned status = a ? a->status : 0;

	t->wait_ms = 0;
	t->problem[0] = 0;
	if (status / 100 == 2 && t->state == TUS_CREATE) {
		created(t, a);
	} else if (status / 100 == 2) {
		moved(t, a);
	} else if (!a || may_pass(status) ||
		   (t->state != TUS_CREATE && (status == 409 || status == 460))) {
		if (a)
			tus_problem(t->problem, sizeof t->problem, a);
		if (t->state == TUS_SEND)
			t->state = TUS_ASK;
		later(t, a ? a->retry_s : 0);
	} else if (status == 410 || ((status == 404 || status == 422) && t->state != TUS_CREATE)) {
		begin_anew(t, a);
	} else {
		tus_problem(t->problem, sizeof t->problem, a);
		t->state = TUS_REFUSED;
	}
}
