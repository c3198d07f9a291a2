/* Generates the files of a new or moved node in the directory from `quipuctl cluster init`. */
#ifndef QUIPU_TOOLS_QUIPUCTL_SETUP_NEW_NODE_H
#define QUIPU_TOOLS_QUIPUCTL_SETUP_NEW_NODE_H

#include "base/buf.h"
#include "base/err.h"

#include <jansson.h>

struct new_node {
	const char *dir;
	const char *cluster;
	unsigned id;	       /* not that of a member, whose certificate would be replaced */
	const char *address;   /* host:port for peers */
	const char *rack;      /* or NULL */
	const json_t *members; /* "nodes" of a node-list response */
	const char *context;   /* or NULL for the current one */
};

/* Issues the node's certificate, and adds its keys to DIR/secrets. If DIR has the directory of a
 * log node, also creates DIR/HOST after that model, and moves the directories of former nodes with
 * that host or ID to DIR/retired. Appends instructions for the operator to `next_steps`. Returns 0,
 * ERR_EXISTS if DIR/HOST is in use, ERR_INVALID, ERR_CONFIG or a file error. */
int new_node_write(const struct new_node *node, struct buf *next_steps, struct err *e);

/* Gives the existing node `id` another address. Renames its directory, replaces a gateway
 * certificate from the cluster's CA, and updates all configuration files and the context. Uses only
 * `dir`, `id`, `address` and `context`. Fails like new_node_write(), or with ERR_NOT_FOUND. */
int new_node_set_address(const struct new_node *node, struct buf *next_steps, struct err *e);

#endif
