/* The options of quipuctl. Each command in commands.c lists those that it accepts. */
#include "tools/quipuctl/commands.h"

#include "base/alloc.h"
#include "base/server/conf.h"
#include "tools/quipuctl/pki/pki.h"

#include <stdlib.h>
#include <string.h>

#define TOKEN_TTL_LIMIT_S (366 * 86400)
#define REASON_MAX 500			/* bytes */
#define CA_DIR_MAX (PKI_PATH_MAX - 128) /* leaves room for a file name */

static int add_socket(void *settings, const char *path, struct err *e)
{
	struct ctl *c = settings;

	if (c->n_sockets == NODE_ID_MAX)
		return err_set(e, ERR_INVALID, "at most %d nodes can be given", NODE_ID_MAX);
	c->sockets[c->n_sockets++] = xstrdup(path);
	c->socket_given = true;
	return 0;
}

static int add_data_dir(void *settings, const char *dir, struct err *e)
{
	char *path = xasprintf("%s/admin.sock", dir);
	int rv = add_socket(settings, path, e);

	free(path);
	return rv;
}

static int add_gateway(void *settings, const char *url, struct err *e)
{
	struct ctl *c = settings;

	if (c->n_gateways == CTL_GATEWAYS_MAX)
		return err_set(e, ERR_INVALID, "at most %d gateways can be given",
			       CTL_GATEWAYS_MAX);
	c->gateway[c->n_gateways++] = url;
	return 0;
}

static int set_ca_dir(void *settings, const char *dir, struct err *e)
{
	struct ctl *c = settings;

	if (strlen(dir) > CA_DIR_MAX)
		return err_set(e, ERR_INVALID, "the path is longer than %d bytes", CA_DIR_MAX);
	c->dir = dir;
	return 0;
}

static int set_reason(void *settings, const char *text, struct err *e)
{
	struct ctl *c = settings;
	json_t *valid_utf8 = strlen(text) <= REASON_MAX ? json_string(text) : NULL;

	if (!valid_utf8)
		return err_set(e, ERR_INVALID, "expected at most %d bytes of UTF-8", REASON_MAX);
	json_decref(valid_utf8);
	c->reason = text;
	return 0;
}

static int add_pair(struct ctl_list *list, const char *text, const char *form, struct err *e)
{
	if (!strchr(text, '='))
		return err_set(e, ERR_INVALID, "expected %s", form);
	if (list->n == CTL_LIST_MAX)
		return err_set(e, ERR_INVALID, "the option can be given at most %d times",
			       CTL_LIST_MAX);
	list->items[list->n++] = text;
	return 0;
}

static int add_worker(void *settings, const char *text, struct err *e)
{
	return add_pair(&((struct ctl *)settings)->workers, text, "HOST=ROLES", e);
}

static int add_setting(void *settings, const char *text, struct err *e)
{
	return add_pair(&((struct ctl *)settings)->settings, text, "SECTION.KEY=VALUE", e);
}

