/* The configuration of quipud. Sources, in increasing precedence: defaults, an INI file, the
 * environment (QUIPU_SECTION_KEY) and the command line (conf_set()). The settings are declared
 * in conf.tbl, and each becomes a field such as c.raft.election_timeout_ms.
 *
 * Call conf_load(), then conf_set() for each override, then conf_check(). They return
 * ERR_CONFIG for invalid input. A struct conf owns no memory and may be copied. */
#ifndef QUIPU_BASE_SERVER_CONF_H
#define QUIPU_BASE_SERVER_CONF_H

#include "base/cluster/limits.h"
#include "base/cluster/role.h"
#include "base/err.h"
#include "base/server/logf.h"

#include <stdint.h>
#include <stdio.h>

#define CONF_STRING_MAX 512
#define CONF_LIST_MAX 2048
#define CONF_PEERS_MAX 9

#define CONF_CTYPE_STR(key) char key[CONF_STRING_MAX]
#define CONF_CTYPE_LIST(key) char key[CONF_LIST_MAX]
#define CONF_CTYPE_NUMBER(key) uint64_t key
#define CONF_CTYPE_SIZE(key) uint64_t key
#define CONF_CTYPE_MS(key) uint64_t key##_ms
#define CONF_CTYPE_SECONDS(key) uint64_t key##_s
#define CONF_CTYPE_BOOL(key) bool key
#define CONF_CTYPE_LEVEL(key) enum log_level key

struct conf_peer {
	uint64_t id;
	char addr[CONF_STRING_MAX];
};

struct conf {
#define SECTION(name, doc) struct {
#define X(section, key, rank, type, def, min, max, doc) CONF_CTYPE_##type(key);
#define END(name) \
	}         \
	name;
#include "base/server/conf.tbl"
#undef SECTION
#undef X
#undef END
	/* The `N = host:port` entries of [peers], including this node, sorted by ID. */
	struct conf_peer peer[CONF_PEERS_MAX];
	unsigned n_peers;
};

/* Sets every setting to its default. */
void conf_init(struct conf *c);

/* Applies the defaults, the file at `path` (unless NULL) and the environment. The message for
 * an invalid setting starts with file:line or names the variable. */
int conf_load(struct conf *c, const char *path, struct err *e);

/* Sets one setting by its full name, for example "gateway.listen". */
int conf_set(struct conf *c, const char *name, const char *value, struct err *e);

/* Applies INI text to `c`. `path` is used only in error messages. */
int conf_parse(struct conf *c, const char *text, size_t len, const char *path, struct err *e);

/* Validates constraints that span several settings, such as requiring TLS on non-loopback
 * addresses. Does not open any file. */
int conf_check(const struct conf *c, struct err *e);

/* The part of conf_check() that validates node.roles and the settings of a worker. */
int conf_check_roles(const struct conf *c, struct err *e);

/* Fills *out with the ranges of the trusted proxies. The list is empty unless
 * gateway.forwarded or gateway.proxy_protocol is set. Returns 0 or ERR_CONFIG. */
struct cidr_list;
int conf_trusted_proxies(const struct conf *c, struct cidr_list *out, struct err *e);

/* Returns true if node.roles contains any of `roles`, a set of enum role bits. */
bool conf_has_role(const struct conf *c, unsigned roles);

/* Return how many of node.loops, which must not be 0, are shard loops and gateway loops. */
unsigned conf_shard_loops(const struct conf *c);
unsigned conf_gateway_loops(const struct conf *c);

/* Returns true if this process is the cluster's only node, rather than one of several or a
 * worker. */
bool conf_is_single_node(const struct conf *c);

/* Stores the addresses in peers.seeds in `out`, with ID 0. Sets *n to their number. Returns 0 or
 * ERR_CONFIG. */
int conf_seeds(const struct conf *c, struct conf_peer out[CONF_PEERS_MAX], unsigned *n,
	       struct err *e);

/* Returns the address of node `id`, or NULL if [peers] does not list it. */
const char *conf_peer_addr(const struct conf *c, uint64_t id);

/* Stores this node and those in [peers] in *mask, one bit per ID. Returns 0, or ERR_CONFIG if an ID
 * is too high for a node with which a cluster is created. */
int conf_bootstrap_nodes(const struct conf *c, uint64_t *mask, struct err *e);

/* Returns the listen address for peer connections: peers.listen, or else this node's entry in
 * [peers], or else NULL. */
const char *conf_peer_listen(const struct conf *c);

/* Derives the cluster ID, used in file headers and peer handshakes, as a truncated SHA-256 hash
 * of the cluster name. */
void conf_cluster_id(const struct conf *c, uint8_t out[16]);

/* The current value of a setting. */
struct conf_value {
	const char *section, *key;
	const char *text;	/* as in a configuration file */
	const uint64_t *number; /* NULL unless the value is a plain number or a size in bytes */
	const bool *flag;	/* NULL unless the value is yes or no */
};

/* Calls `visit` for each setting that conf_print() prints, except for the addresses in [peers].
 * The value is valid only during the call. */
void conf_for_each(const struct conf *c, void (*visit)(void *arg, const struct conf_value *value),
		   void *arg);

/* Returns a duration such as "10s" in milliseconds, or 0 if `text` is malformed. */
uint64_t conf_duration_ms(const char *text);

/* Describes the basic settings, or with `all` every documented one, for a terminal. */
void conf_help(FILE *f, bool all);

/* Prints `c` as an INI file that conf_load() accepts. */
void conf_print(const struct conf *c, FILE *f);

/* Prints the Markdown page docs/reference/configuration.md. */
void conf_doc(FILE *f);

#endif
