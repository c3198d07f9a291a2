/* The operations on a CA directory that `quipuctl ca` and `quipuctl cluster init` share. */
#ifndef QUIPU_TOOLS_QUIPUCTL_SETUP_CA_H
#define QUIPU_TOOLS_QUIPUCTL_SETUP_CA_H

#include "base/cluster/cert_name.h"
#include "tools/quipuctl/setup/pki.h"

struct ca_options {
	const char *dir;
	uint32_t days; /* validity of a new certificate; 0 selects the default */
	bool force;    /* overwrite existing files */
};

/* A certificate that is about to be issued. */
struct ca_leaf {
	enum pki_kind kind;
	char file[CERT_NAME_MAX + 1]; /* without the suffix .crt or .key */
	char cn[CERT_NAME_MAX + 1];
	char san[2048];
};

/* Describes a certificate whose name is made of these parts (base/cluster/cert_name.h). `roles` is
 * 0 except for a worker. Returns 0 or ERR_INVALID. */
int ca_name_member(struct ca_leaf *out, enum cert_kind kind, const char *label, unsigned roles,
		   const char *cluster, struct err *e);

/* Describes a gateway certificate for n >= 1 hosts. Returns 0 or ERR_INVALID. */
int ca_name_gateway(struct ca_leaf *out, const char *const *hosts, unsigned n, struct err *e);

/* Creates the directory, the CA and the trust bundle. Returns 0, ERR_EXISTS or a file error. */
int ca_create(const struct ca_options *o, const char *cluster, struct err *e);

/* Signs and writes a certificate and its key. Returns 0, ERR_EXISTS, ERR_CONFIG if the CA is
 * unusable or would expire first, or a file error. */
int ca_issue(const struct ca_options *o, const struct ca_leaf *leaf, struct err *e);

#endif