const struct cli_option ctl_options[] = {
	{ "data", 'd', "DIR",
	  "Data directory of the node, which contains its admin socket (default: "
	  "$QUIPU_NODE_DATA or ./data).",
	  CLI_CUSTOM(add_data_dir), .global = true },
	{ "socket", 's', "PATH", "Connect to the admin socket at PATH.", CLI_CUSTOM(add_socket),
	  .global = true },
	{ "context", 0, "NAME",
	  "Saved context of a remote cluster (default: $QUIPU_CONTEXT or the current one).",
	  CLI_STRING(struct ctl, context_name), .global = true },
	{ "node", 0, "ID", "Use only this node of the context's cluster.",
	  CLI_NUMBER(struct ctl, node_id, 1, NODE_ID_MAX), .global = true },
	{ "json", 'j', NULL, "Print the result as one line of JSON.", CLI_FLAG(struct ctl, json),
	  .global = true },
	{ "reason", 0, "TEXT", "Reason for a change, which auditors can read in the message log.",
	  CLI_CUSTOM(set_reason), .global = true },
	{ "ttl", 't', "SECONDS", "Lifetime of the token (default: 600).",
	  CLI_NUMBER(struct ctl, ttl_s, 1, TOKEN_TTL_LIMIT_S) },
	{ "ttl", 't', "SECONDS", "Lifetime of the user's token (default: one year).",
	  CLI_NUMBER(struct ctl, ttl_s, 1, TOKEN_TTL_LIMIT_S), .id = "invite-ttl" },
	{ "gateway", 'g', "URL",
	  "Gateway to store in the profile, as ws://HOST:PORT or wss://HOST:PORT. May be "
	  "repeated (default: those of the context, or a node's listen address).",
	  CLI_CUSTOM(add_gateway) },
	{ "home", 'H', "DIR", "Directory with one profile directory per user (default: ./people).",
	  CLI_STRING(struct ctl, home) },
	{ "ca", 0, "FILE", "CA certificate for verifying wss:// gateways.",
	  CLI_STRING(struct ctl, ca) },
	{ "dir", 0, "DIR", "Directory of the CA (default: ./ca).", CLI_CUSTOM(set_ca_dir) },
	{ "dir", 0, "DIR", "Directory to write to, which must be new or empty (default: ./NAME).",
	  CLI_STRING(struct ctl, output), .id = "cluster-dir" },
	{ "nodes", 0, "N", "Generate only the secrets for N nodes, for Kubernetes or Compose.",
	  CLI_NUMBER(struct ctl, node_count, 1, CONF_PEERS_MAX) },
	{ "worker", 0, "HOST=ROLES",
	  "Add a host that stores no log. ROLES is a comma-separated list of gateway, push and "
	  "media. May be repeated.",
	  CLI_CUSTOM(add_worker) },
	{ "set", 0, "KEY=VALUE", "Add a setting to every configuration file. May be repeated.",
	  CLI_CUSTOM(add_setting) },
	{ "admin", 0, "NAME", "Name of the first administrator (default: root).",
	  CLI_STRING(struct ctl, admin_name) },
	{ "in-place", 0, NULL,
	  "Configure the servers to run from the generated directories, for a trial on one "
	  "machine with hosts such as 127.0.0.1 and 127.0.0.2.",
	  CLI_FLAG(struct ctl, in_place) },
	{ "gateway", 'g', "URL",
	  "Public address of the gateways, as wss://HOST:PORT, which \"quipuctl invite\" gives to "
	  "users. May be repeated.",
	  CLI_CUSTOM(add_gateway), .id = "public-gateway" },
	{ "gateway-cert", 0, "FILE",
	  "Certificate chain to present to clients (default: a certificate from the new CA for "
	  "all hosts and --gateway addresses).",
	  CLI_STRING(struct ctl, cert) },
	{ "gateway-key", 0, "FILE", "Private key for --gateway-cert.",
	  CLI_STRING(struct ctl, key) },
	{ "gateway-ca", 0, "FILE",
	  "CA certificate with which invited users verify the gateways (default: the system's).",
	  CLI_STRING(struct ctl, gateway_ca) },
	{ "ca", 0, "FILE", "Trust bundle of the cluster (required).", CLI_STRING(struct ctl, ca),
	  .id = "cluster-ca" },
	{ "cert", 0, "FILE", "An admin or viewer certificate (required).",
	  CLI_STRING(struct ctl, cert) },
	{ "key", 0, "FILE", "Private key for --cert (required).", CLI_STRING(struct ctl, key) },
	{ "no-discovery", 0, NULL,
	  "Use only the given addresses. Choose this if the nodes' own addresses are unreachable, "
	  "as with \"kubectl port-forward\".",
	  CLI_FLAG(struct ctl, no_discovery) },
	{ "days", 0, "N", "Validity in days (default: 3650 for a CA, 365 for other certificates).",
	  CLI_NUMBER(struct ctl, days, 1, 36500) },
	{ "force", 0, NULL, "Overwrite an existing key and certificate.",
	  CLI_FLAG(struct ctl, force), .id = "overwrite" },
	{ "force", 0, NULL,
	  "Keep this node's replica and declare it correct instead of rebuilding it. Use this "
	  "on one node only, when the replicas differ and no majority of them agrees.",
	  CLI_FLAG(struct ctl, force), .id = "trust-replica" },
	{ "to", 0, "LOCATION", "Directory or S3 URL to write the backup to (required).",
	  CLI_STRING(struct ctl, to) },
	{ "from", 0, "LOCATION", "Directory or S3 URL that contains the backup (required).",
	  CLI_STRING(struct ctl, from) },
	{ "encryption-key", 0, "FILE",
	  "Key with which the backup is encrypted, from \"quipuctl backup keygen\".",
	  CLI_STRING(struct ctl, encryption_key) },
	{ "checksums", 0, NULL,
	  "Download the objects of the previous backup in S3, and replace those that are corrupt. "
	  "Files in a directory are always checked.",
	  CLI_FLAG(struct ctl, checksums), .id = "backup-checksums" },
	{ "rate", 0, "N", "Copy at most N MiB per second; 0 means unlimited (default: 64).",
	  CLI_NUMBER(struct ctl, rate_mib, 0, 100000) },
	{ "config", 0, "FILE",
	  "Configuration of the node to restore (default: a single node in the --data "
	  "directory). --data overrides its node.data.",
	  CLI_STRING(struct ctl, config), .id = "restore-config" },
	{ "config", 0, "FILE",
	  "Node configuration from which to read the cluster name and journal size.",
	  CLI_STRING(struct ctl, config), .id = "recover-config" },
	{ "epoch", 0, "N",
	  "Cluster epoch, a number by which clients and nodes detect the restore. Use the current "
	  "Unix time, which is the default for a single node. The nodes of a cluster require this "
	  "option, and all need the same value.",
	  CLI_NUMBER(struct ctl, epoch, 2, UINT32_MAX) },
	{ "dead", 0, "NODES", "Comma-separated IDs of the permanently lost nodes (required).",
	  CLI_STRING(struct ctl, dead) },
	{ "confirm", 0, "TEXT", "Confirm without a prompt. A dry run prints the required text.",
	  CLI_STRING(struct ctl, confirm) },
	{ "addr", 0, "HOST:PORT",
	  "Address on which the node listens for peers (required except in a dry run).",
	  CLI_STRING(struct ctl, addr) },
	{ "rack", 0, "NAME", "The node's rack. A shard's replicas are spread across racks.",
	  CLI_STRING(struct ctl, rack) },
	{ "with", 0, "NODE",
	  "Replace the entire node by moving its replicas to the node with this ID.",
	  CLI_STRING(struct ctl, with) },
	{ "disk", 0, "HEX",
	  "ID of the new disk, as shown by \"quipuctl node list\" (default: the ID with which "
	  "the node last tried to connect).",
	  CLI_STRING(struct ctl, disk) },
	{ "dry-run", 0, NULL, "Print the planned steps without changing anything.",
	  CLI_FLAG(struct ctl, dry_run) },
	{ "wait", 0, NULL,
	  "Show progress and wait until all replica moves and leadership transfers have "
	  "finished.",
	  CLI_FLAG(struct ctl, wait) },
	{ "wait", 0, NULL,
	  "Wait until the scrub has finished. Exit with status 5 if it found corruption.",
	  CLI_FLAG(struct ctl, wait), .id = "scrub-wait" },
	{ "wait", 0, NULL, "Show progress and wait until the slot moves have finished.",
	  CLI_FLAG(struct ctl, wait), .id = "slots-wait" },
	{ "count", 0, "N", "Add shards until there are N, and give all shards equally many slots.",
	  CLI_NUMBER(struct ctl, shard_count, 1, SHARDS_MAX), .id = "shard-count" },
	{ "from", 0, "SHARD", "Move only the slots that this shard owns.",
	  CLI_STRING(struct ctl, from), .id = "source-shard" },
	{ "all", 0, NULL, "Confirm that the slots are taken from all shards that own any of them.",
	  CLI_FLAG(struct ctl, all), .id = "all-sources" },
	{ "once", 0, NULL, "Measure for one second, print the result and exit.",
	  CLI_FLAG(struct ctl, once) },
	{ "permanent", 0, NULL, "Confirm that the erasure cannot be undone (required).",
	  CLI_FLAG(struct ctl, permanent) },
	{ "shard", 0, "N", "Seek only in this shard (default: in all shards).",
	  CLI_STRING(struct ctl, shard), .id = "seek-shard" },
	{ "checksums", 0, NULL, "Also read every object and verify its contents.",
	  CLI_FLAG(struct ctl, checksums) },
	{ "expires", 0, "DURATION",
	  "Lifetime of the credential, such as 12h, 90d or 52w (default: 30d).",
	  CLI_STRING(struct ctl, expires) },
	{ "output", 'o', "FILE",
	  "Write the credential to a new FILE, with mode 0600, instead of printing it.",
	  CLI_STRING(struct ctl, output), .id = "credential-output" },
	{ "all", 0, NULL, "Upload all objects again, for example to fill a new origin.",
	  CLI_FLAG(struct ctl, all) },
	{ 0 },
};
