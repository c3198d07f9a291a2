/* Bodies and answers that do not fit into memory: they pass through, part by part.
 *
 *   ASKED   the head is here; the handler looks whether it wants the body, and the
 *           library reads none of it meanwhile (who expects 100-continue waits too)
 *   TAKES   part() gets what comes.  Takes it less than all, the connection sleeps, its
 *           socket fills up, and the client slows down: that is all the flow control
 *   WHOLE   end() was called
 *
 * Time is counted in bytes: each one that moves buys what HTTP_RATE_MIN grants it,
 * and no peer has more than IO_BODY_TIMEOUT_MS ahead.  Time that we need is not theirs. */
#include "gateway/http/http_impl.h"
#include "base/assert.h"

#define DROP_MAX (256u << 10) /* of a body that was refused half way */

enum { ASKED = 1, TAKES, WHOLE };

static void moved(struct http_req *r, size_t n)
{
	struct peer *p = http_peer(r);
	uint64_t most = http_now_ms(r) + IO_BODY_TIMEOUT_MS;

	if (!p)
		return;
	p->deadline_ms += (uint64_t)n * 1000 / HTTP_RATE_MIN;
	if (p->deadline_ms > most)
		p->deadline_ms = most;
}

/* ---- bodies ------------------------------------------------------------------- */

void http_body(struct http_req *r, size_t (*part)(struct http_req *r, const void *p, size_t n),
	       void (*end)(struct http_req *r))
{
	AN(r->stream == ASKED && !r->part && !r->status);
	r->part = part;
	r->end = end;
	http_report_buffers(r);
	http_wake(r);
}

void http_more(struct http_req *r)
{
	http_wake(r);
}

static enum MHD_Result asked(struct http_req *r)
{
	if (r->status && r->length) {
		r->close = true;
		return http_delay_rejection(r) ? http_wait(r) : http_queue(r);
	}
	/* Without a body there is another call, whose answer keeps the connection. */
	if (!r->status && !r->part)
		return http_wait(r);
	r->stream = TAKES;
	return MHD_YES;
}

static enum MHD_Result took(struct http_req *r, const char *data, size_t *size)
{
	size_t n = r->status ? 0 : r->part(r, data, *size);

	if (r->status) { /* the library takes no answer before the body has ended */
		r->close = true;
		*size = 0;
		return r->length > DROP_MAX ? MHD_NO : MHD_YES;
	}
	moved(r, n);
	r->got += n;
	*size -= n;
	if (!*size && http_goes_past(r))
		return http_past(r);
	return *size ? http_wait(r) : MHD_YES;
}

void http_stream_begin(struct http_req *r)
{
	r->stream = ASKED;
	r->route->handle(r);
}

enum MHD_Result http_stream(struct http_req *r, const char *data, size_t *size)
{
	if (r->stream == ASKED)
		return asked(r);
	if (*size)
		return took(r, data, size);
	if (!r->status && r->stream == TAKES) {
		r->stream = WHOLE;
		r->end(r);
	}
	return r->status ? http_queue(r) : http_wait(r);
}

/* The library misses an end that has come together with the last bytes (it takes a short
 * read for an empty socket), and an upload's next try would find the lock of the dead one. */
void http_stream_look(struct http_req *r)
{
	struct peer *p = http_peer(r);

	if (r->stream == TAKES && !r->suspended && p && http_gone(r))
		shutdown(p->fd, SHUT_RDWR);
}

/* ---- answers ------------------------------------------------------------------ */

void http_reply_parts(struct http_req *r, unsigned status, const char *type, uint64_t len,
		      ssize_t (*fill)(struct http_req *r, uint64_t at, void *to, size_t n))
{
	r->fill = fill;
	r->fill_len = len;
	http_reply(r, status, type);
}

static ssize_t on_fill(void *cls, uint64_t at, char *to, size_t n)
{
	struct http_req *r = cls;
	ssize_t got = r->broken ? -1 : r->fill(r, at, to, n);

	r->stream = WHOLE;
	if (got < 0)
		return MHD_CONTENT_READER_END_WITH_ERROR;
	if (got)
		moved(r, (size_t)got);
	else
		http_wait(r);
	return got;
}

struct MHD_Response *http_stream_answer(struct http_req *r)
{
	return MHD_create_response_from_callback(r->fill_len, HTTP_BLOCK, on_fill, r, NULL);
}
