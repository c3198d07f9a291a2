/* Sans-I/O TLS 1.3, used between nodes (mutual TLS with a private CA), by the gateway and by
 * clients.
 *
 *   received bytes -> tls_feed()  -> plaintext, and bytes to send
 *   plaintext      -> tls_write() -> bytes to send
 *
 * The caller owns the socket and all buffers. It must send everything that is appended to
 * `out`, even after an error, so that the peer receives the TLS alert. */
#ifndef QUIPU_BASE_CRYPTO_TLS_H
#define QUIPU_BASE_CRYPTO_TLS_H

#include "base/buf.h"
#include "base/err.h"

#include <stdint.h>

#define TLS_RECORD_MAX 16384 /* Maximum plaintext bytes in a record. */
#define TLS_NAME_MAX 128     /* Size of a certificate name, including the NUL. */

struct tls_ctx;
struct tls;

enum tls_role {
	TLS_CLIENT,	   /* Verifies the server's certificate and host name. */
	TLS_SERVER,	   /* Does not request a client certificate. */
	TLS_MUTUAL_CLIENT, /* Both sides present a certificate issued by `ca`. */
	TLS_MUTUAL_SERVER, /* In both mutual roles, the caller checks tls_peer_name(). */
};

struct tls_files {
	const char *ca;	  /* PEM file. TLS_CLIENT may pass NULL to use the system CAs. */
	const char *cert; /* PEM certificate chain; unused by TLS_CLIENT. */
	const char *key;  /* PEM private key; unused by TLS_CLIENT. */
};

/* Loads the files into a new context. `files` is not retained. Returns 0, ERR_TLS, ERR_CONFIG
 * (a required path is missing), or the error from opening a file. */
int tls_ctx_new(struct tls_ctx **out, enum tls_role role, const struct tls_files *files,
		struct err *e);

/* Frees a context; its existing connections remain usable. Accepts NULL. */
void tls_ctx_free(struct tls_ctx *ctx);

/* Checks that the local certificate is for `name` (as both CN and dNSName) and has not expired.
 * In a mutual role it must also verify against `ca` for both client and server use. Returns 0
 * or ERR_TLS. */
int tls_ctx_check_local_cert(const struct tls_ctx *ctx, const char *name, struct err *e);

/* Copies the name of the context's own certificate. Fails like tls_peer_name(). */
int tls_ctx_local_name(const struct tls_ctx *ctx, char name[TLS_NAME_MAX], struct err *e);

/* Returns the earliest expiry in the local certificate chain, in Unix seconds. Not for
 * TLS_CLIENT. */
int64_t tls_ctx_expires(const struct tls_ctx *ctx);

/* Returns true if the local certificate is valid for a DNS name or an IP address. Not for
 * TLS_CLIENT. */
bool tls_ctx_covers(const struct tls_ctx *ctx, const char *host);

/* Creates a connection. For TLS_CLIENT, `host` is the expected DNS name or IP address;
 * otherwise it is NULL. Returns 0 or ERR_TLS. */
int tls_new(struct tls **out, struct tls_ctx *ctx, const char *host, struct err *e);
void tls_free(struct tls *t); /* Accepts NULL. */
/* Starts a client's handshake by appending the ClientHello to `out`. */
int tls_start(struct tls *t, struct buf *out, struct err *e);

/* Consumes n received bytes. Appends at most n + TLS_RECORD_MAX bytes of plaintext to `plain`,
 * and protocol responses to `out`.
 *
 * Returns 0, ERR_CLOSED after the peer's close_notify (writing is still possible), or ERR_TLS,
 * after which the connection is unusable. */
int tls_feed(struct tls *t, const void *p, size_t n, struct buf *plain, struct buf *out,
	     struct err *e);

/* Returns true if the handshake has completed and the connection has not failed. */
bool tls_is_established(const struct tls *t);
/* Estimates the memory that the peer's handshake messages occupy; 0 after the handshake. */
size_t tls_handshake_bytes(const struct tls *t);

/* Encrypts n bytes and appends them to `out`. Writes of TLS_RECORD_MAX bytes are the most
 * efficient. Returns 0, or ERR_TLS if the connection has failed or a handshake message
 * is incomplete. */
int tls_write(struct tls *t, const void *p, size_t n, struct buf *out, struct err *e);

/* Appends a close_notify alert, if the connection is established. */
void tls_close(struct tls *t, struct buf *out);

/* Copies the CN of the peer's certificate. Returns ERR_TLS if the CN contains a wildcard or is
 * not also one of the certificate's dNSNames. */
int tls_peer_name(struct tls *t, char name[TLS_NAME_MAX], struct err *e);

/* Verifies the client's certificate of an established connection again, against the CAs of `ctx`
 * and the current time. Returns 0 and sets *expires_s to the earliest expiry in its chain, in
 * Unix seconds, or returns ERR_TLS. */
int tls_verify_client(struct tls *t, const struct tls_ctx *ctx, int64_t *expires_s, struct err *e);

#endif
