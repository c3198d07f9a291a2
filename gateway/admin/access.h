/* Decides which client certificates may use the admin API over the network. */
#ifndef QUIPU_GATEWAY_ADMIN_ACCESS_H
#define QUIPU_GATEWAY_ADMIN_ACCESS_H

#include "base/crypto/tls.h"
#include "base/server/conf.h"

/* The contents of the files in [tls] at one time. */
struct admin_access {
	struct tls_ctx *tls;
	const char *cluster;
};

/* An authenticated client. */
struct admin_grant {
	char name[TLS_NAME_MAX];
	bool viewer;
	int64_t expires_s; /* Unix time */
};

/* Checks the client of an established connection, except for revocation. Returns 0, ERR_PERM if its
 * certificate is not that of an administrator or viewer of this cluster, or ERR_TLS if it has
 * expired or its CA is no longer trusted. */
int admin_access_check(const struct admin_access *access, struct tls *tls, struct admin_grant *out,
		       struct err *e);

#endif
