/* Creates, reads and writes the X.509 certificates (RFC 5280) and keys of a private CA. */
#ifndef QUIPU_TOOLS_QUIPUCTL_SETUP_PKI_H
#define QUIPU_TOOLS_QUIPUCTL_SETUP_PKI_H

#include "base/err.h"

#include <openssl/x509.h>
#include <stdint.h>

#define PKI_PATH_MAX 512
#define PKI_NAMES_MAX 16    /* host names per gateway certificate */
#define PKI_CLUSTER_MAX 40  /* maximum length of a cluster name */
#define PKI_BACKDATE_S 3600 /* certificates are backdated to tolerate clock skew */

enum pki_kind {
	PKI_CA,	     /* may sign only certificates and CRLs */
	PKI_NODE,    /* for peer connections: serverAuth and clientAuth */
	PKI_GATEWAY, /* for client connections: serverAuth only */
	PKI_CLIENT,  /* for workers, administrators and viewers: clientAuth only */
};

struct pki_pair {
	X509 *cert;
	EVP_PKEY *key; /* NULL if not loaded */
};

/* Generates a P-256 key and a certificate signed by `ca`, or self-signed if `ca` is NULL.
 * `cluster` and `cn` become the subject's organization and common name. `san` is a list built
 * with pki_san_add(), or NULL for a CA. Release `out` with pki_release(). */
void pki_generate(struct pki_pair *out, enum pki_kind kind, const char *cluster, const char *cn,
		  const char *san, unsigned days, const struct pki_pair *ca);
/* Returns 0 if pki_generate() can sign with `ca`, or ERR_CONFIG with the reason. */
int pki_check_issuer(const struct pki_pair *ca, struct err *e);
void pki_release(struct pki_pair *p);

/* Read the first certificate or unencrypted private key of a PEM file. The caller frees *out.
 * Return 0, ERR_NOT_FOUND, or ERR_CONFIG if the file is unreadable or malformed. */
int pki_read_cert(const char *path, X509 **out, struct err *e);
int pki_read_key(const char *path, EVP_PKEY **out, struct err *e);

/* Write a PEM file atomically and durably. Key files get mode 0600. Return 0, ERR_EXISTS if the
 * file exists and `force` is false, or an I/O error. */
int pki_write_cert(const char *path, X509 *const *certs, unsigned n, bool force, struct err *e);
int pki_write_key(const char *path, EVP_PKEY *key, bool force, struct err *e);

/* Copies a subject attribute, such as NID_commonName, to `out`. A missing one yields "". */
void pki_name(const X509 *x, int nid, char *out, size_t n);
int64_t pki_expiry(const X509 *x);     /* notAfter in Unix seconds, or 0 if malformed */
bool pki_signed_by(X509 *x, X509 *ca); /* checks the issuer and the signature */
enum pki_kind pki_kind_of(X509 *x);    /* derived from the CA flag and the key usage */

/* Returns true if `s` consists of 1 to PKI_CLUSTER_MAX letters, digits and inner dashes. */
bool pki_cluster_name_valid(const char *s);

/* Appends "DNS:s" or "IP:s" to the subject alternative names in `san`, a buffer of `n` bytes.
 * Returns false if `s` is neither a host name nor an IP address, or does not fit. */
bool pki_san_add(char *san, size_t n, const char *s);

#endif
