/* The names in the certificates of a cluster's CA. They have the form KIND-LABEL.CLUSTER.quipu,
 * such as node-1.prod.quipu or admin-alice.prod.quipu, and the kind determines what the holder
 * may do. See docs/operations/certificates.md. */
#ifndef QUIPU_BASE_CRYPTO_CERT_NAME_H
#define QUIPU_BASE_CRYPTO_CERT_NAME_H

#include <stdbool.h>

#define CERT_NAME_MAX 64 /* characters in a common name (RFC 5280, ub-common-name) */

enum cert_kind { CERT_NODE, CERT_WORKER, CERT_ADMIN, CERT_VIEWER };

struct cert_name {
	enum cert_kind kind;
	char label[CERT_NAME_MAX], cluster[CERT_NAME_MAX]; /* letters, digits and dashes */
};

/* Splits a name into its parts. Returns false if it does not have the form above. */
bool cert_name_parse(struct cert_name *out, const char *text);

/* Returns "node", "worker", "admin" or "viewer". */
const char *cert_kind_name(enum cert_kind kind);

#endif
