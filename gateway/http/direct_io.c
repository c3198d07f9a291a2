/* Long bodies and answers go past the library, which wants them in small parts, each with
 * a turn of the loop and a copy: that took most of the time of an upload, and half of a
 * download's.
 *
 *   - the body begins as any other (stream.c).  With the first part the library has
 *     given all that it had read
 *   - it lets go of the socket while the connection is suspended; who takes the body reads
 *     it from there, where and as he likes
 *   - when the socket is empty the loop watches it
 *   - the library still waits for that body and takes no answer before it, so the answer is
 *     written here, and the connection ends
 *   - a long answer begins with its head, written here; the rest is the same the other way
 *     round, and the library is told at the end that there will be none */
#include "gateway/http/http_impl.h"
#include "base/alloc.h"
#include "base/assert.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>

#define LOW (16u << 10) /* bytes that are worth to be woken for */

void http_body_past(struct http_req *r, void (*pass)(struct http_req *r))
{
	r->pass = pass;
}

bool http_goes_past(struct http_req *r)
{
	return r->pass && !r->status && r->length >= r->got + HTTP_PAST_MIN;
}

/* It is in the library's hands; now it is in ours. */
enum MHD_Result http_past(struct http_req *r)
{
	enum MHD_Result rv = http_wait(r);

	r->past = true;
	r->left = r->length - r->got;
	r->pass(r);
	return rv;
}

/* As short as a head is, an empty socket takes it whole. */
static bool say_head(struct http_req *r)
{
	struct buf b = BUF_INIT;
	ssize_t n;

	http_answer_text(r, &b);
	do
		n = send(http_socket(r), b.data, b.len, MSG_NOSIGNAL | MSG_DONTWAIT | MSG_MORE);
	while (n < 0 && errno == EINTR);
	n -= (ssize_t)b.len;
	buf_release(&b);
	return !n;
}

void http_reply_past(struct http_req *r, unsigned status, const char *type, uint64_t len,
		     void (*pass)(struct http_req *r))
{
	AN(r->suspended && !r->status && !r->stream && len);
	r->status = status;
	r->type = type;
	r->fill_len = r->left = len;
	r->pass = pass;
	r->past = r->queued = true;
	if (say_head(r))
		pass(r);
	else
		http_wake(r);
}

int http_socket(const struct http_req *r)
{
	return http_peer(r)->fd;
}

/* ---- waiting for the other side -------------------------------------------------- */

static void on_closed(uv_handle_t *h)
{
	free(h);
}

void http_past_free(struct http_req *r)
{
	if (r->poll)
		uv_close(r->poll, on_closed);
	r->poll = NULL;
}

static void on_ready(uv_poll_t *poll, int status, int events)
{
	struct http_req *r = poll->data;
	struct peer *p = http_peer(r);
	uint64_t now_ms = http_now_ms(r);

	(void)status; /* who reads or writes will see */
	(void)events;
	uv_poll_stop(poll);
	r->left_ms = p->deadline_ms > now_ms ? p->deadline_ms - now_ms : 1;
	p->deadline_ms = UINT64_MAX;
	r->pass(r);
}

/* The client's time runs; ours does not. */
static void await(struct http_req *r)
{
	int low = r->left < LOW ? (int)r->left : (int)LOW;
	struct peer *p = http_peer(r);
	uv_poll_t *poll = r->poll;

	/* Not every socket has it: the bridge's of TLS wakes for each byte. */
	setsockopt(p->fd, SOL_SOCKET, SO_RCVLOWAT, &low, sizeof low);
	if (!poll) {
		poll = xcalloc(1, sizeof *poll);
		AZ(uv_poll_init(r->env->io->loop, poll, p->fd));
		poll->data = r;
		r->poll = poll;
	}
	p->deadline_ms = http_now_ms(r) + r->left_ms;
	uv_poll_start(poll, r->status ? UV_WRITABLE : UV_READABLE, on_ready);
}

void http_passed(struct http_req *r, uint64_t n, bool gone)
{
	AN(r->past && n <= r->left);
	r->left -= n;
	r->left_ms += n * 1000 / HTTP_RATE_MIN;
	if (r->left_ms > IO_BODY_TIMEOUT_MS)
		r->left_ms = IO_BODY_TIMEOUT_MS;
	if (!r->left && !r->status)
		r->end(r);
	else if (gone || !r->left)
		http_wake(r);
	else
		await(r);
}

/* ---- the end -------------------------------------------------------------------------- */

/* A socket that nothing was written to has room for an answer.  Who reads none of it has
 * left; so has everybody where there is no answer. */
void http_past_end(struct http_req *r)
{
	struct peer *p = http_peer(r);
	struct buf b = BUF_INIT;

	http_past_free(r);
	if (r->status && !r->queued) {
		http_answer_text(r, &b);
		while (send(p->fd, b.data, b.len, MSG_NOSIGNAL | MSG_DONTWAIT) < 0 &&
		       errno == EINTR)
			;
		buf_release(&b);
	}
	r->queued = true;
	shutdown(p->fd, SHUT_RDWR); /* the library reads its end, and closes */
}
