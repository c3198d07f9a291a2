/* A blocking client for the admin API (gateway/admin/admin.h), over a node's Unix socket or over
 * mutual TLS. admin_cluster.h finds the nodes of a cluster.
 *
 * Different clients may be used by different threads at the same time. */
#ifndef QUIPU_TOOLS_LIB_ADMIN_CLIENT_H
#define QUIPU_TOOLS_LIB_ADMIN_CLIENT_H

#include "base/cluster/cert_name.h"
#include "base/crypto/tls.h"
#include "base/err.h"

#include <jansson.h>

#define ADMIN_RESPONSE_MAX (16u << 20) /* bytes */
#define ADMIN_TIMEOUT_MS 30000	       /* default limit on the wait for more response bytes */
#define ADMIN_CONNECT_TIMEOUT_MS 3000  /* for each IP address, and for each handshake step */
#define ADMIN_NAME_MAX 32	       /* buffer size for an error name, such as "no-leader" */

struct admin_client;

/* A client certificate, and the CAs that verify the nodes. */
struct admin_identity {
	struct tls_ctx *tls;
	struct cert_name name;
};

/* Loads the files. Returns 0, ERR_CONFIG if the certificate is not that of an administrator or a
 * viewer, or an error of tls_ctx_new(). */
int admin_identity_load(struct admin_identity *out, const struct tls_files *files, struct err *e);
void admin_identity_release(struct admin_identity *identity);

/* Connects to the socket at `path`. Returns 0, ERR_UNAVAILABLE if no server is listening,
 * ERR_CONFIG if the path is too long, or a system error. */
int admin_client_open(struct admin_client **out, const char *path, struct err *e);

/* Connects to HOST:PORT, and verifies that the server is a node of the identity's cluster. The
 * host name need not match the certificate, so forwarded ports work. Returns 0, ERR_UNAVAILABLE,
 * ERR_TIMEOUT, ERR_CLOSED, ERR_TLS, or ERR_CONFIG for a malformed address. If the server refuses
 * the client's certificate, only the first call fails. */
int admin_client_open_tls(struct admin_client **out, const char *address,
			  const struct admin_identity *identity, struct err *e);

void admin_client_free(struct admin_client *a); /* accepts NULL */

/* Returns the node ID in the server's certificate, or 0 for a Unix socket. */
uint64_t admin_client_node_id(const struct admin_client *a);

/* Returns true if the server has closed the connection since the last response. */
bool admin_client_is_closed(const struct admin_client *a);

/* Overrides ADMIN_TIMEOUT_MS for this connection. */
void admin_client_set_timeout(struct admin_client *a, unsigned ms);

/* Sends `request`, taking ownership of it, and waits for the response.
 *
 * On success, returns 0 and the caller owns *response. If the server rejects the request,
 * returns ERR_INVALID with the server's error name in `name` and its explanation in `e`. After
 * any other failure, such as ERR_TIMEOUT or ERR_CLOSED, `name` is empty. */
int admin_client_call(struct admin_client *a, json_t *request, json_t **response,
		      char name[ADMIN_NAME_MAX], struct err *e);

#endif
