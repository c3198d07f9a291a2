/* The state, buffers and cleanup functions that the gateway's HTTP handlers attach to a request. A
 * request has only a few of them, so they form one list. */
#include "gateway/http/state.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <stdlib.h>
#include <string.h>

struct http_attachment {
	struct http_attachment *next;
	const char *tag; /* of the struct in `bytes`, or NULL */
	struct buf bytes;
	void (*cleanup)(struct http_req *r);
};

static struct http_attachment *attach(struct http_req *r)
{
	struct http_attachment *a = xcalloc(1, sizeof *a);

	a->next = r->attachments;
	r->attachments = a;
	return a;
}

void *http_state(struct http_req *r, const char *tag, size_t size)
{
	struct http_attachment *a = r->attachments;

	while (a && (!a->tag || strcmp(a->tag, tag) != 0))
		a = a->next;
	if (!a) {
		a = attach(r);
		a->tag = tag;
		a->bytes = (struct buf){ xcalloc(1, size), size, size };
	}
	AN(a->bytes.len == size);
	return a->bytes.data;
}

struct buf *http_buffer(struct http_req *r)
{
	return &attach(r)->bytes;
}

void http_add_cleanup(struct http_req *r, void (*cleanup)(struct http_req *r))
{
	attach(r)->cleanup = cleanup;
}

size_t http_state_bytes(const struct http_req *r)
{
	size_t bytes = 0;

	for (const struct http_attachment *a = r->attachments; a; a = a->next)
		bytes += a->bytes.cap;
	return bytes;
}

void http_state_release(struct http_req *r)
{
	struct http_attachment *a;

	for (a = r->attachments; a; a = a->next)
		if (a->cleanup)
			a->cleanup(r);
	while ((a = r->attachments)) {
		r->attachments = a->next;
		if (a->bytes.len)
			explicit_bzero(a->bytes.data, a->bytes.len);
		buf_release(&a->bytes);
		free(a);
	}
}
