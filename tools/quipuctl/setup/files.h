/* Writes the directory that `quipuctl cluster init` creates and `quipuctl node add` extends. No
 * function overwrites a file. Those that take `e` return 0, ERR_EXISTS or a file error. */
#ifndef QUIPU_TOOLS_QUIPUCTL_SETUP_FILES_H
#define QUIPU_TOOLS_QUIPUCTL_SETUP_FILES_H

#include "base/err.h"

#include <stddef.h>

#define SETUP_CONFIG_DIR "/etc/quipu" /* where a host's directory is installed */
#define SETUP_FILE_MAX (1u << 20)     /* bytes of a file that is read or copied */

/* Returns HOST:PORT, with brackets around an IPv6 address. The caller frees it. */
char *setup_join_address(const char *host, unsigned port);

/* Creates a directory, or accepts an existing empty one. */
int setup_make_dir(const char *path, struct err *e);

/* Create a file. Only certificates and configuration files are readable by other users. */
int setup_write_file(const char *path, const void *p, size_t n, struct err *e);
int setup_copy_file(const char *from, const char *to, struct err *e);

/* Creates a key file of the kind that its name implies, unless a valid one exists. */
int setup_generate_key(const char *path, struct err *e);

#endif
