/* A blocking client for a node's admin socket (gateway/admin/admin.h). */
#ifndef QUIPU_TOOLS_LIB_ADMIN_CLIENT_H
#define QUIPU_TOOLS_LIB_ADMIN_CLIENT_H

#include "base/err.h"

#include <jansson.h>

#define ADMIN_RESPONSE_MAX (16u << 20) /* bytes */
#define ADMIN_TIMEOUT_MS 30000	       /* default limit on the wait for more response bytes */
#define ADMIN_NAME_MAX 32	       /* buffer size for an error name, such as "no-leader" */

struct admin_client;

/* Connects to the socket at `path`. Returns 0, ERR_UNAVAILABLE if no server is listening,
 * ERR_CONFIG if the path is too long, or a system error. */
int admin_client_open(struct admin_client **out, const char *path, struct err *e);
void admin_client_free(struct admin_client *a);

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
