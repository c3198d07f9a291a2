/* Locates the server's key files (docs/operations/secrets.md).
 *
 * A key's own setting names its file. Without that setting, the file is in the directory node.keys,
 * which defaults to the data directory. */
#ifndef QUIPU_BASE_SERVER_KEY_FILES_H
#define QUIPU_BASE_SERVER_KEY_FILES_H

#include "base/rand.h"
#include "base/server/conf.h"

enum key_kind { KEY_TOKEN, KEY_LOG, KEY_NUMBER, KEY_COSIGN, KEY_PUSH_ADDRESS, KEY_KINDS };

struct key_file {
	const char *name;    /* default file name, such as "token.key" */
	const char *setting; /* setting that overrides the path, such as "tokens.key" */
	char path[CONF_STRING_MAX + 32];
	/* False in a cluster that has neither the setting nor node.keys. The path is then in the
	 * data directory, so nothing suggests that other nodes have the same key. */
	bool configured;
	bool generate; /* a missing file may be generated */
};

/* Returns the location of a key. Does not access the file system. */
struct key_file key_file_locate(const struct conf *c, enum key_kind kind);

/* Like key_file_locate(), for a caller that is about to load or generate the key. Creates the
 * directory node.keys if necessary. Blocks.
 *
 * Returns 0, an I/O error, or ERR_CONFIG if the file is missing and must not be generated: either
 * the cluster has to share it, or it was left behind in the data directory. */
int key_file_prepare(struct key_file *out, const struct conf *c, enum key_kind kind, struct err *e);

/* Calls key_file_prepare() and secret_load_key(), and returns their errors. Not for KEY_TOKEN,
 * which has another format. */
int key_file_load(uint8_t key[32], const struct conf *c, enum key_kind kind, struct rand *rand,
		  struct err *e);

#endif
