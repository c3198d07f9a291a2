/* The files of the web app, in memory. Requests are matched against this index and never name a
 * file on disk, so they can neither leave the directory nor block the event loop. */
#ifndef QUIPU_GATEWAY_WEB_BUNDLE_H
#define QUIPU_GATEWAY_WEB_BUNDLE_H

#include "base/err.h"

#include <stddef.h>
#include <stdint.h>

#define BUNDLE_BYTES_MAX (64u << 20)
#define BUNDLE_ENTRIES_MAX 4096 /* files and directories, including ignored ones */
#define BUNDLE_DEPTH_MAX 4

struct bundle_file {
	char *path;	  /* such as "/assets/index.js" or "/assets/index.js.br" */
	const char *type; /* Content-Type after decompression */
	uint8_t *data;
	size_t size;
	uint64_t hash; /* of `data` */
};

/* Immutable apart from `references`, which only the event loop may change. */
struct bundle {
	unsigned references;
	struct bundle_file *files; /* sorted by path */
	size_t n_files;
};

/* Reads the directory `root`, unless its fingerprint still equals *fingerprint, which is 0 at
 * first. Symbolic links below `root`, hidden files and files of unknown types are ignored. Blocks,
 * and may run on any thread.
 *
 * Returns 0 and sets *out to a bundle with one reference, or to NULL if nothing has changed or the
 * directory is being written. Fails if it has no index.html, is unreadable or exceeds a limit. */
int bundle_load(struct bundle **out, const char *root, uint64_t *fingerprint, struct err *e);

/* Returns the file named `path` followed by `suffix`, or NULL. Accepts a NULL bundle. */
const struct bundle_file *bundle_find(const struct bundle *b, const char *path, const char *suffix);

/* Drops a reference. Accepts NULL. */
void bundle_release(struct bundle *b);

#endif
