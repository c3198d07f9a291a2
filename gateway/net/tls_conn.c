/* Encrypts and decrypts the TLS traffic of the gateway's WebSocket and Kafka connections. */
#include "base/alloc.h"
#include "base/err.h"
#include "base/server/logf.h"
#include "gateway/net/tls_conn.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/socket.h>

#define COMPACT_THRESHOLD (256u << 10) /* bytes already sent before `out` is compacted */

struct tls_conn *tls_conn_new(struct tls *tls, struct buf *out)
{
	struct tls_conn *t = xcalloc(1, sizeof *t);

	t->tls = tls;
	t->out = *out;
	buf_init(out);
	return t;
}

void tls_conn_free(struct tls_conn *t)
{
	if (!t)
		return;
	tls_free(t->tls);
	buf_release(&t->out);
	free(t);
}

bool tls_conn_decrypt(struct tls_conn *t, const void *p, size_t n, struct buf *plain)
{
	struct err e = { 0 };
	int rv = tls_feed(t->tls, p, n, plain, &t->out, &e);

	if (rv == ERR_CLOSED) {
		t->eof = true;
	} else if (rv) {
		log_event(LOG_DEBUG, "tls_handshake_failed", "reason=%s", log_quote(e.msg));
		return false;
	}
	return true;
}

/* Returns the number of bytes that the socket accepted, or -1 on error. */
static ssize_t send_nonblocking(int fd, const uint8_t *p, size_t n)
{
	ssize_t written;

	do
		written = send(fd, p, n, MSG_NOSIGNAL);
	while (written < 0 && errno == EINTR);
	if (written < 0 && (errno == EAGAIN || errno == EWOULDBLOCK))
		return 0;
	return written;
}

static ssize_t send_queued(struct tls_conn *t, int fd)
{
	ssize_t written = send_nonblocking(fd, t->out.data + t->sent, tls_conn_unsent(t));

	if (written < 0)
		return -1;
	t->sent += (size_t)written;
	if (t->sent == t->out.len) {
		buf_release(&t->out);
		t->sent = 0;
	} else if (t->sent > COMPACT_THRESHOLD) {
		buf_consume(&t->out, t->sent);
		t->sent = 0;
	}
	return written;
}

ssize_t tls_conn_write(struct tls_conn *t, int fd, const void *p, size_t n, struct buf *scratch)
{
	struct err e = { 0 };
	ssize_t written;

	/* TLS records must be sent in order, so append to the queue if it is not empty. */
	if (tls_conn_unsent(t)) {
		if (n && tls_write(t->tls, p, n, &t->out, &e))
			return -1;
		return send_queued(t, fd);
	}
	if (!n)
		return 0;
	buf_clear(scratch);
	if (tls_write(t->tls, p, n, scratch, &e))
		return -1;
	written = send_nonblocking(fd, scratch->data, scratch->len);
	if (written >= 0 && (size_t)written < scratch->len)
		buf_put(&t->out, scratch->data + written, scratch->len - (size_t)written);
	return written;
}

void tls_conn_shutdown(struct tls_conn *t, int fd, struct buf *scratch)
{
	if (!t->shutdown_sent) {
		t->shutdown_sent = true;
		tls_close(t->tls, &t->out);
	}
	(void)tls_conn_write(t, fd, NULL, 0, scratch);
}
