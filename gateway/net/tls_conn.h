/* TLS for a Kafka connection, or one that was upgraded to WebSocket. Plaintext is encrypted into a
 * shared scratch buffer and written immediately. Only the bytes that the socket does not accept are
 * queued, so an idle connection holds no buffer. */
#ifndef QUIPU_GATEWAY_NET_TLS_CONN_H
#define QUIPU_GATEWAY_NET_TLS_CONN_H

#include "base/buf.h"
#include "base/crypto/tls.h"

#include <sys/types.h>

struct tls_conn {
	struct tls *tls;
	struct buf out; /* ciphertext; the bytes from offset `sent` on are still to be written */
	size_t sent;
	bool eof;	    /* the client has sent close_notify or closed its side */
	bool shutdown_sent; /* our close_notify has been queued */
};

/* Takes ownership of `tls` and of the ciphertext in `out`, which is sent first. */
struct tls_conn *tls_conn_new(struct tls *tls, struct buf *out);
void tls_conn_free(struct tls_conn *t); /* accepts NULL */

/* Returns the number of queued ciphertext bytes. */
static inline size_t tls_conn_unsent(const struct tls_conn *t)
{
	return t->out.len - t->sent;
}

/* Decrypts n received bytes and appends the plaintext to `plain`. A close_notify sets t->eof.
 * Returns false on a fatal error, with the alert queued in t->out. */
bool tls_conn_decrypt(struct tls_conn *t, const void *p, size_t n, struct buf *plain);

/* Encrypts n bytes and writes them after any queued ciphertext. Returns the number of bytes
 * that the socket accepted, or -1 on error. */
ssize_t tls_conn_write(struct tls_conn *t, int fd, const void *p, size_t n, struct buf *scratch);

/* Queues close_notify and writes as much of the queue as the socket accepts. */
void tls_conn_shutdown(struct tls_conn *t, int fd, struct buf *scratch);

#endif
