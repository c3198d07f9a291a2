/* profile.json (mode 0600) is the configuration of a device's directory:
 *
 *   {"version":1, "gateways":["wss://chat.example.org"], "ca":"ca.pem",
 *    "name":"alice", "account":"4f0c9a1be2d37715", "device":1, "token":"eyJ..."}
 *
 * Only "version" and "gateways" are required. "ca" names a private CA; a relative path starts at
 * the directory. "token" is present only if an operator issued it. "account" and "device" are
 * written for scripts, and are never read. Unknown fields are preserved. */
#ifndef QUIPU_CLIENT_UV_PROFILE_H
#define QUIPU_CLIENT_UV_PROFILE_H

#include "base/err.h"
#include "client/quipu.h"

#include <jansson.h>

struct device_profile {
	json_t *json;		       /* owns the strings below */
	const char *name, *token, *ca; /* each may be NULL */
	const char *gateways[QUIPU_GATEWAYS_MAX];
	unsigned n_gateways;
};

/* Validates the text of a profile. Returns 0, ERR_FORMAT or ERR_VERSION. In this and the next
 * function, `p` must be released even after an error. */
int device_profile_parse(struct device_profile *p, const void *text, size_t n, struct err *e);
/* Also returns ERR_NOT_FOUND or an I/O error. */
int device_profile_load(struct device_profile *p, const char *directory, struct err *e);
void device_profile_release(struct device_profile *p);

/* These update the file atomically if a value differs. The caller holds directory_lock(). */

/* Creates the file if necessary. n_gateways = 0 and a NULL `ca` keep the stored values. */
int device_profile_set_server(const char *directory, const char *const *gateways,
			      unsigned n_gateways, const char *ca, struct err *e);
/* A NULL `token` removes the stored one. */
int device_profile_set_account(const char *directory, const struct quipu_account *account,
			       const char *token, struct err *e);

#endif
