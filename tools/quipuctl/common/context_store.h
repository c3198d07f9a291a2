/* Saved contexts. A context names the addresses of a cluster and the certificate files with which
 * quipuctl connects to them. All contexts are in $XDG_CONFIG_HOME/quipu/contexts.json:
 *
 *   {"current": NAME, "contexts": {NAME: {
 *       "addresses": ["HOST:PORT", ...], "discover": true,
 *       "ca": PATH, "cert": PATH, "key": PATH,
 *       "gateways": [URL, ...], "node_gateways": true, "gateway_ca": PATH}}}
 *
 * The last three fields are optional defaults for `quipuctl invite`. With "node_gateways", it adds
 * the gateways of the cluster's present nodes to "gateways". The file holds no secret. */
#ifndef QUIPU_TOOLS_QUIPUCTL_COMMON_CONTEXT_STORE_H
#define QUIPU_TOOLS_QUIPUCTL_COMMON_CONTEXT_STORE_H

#include "base/err.h"

#include <jansson.h>

/* Returns a new reference to the context `name`, or to the current one if `name` is NULL. Sets
 * *out to NULL and succeeds if there is no current context. Returns 0, ERR_NOT_FOUND, or
 * ERR_CONFIG if the file is unreadable or malformed. */
int context_load(json_t **out, const char *name, struct err *e);

/* Returns 0 if context_add() would accept `name`, or else ERR_EXISTS or ERR_CONFIG. */
int context_check_new(const char *name, struct err *e);

/* Saves a new context, with its paths made absolute, and makes it the current one. Takes ownership
 * of `context`. Returns 0, ERR_EXISTS, ERR_CONFIG or a file error. */
int context_add(const char *name, json_t *context, struct err *e);

/* Replaces the addresses in `context`, which is from context_load(), and in the file, unless the
 * saved context has changed meanwhile. Takes ownership of `addresses`. Returns 0, ERR_CONFIG or a
 * file error. */
int context_set_addresses(json_t *context, json_t *addresses, struct err *e);

/* Make a context the current one, or delete it. Return 0, ERR_NOT_FOUND, ERR_CONFIG or a file
 * error. */
int context_use(const char *name, struct err *e);
int context_remove(const char *name, struct err *e);

/* Returns a new reference to the contents of the whole file. Returns 0 or ERR_CONFIG. */
int context_load_all(json_t **out, struct err *e);

#endif
