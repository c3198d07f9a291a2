/* The names in the certificates of a cluster's CA. They have the form KIND-LABEL.CLUSTER.quipu,
 * such as node-1.prod.quipu or admin-alice.prod.quipu, and the kind determines what the holder
 * may do. A worker's name also lists its roles, in the order of enum role, as in
 * worker-edge.gateway-media.prod.quipu. See docs/operations/certificates.md. */
#ifndef QUIPU_BASE_CLUSTER_CERT_NAME_H
#define QUIPU_BASE_CLUSTER_CERT_NAME_H

#define CERT_NAME_MAX 64 /* characters in a common name (RFC 5280, ub-common-name) */

enum cert_kind { CERT_NODE, CERT_WORKER, CERT_ADMIN, CERT_VIEWER };

struct cert_name {
	enum cert_kind kind;
	unsigned roles; /* enum role; 0 unless the kind is CERT_WORKER */
	char label[CERT_NAME_MAX], cluster[CERT_NAME_MAX]; /* letters, digits and dashes */
};

/* Splits a name into its parts. Returns false if it does not have the form above. */
bool cert_name_parse(struct cert_name *out, const char *text);

/* Joins the parts of a name. Returns false if the result is longer than CERT_NAME_MAX. */
bool cert_name_format(char out[CERT_NAME_MAX + 1], const struct cert_name *name);

/* Returns "node", "worker", "admin" or "viewer". */
const char *cert_kind_name(enum cert_kind kind);

#endif
