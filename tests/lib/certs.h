/* Generates certificates at run time for TLS tests. */
#ifndef QUIPU_TESTS_LIB_CERTS_H
#define QUIPU_TESTS_LIB_CERTS_H

#include <stddef.h>

/* Creates a self-signed CA as <name>.crt and <name>.key in `dir`. */
void certs_ca(const char *dir, const char *name);

/* Creates <name>.crt and <name>.key, signed by the CA named `ca` and valid for `days` days; a
 * negative number gives an expired certificate. `san` is the DNS subject alternative name: NULL
 * uses the common name `cn`, and "" omits the extension. */
void certs_leaf(const char *dir, const char *ca, const char *name, const char *cn, const char *san,
		int days);

/* Like certs_leaf(), but valid for 10 days and only for the extended key usage `usage`, for
 * example "serverAuth". */
void certs_leaf_for(const char *dir, const char *ca, const char *name, const char *cn,
		    const char *usage);

/* Creates a temporary directory under TMPDIR and stores its path in `out`. */
void certs_dir(char *out, size_t n);

/* Deletes the directory and its files. */
void certs_remove(const char *dir);

#endif
