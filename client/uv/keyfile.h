/* master.key (mode 0600) holds the key that encrypts a device's database (client/e2ee/vault.h). If
 * a passphrase is given when the file is created, the key is itself encrypted with it. */
#ifndef QUIPU_CLIENT_UV_KEYFILE_H
#define QUIPU_CLIENT_UV_KEYFILE_H

#include "client/e2ee/vault.h"

/* Loads the master key of `directory`, or generates one if the file is missing and `create` is
 * true; the caller must then exclude other processes. `passphrase` may be NULL or empty. Free *out
 * with vault_free(). Errors include ERR_NOT_FOUND, and ERR_TOKEN for a missing or wrong
 * passphrase. */
int keyfile_open(struct vault **out, const char *directory, const char *passphrase, bool create,
		 struct err *e);

#endif
