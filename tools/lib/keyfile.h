/* HOME/master.key (mode 0600) holds the key that encrypts a client's key store and message
 * history (client/e2ee/vault.h). If QUIPU_PASSPHRASE is set when the file is created, the key
 * is itself encrypted with that passphrase. HOME is the profile directory (quipu --home). */
#ifndef QUIPU_TOOLS_LIB_KEYFILE_H
#define QUIPU_TOOLS_LIB_KEYFILE_H

#include "client/e2ee/vault.h"

/* Loads the master key, or generates one if the file is missing and `create` is true. Free *out
 * with vault_free(). Errors include ERR_NOT_FOUND, and ERR_PERM for a missing or wrong
 * passphrase. */
int keyfile_open(struct vault **out, const char *home, bool create, struct err *e);

#endif
