/* Loads and rotates the keys with which this node signs the checkpoints of the message log. */
#ifndef QUIPU_TOOLS_QUIPUD_SIGNING_H
#define QUIPU_TOOLS_QUIPUD_SIGNING_H

#include "base/server/conf.h"
#include "services/audit/signer.h"

/* Reads the key files, and generates audit.key if it does not exist. The previous key is in the
 * optional file with the suffix ".previous". Blocks. Returns 0 or an error of secret_load_key().
 * The caller wipes `out`. */
int signing_load(struct audit_signer_config *out, const struct conf *conf, struct err *e);

/* Makes the current key the previous one, so that signing_load() generates a new
 * key. Blocks. Returns 0 or a file error. */
int signing_rotate(const struct conf *conf, struct err *e);

#endif
