/* TLS for a connection that was upgraded to WebSocket. Plaintext is encrypted into a shared
 * scratch buffer and written immediately. Only the bytes that the socket does not accept are
 * queued, so an idle connection holds no buffer. */
#ifndef QUIPU_GATEWAY_NET_TLS_CONN_H
#define QUIPU_GATEWAY_NET_TLS_CONN_H

#include "base/buf.h"
#include "base/crypto/tls.h"

#include <stdbool.h>
#include <sys/types.h>

struct tlsconn {
	struct tls *tls;
	struct buf out; /* ciphertext; the bytes from offset `sent` on are still to be written */
	size_t sent;
	bool eof;  /* the client has sent close_notify or closed its side */
	bool shut; /* our close_notify has been queued */
};

/* Takes ownership of `tls` and of the ciphertext in `out`, which is sent first. */
struct tlsconn *tlsconn_new(struct tls *tls, struct buf *out);
void tlsconn_free(struct tlsconn *t); /* accepts NULL */

/* Returns the number of queued ciphertext bytes. */
static inline size_t tlsconn_unsent(const struct tlsconn *t)
{
	return t->out.len - t->sent;
}

/* Decrypts n received bytes and appends the plaintext to `plain`. A close_notify sets t->eof.
 * Returns false on a fatal error, with the alert queued in t->out. */
bool tlsconn_open(struct tlsconn *t, const void *p, size_t n, struct buf *plain);

/* Encrypts n bytes and writes them after any queued ciphertext. Returns the number of bytes
 * that the socket accepted, or -1 on error. */
ssize_t tlsconn_write(struct tlsconn *t, int fd, const void *p, size_t n, struct buf *scratch);

/* Queues close_notify and writes as much of the queue as the socket accepts. */
void tlsconn_end(struct tlsconn *t, int fd, struct buf *scratch);

#endif
