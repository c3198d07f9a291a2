/* The options, commands and help texts of quipuctl.
 *
 * To add a command, add a row to the table below and declare its handler in commands.h. */
#include "tools/quipuctl/commands.h"

#include "base/alloc.h"
#include "tools/quipuctl/pki.h"

#include <stdlib.h>
#include <string.h>

#define TOKEN_TTL_LIMIT_S (366 * 86400)
#define CA_DIR_MAX (PKI_PATH_MAX - 128) /* leaves room for a file name */

static int add_socket(void *settings, const char *path, struct err *e)
{
	struct ctl *c = settings;

	if (c->n_sockets == NODE_ID_MAX)
		return err_set(e, ERR_INVALID, "at most %d nodes can be given", NODE_ID_MAX);
	c->sockets[c->n_sockets++] = xstrdup(path);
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

static const struct cli_option options[] = {
	{ "data", 'd', "DIR",
	  "Connect to DIR/admin.sock (default DIR: $QUIPU_NODE_DATA or ./data).",
	  CLI_CUSTOM(add_data_dir), .global = true },
	{ "socket", 's', "PATH", "Connect to the admin socket at PATH.", CLI_CUSTOM(add_socket),
	  .global = true },
	{ "json", 'j', NULL, "Print the result as one line of JSON.", CLI_FLAG(struct ctl, json),
	  .global = true },
	{ "ttl", 't', "SECONDS", "Lifetime of the token (default: 600).",
	  CLI_NUMBER(struct ctl, ttl_s, 1, TOKEN_TTL_LIMIT_S) },
	{ "ttl", 't', "SECONDS", "Lifetime of the user's token (default: one year).",
	  CLI_NUMBER(struct ctl, ttl_s, 1, TOKEN_TTL_LIMIT_S), .id = "invite-ttl" },
	{ "gateway", 'g', "URL",
	  "Gateway to store in the profile, as ws://HOST:PORT or wss://HOST:PORT. May be "
	  "repeated (default: the node's listen address).",
	  CLI_CUSTOM(add_gateway) },
	{ "home", 'H', "DIR", "Directory with one profile directory per user (default: ./people).",
	  CLI_STRING(struct ctl, home) },
	{ "ca", 0, "FILE", "CA certificate for verifying wss:// gateways.",
	  CLI_STRING(struct ctl, ca) },
	{ "dir", 0, "DIR", "Directory of the CA (default: ./ca).", CLI_CUSTOM(set_ca_dir) },
	{ "days", 0, "N", "Validity in days (default: 3650 for a CA, 365 for other certificates).",
	  CLI_NUMBER(struct ctl, days, 1, 36500) },
	{ "force", 0, NULL, "Overwrite an existing key and certificate.",
	  CLI_FLAG(struct ctl, force), .id = "overwrite" },
	{ "force", 0, NULL,
	  "Keep this node's replica and declare it correct. Use this on one node only, when no "
	  "majority of the replicas agrees.",
	  CLI_FLAG(struct ctl, force), .id = "trust-replica" },
	{ "to", 0, "DIR", "Directory to write the backup to (required).",
	  CLI_STRING(struct ctl, to) },
	{ "from", 0, "DIR", "Directory that contains the backup (required).",
	  CLI_STRING(struct ctl, from) },
	{ "rate", 0, "N", "Copy at most N MiB per second; 0 means unlimited (default: 64).",
	  CLI_NUMBER(struct ctl, rate_mib, 0, 100000) },
	{ "config", 0, "FILE",
	  "Configuration of the node to restore (default: a single node in the --data "
	  "directory).",
	  CLI_STRING(struct ctl, config), .id = "restore-config" },
	{ "config", 0, "FILE",
	  "Node configuration from which to read the cluster name and journal size.",
	  CLI_STRING(struct ctl, config), .id = "recover-config" },
	{ "epoch", 0, "N",
	  "Epoch of the restored cluster, which must be equal on all nodes (default: derived "
	  "from the backup). Set a new one when restoring the same backup a second time.",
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
	{ "with", 0, "NODE", "Move the replicas to this other node.",
	  CLI_STRING(struct ctl, with) },
	{ "disk", 0, "HEX",
	  "ID of the new disk (default: the ID with which the node last tried to connect).",
	  CLI_STRING(struct ctl, disk) },
	{ "dry-run", 0, NULL, "Print the planned steps without changing anything.",
	  CLI_FLAG(struct ctl, dry_run) },
	{ "wait", 0, NULL, "Show progress and wait until all moves have finished.",
	  CLI_FLAG(struct ctl, wait) },
	{ "wait", 0, NULL,
	  "Wait until the scrub has finished. Exit with status 5 if it found corruption.",
	  CLI_FLAG(struct ctl, wait), .id = "scrub-wait" },
	{ "once", 0, NULL, "Measure for one second, print the result and exit.",
	  CLI_FLAG(struct ctl, once) },
	{ "permanent", 0, NULL, "Confirm that the erasure cannot be undone (required).",
	  CLI_FLAG(struct ctl, permanent) },
	{ "checksums", 0, NULL, "Also read every object and verify its contents.",
	  CLI_FLAG(struct ctl, checksums) },
	{ "all", 0, NULL, "Upload all objects again, for example to fill a new origin.",
	  CLI_FLAG(struct ctl, all) },
	{ 0 },
};

#define RUN(fn) CLI_HANDLER(ctl_handler *, fn)

static const struct cli_command commands[] = {
	{ "status", "", "Show the state of a node", RUN(ctl_status), .section = "Monitoring",
	  .description = "Includes readiness, shard and session counts, disk usage and journal "
			 "statistics.",
	  .example = "quipuctl status" },
	{ "doctor", "", "Diagnose problems and suggest remedies", RUN(ctl_doctor),
	  .description = "Repeat --data or --socket to check several nodes. Exits with status 4 "
			 "if there are warnings, or 5 if there are errors.",
	  .example = "quipuctl doctor --data node1 --data node2 --data node3" },
	{ "top", "", "Show throughput and latency every two seconds", RUN(ctl_top),
	  .options = "once", .description = "Repeat --data or --socket to watch several nodes.",
	  .example = "quipuctl top --data node1 --data node2" },
	{ "stats", "", "Show a node's metrics", RUN(ctl_stats),
	  .description = "Metrics with labels are available only from the /metrics endpoint.",
	  .example = "quipuctl stats --json" },
	{ "nodes", "", "Show which nodes are reachable from this node", RUN(ctl_nodes),
	  .example = "quipuctl nodes" },
	{ "shards", "[SHARD]", "Show the Raft state of this node's replicas", RUN(ctl_shards),
	  .description = "With SHARD, also shows that shard's Merkle root and each voter's "
			 "match index.",
	  .example = "quipuctl shards 3" },

	{ "node", "", "Add, drain, replace and remove nodes", .section = "Cluster management" },
	{ "node list", "", "List the nodes with their state and replica count", RUN(ctl_node_list),
	  .example = "quipuctl node list" },
	{ "node add", "NODE", "Allow a new node to join the cluster", RUN(ctl_node_add),
	  .options = "addr rack dry-run wait",
	  .description = "NODE is an ID from 1 to 63. Afterwards, start the node with \"quipud "
			 "--join\".",
	  .example = "quipuctl node add 4 --addr 10.0.0.4:7400 --rack b" },
	{ "node cordon", "NODE", "Stop placing new replicas on a node", RUN(ctl_node_cordon),
	  .options = "dry-run wait", .example = "quipuctl node cordon 2" },
	{ "node uncordon", "NODE", "Allow new replicas on a cordoned node", RUN(ctl_node_uncordon),
	  .options = "dry-run wait", .example = "quipuctl node uncordon 2" },
	{ "node drain", "NODE", "Move shard leadership off a node before a restart",
	  RUN(ctl_node_drain), .options = "dry-run wait",
	  .description = "The node keeps its replicas but receives no new ones.",
	  .example = "quipuctl node drain 2 --wait" },
	{ "node undrain", "NODE", "Allow a drained node to lead shards again",
	  RUN(ctl_node_undrain), .options = "dry-run wait", .example = "quipuctl node undrain 2" },
	{ "node decommission", "NODE", "Move all replicas off a node", RUN(ctl_node_decommission),
	  .options = "dry-run wait",
	  .description = "When the node has no replicas left, stop it and run \"quipuctl node "
			 "forget\".",
	  .example = "quipuctl node decommission 4 --wait" },
	{ "node replace", "NODE", "Replace a node's disk or the entire node", RUN(ctl_node_replace),
	  .options = "with disk dry-run wait",
	  .description = "To replace a disk, first start the node on the empty disk. This "
			 "command then makes the cluster accept that disk and rebuild the "
			 "node's replicas. To replace the node, add another node and name it "
			 "with --with.",
	  .example = "quipuctl node replace 2 --wait\n"
		     "quipuctl node replace 2 --with 4" },
	{ "node forget", "NODE", "Remove a node without replicas from the cluster",
	  RUN(ctl_node_forget), .example = "quipuctl node forget 4" },
	{ "shard", "", "Inspect and move shard replicas", .handler = NULL },
	{ "shard list", "", "List every shard's leader and replicas", RUN(ctl_shard_list),
	  .example = "quipuctl shard list" },
	{ "shard replicas", "SHARD", "Show the role and progress of a shard's replicas",
	  RUN(ctl_shard_replicas), .example = "quipuctl shard replicas 3" },
	{ "shard move", "SHARD FROM TO", "Move a replica from one node to another",
	  RUN(ctl_shard_move), .options = "dry-run wait",
	  .description = "FROM and TO are node IDs. The new replica catches up before the old "
			 "one is removed.",
	  .example = "quipuctl shard move 3 1 4 --wait" },
	{ "leaders", "", "Show the leader of each shard", RUN(ctl_leaders),
	  .example = "quipuctl leaders" },
	{ "leaders balance", "", "Spread shard leadership evenly across the nodes",
	  RUN(ctl_leaders_balance), .options = "dry-run wait",
	  .example = "quipuctl leaders balance --wait" },
	{ "transfer", "SHARD NODE", "Transfer a shard's leadership to another node",
	  RUN(ctl_transfer), .description = "Run this command on the shard's current leader.",
	  .example = "quipuctl transfer 3 2" },
	{ "feature", "", "Show or raise the cluster's feature level",
	  .description = "The feature level determines which data formats and operations the "
			 "cluster may use. It lets different versions run together during a "
			 "rolling upgrade." },
	{ "feature status", "", "Show the active and the supported feature levels",
	  RUN(ctl_feature_status), .example = "quipuctl feature status" },
	{ "feature raise", "[LEVEL]", "Enable new data formats after an upgrade",
	  RUN(ctl_feature_raise),
	  .description = "LEVEL defaults to the highest feature level that all nodes support. "
			 "The level cannot be lowered, and versions that do not support it can "
			 "no longer run in the cluster.",
	  .example = "quipuctl feature raise" },

	{ "config", "", "Show the settings of a running node", RUN(ctl_config),
	  .section = "Node operation", .example = "quipuctl config" },
	{ "config check", "FILE", "Validate a configuration file", RUN(ctl_config_check),
	  .description = "Does not need a running node.",
	  .example = "quipuctl config check quipu.conf" },
	{ "reload", "", "Reload TLS certificates and token signing keys", RUN(ctl_reload),
	  .description = "Equivalent to sending SIGHUP to the node.",
	  .example = "quipuctl reload" },
	{ "drain", "", "Shut a node down gracefully", RUN(ctl_drain),
	  .description = "The node transfers leadership of its shards, disconnects its clients "
			 "and exits. Equivalent to sending SIGTERM.",
	  .example = "quipuctl drain" },
	{ "clock", "", "Inspect clock skew and resume suspended expiry", .handler = NULL },
	{ "clock status", "", "Show the system clock, the cluster time and their skew",
	  RUN(ctl_clock_status), .example = "quipuctl clock status" },
	{ "clock accept", "", "Trust this node's system clock and resume expiry",
	  RUN(ctl_clock_accept),
	  .description = "A node suspends the expiry of stored data when it cannot verify the "
			 "time, for example after a long downtime. Check that the system clock "
			 "is correct before you run this command.",
	  .example = "quipuctl clock accept" },

	{ "invite", "NAME", "Create a user and a client profile", RUN(ctl_invite),
	  .section = "Users", .options = "home gateway ca invite-ttl",
	  .description = "Creates an account, a device and an access token, and writes "
			 "NAME/profile.json under the --home directory.",
	  .example = "quipuctl invite alice --gateway wss://chat.example.org:443" },
	{ "introduce", "NAME NAME", "Add two invited users to each other's contacts",
	  RUN(ctl_introduce), .options = "home", .example = "quipuctl introduce alice bob" },
	{ "account", "", "Create, inspect and erase accounts",
	  .description = "An account ID consists of 16 hexadecimal digits." },
	{ "account add", "[ID]", "Create an account and print its ID", RUN(ctl_account_add),
	  .description = "ID consists of 16 hexadecimal digits and is random by default.",
	  .example = "quipuctl account add" },
	{ "account show", "ACCOUNT", "Show an account's shard, inbox range and devices",
	  RUN(ctl_account_show), .example = "quipuctl account show 1f0c6a52d93be470" },
	{ "account hold", "ACCOUNT on|off", "Place or release an audit hold on an account",
	  RUN(ctl_account_hold),
	  .description = "While the hold is in place, none of the account's records are "
			 "deleted.",
	  .example = "quipuctl account hold 1f0c6a52d93be470 on" },
	{ "account erase", "ACCOUNT", "Permanently delete an account's devices and inbox",
	  RUN(ctl_account_erase), .options = "permanent",
	  .example = "quipuctl account erase 1f0c6a52d93be470 --permanent" },
	{ "device", "", "Add and remove an account's devices", .handler = NULL },
	{ "device add", "ACCOUNT", "Add a device to an account and print its number",
	  RUN(ctl_device_add), .example = "quipuctl device add 1f0c6a52d93be470" },
	{ "device remove", "ACCOUNT DEVICE", "Remove a device and close its connections",
	  RUN(ctl_device_remove), .example = "quipuctl device remove 1f0c6a52d93be470 2" },
	{ "token", "ACCOUNT DEVICE", "Issue an access token for a device", RUN(ctl_token),
	  .options = "ttl", .example = "quipuctl token 1f0c6a52d93be470 1 --ttl 3600" },

	{ "retention", "", "Inspect and configure message retention", .section = "Services" },
	{ "retention status", "", "Show the retained and freed data of each shard",
	  RUN(ctl_retention_status), .example = "quipuctl retention status" },
	{ "retention ttl", "SECONDS", "Set the default time to live of records",
	  RUN(ctl_retention_ttl),
	  .description = "Applies to records that have no TTL of their own. The maximum is "
			 "2592000 seconds (30 days).",
	  .example = "quipuctl retention ttl 604800" },
	{ "media", "", "Manage stored attachments and CDN uploads", .handler = NULL },
	{ "media status", "", "Show media storage usage and the CDN upload backlog",
	  RUN(ctl_media_status),
	  .description = "Object counts cover the shards that this node leads.",
	  .example = "quipuctl media status" },
	{ "media gc", "", "Start garbage collection of media objects", RUN(ctl_media_gc),
	  .description = "Deletes expired objects. An orphan (an object without a metadata "
			 "record) is deleted when two consecutive scans find it.",
	  .example = "quipuctl media gc" },
	{ "media verify", "", "Check that all media objects exist in storage",
	  RUN(ctl_media_verify), .options = "checksums",
	  .description = "Covers the shards that this node leads. Exits with status 4 if a "
			 "shard did not respond, or 5 if an object is missing or corrupt.",
	  .example = "quipuctl media verify --checksums" },
	{ "media stuck", "", "List objects whose upload to the CDN origin has failed",
	  RUN(ctl_media_stuck), .example = "quipuctl media stuck" },
	{ "media retry", "[OBJECT]", "Retry failed uploads to the CDN origin", RUN(ctl_media_retry),
	  .options = "all", .description = "With OBJECT, retries only that object.",
	  .example = "quipuctl media retry" },
	{ "push", "", "Inspect, retry and test push notifications", .handler = NULL },
	{ "push status", "", "Show the push providers and the notification backlog",
	  RUN(ctl_push_status), .example = "quipuctl push status" },
	{ "push abandoned", "", "List notifications that failed and are no longer retried",
	  RUN(ctl_push_abandoned), .example = "quipuctl push abandoned" },
	{ "push retry", "[ACCOUNT]", "Retry abandoned push notifications", RUN(ctl_push_retry),
	  .description = "With ACCOUNT, retries only the notifications for that account.",
	  .example = "quipuctl push retry" },
	{ "push test", "ACCOUNT DEVICE", "Send a test push notification to a device",
	  RUN(ctl_push_test), .example = "quipuctl push test 1f0c6a52d93be470 1" },

	{ "backup", "", "Back up a running cluster", RUN(ctl_backup),
	  .section = "Backup and repair", .options = "to rate",
	  .description = "Copies a snapshot of every shard from local data directories. Repeat "
			 "--data so that the given nodes cover all shards. If the destination "
			 "contains an earlier backup, only new files are copied.",
	  .example = "quipuctl backup --data node1 --data node2 --to /backup/quipu" },
	{ "backup verify", "DIR", "Verify the size and checksum of every file in a backup",
	  RUN(ctl_backup_verify), .description = "Does not need a running node.",
	  .example = "quipuctl backup verify /backup/quipu" },
	{ "restore", "", "Create a node's data directory from a backup", RUN(ctl_restore),
	  .options = "from restore-config epoch rate",
	  .description = "The data directory must be empty. Restore all nodes from the same "
			 "backup before you start any of them.",
	  .example = "quipuctl restore --from /backup/quipu --config node1.conf" },
	{ "scrub", "SHARD|node|all", "Check a node's files for corruption", RUN(ctl_scrub),
	  .options = "scrub-wait",
	  .description = "Reads the files and verifies their checksums. SHARD selects one "
			 "replica, \"node\" selects the journal and the metadata files, and "
			 "\"all\" selects everything.",
	  .example = "quipuctl scrub all --wait" },
	{ "scrub status", "", "Show the progress and results of corruption checks",
	  RUN(ctl_scrub_status), .options = "scrub-wait", .example = "quipuctl scrub status" },
	{ "verify", "SHARD|all", "Check that a shard's replicas are identical", RUN(ctl_verify),
	  .description = "Exits with status 4 if a replica did not respond, or 5 if the "
			 "replicas differ.",
	  .example = "quipuctl verify all" },
	{ "repair", "SHARD", "Rebuild this node's replica from another node", RUN(ctl_repair),
	  .options = "trust-replica", .example = "quipuctl repair 3" },
	{ "unsafe-recover", "", "Recover from permanent quorum loss; may lose data",
	  RUN(ctl_unsafe_recover), .options = "dead confirm recover-config dry-run",
	  .description = "Stop all surviving nodes and pass each one's directory with --data. "
			 "Every shard that has lost its quorum continues from its most "
			 "up-to-date surviving replica. Writes that reached only the dead nodes "
			 "are lost. Nothing changes until you confirm the plan.",
	  .example = "quipuctl unsafe-recover --data node1 --dead 2,3 --dry-run" },
	{ "unsafe-recover acknowledge", "", "Clear the warning that an unsafe recovery leaves",
	  RUN(ctl_unsafe_recover_acknowledge),
	  .description = "Run this command on each recovered node after you have reported the "
			 "possible data loss.",
	  .example = "quipuctl unsafe-recover acknowledge" },

	{ "ca", "", "Manage the cluster's private certificate authority",
	  .section = "Certificates and keys",
	  .description = "These commands work on local files and do not need a running node." },
	{ "ca init", "CLUSTER", "Create a certificate authority", RUN(ctl_ca_init),
	  .options = "dir days overwrite",
	  .description = "CLUSTER must match the node.cluster setting of the nodes.",
	  .example = "quipuctl ca init production" },
	{ "ca issue", "", "Issue a certificate and its private key", .handler = NULL },
	{ "ca issue node", "NODE", "Issue a certificate for connections between nodes",
	  RUN(ctl_ca_issue_node), .options = "dir days overwrite",
	  .example = "quipuctl ca issue node 1" },
	{ "ca issue gateway", "HOST...", "Issue the server certificate that clients verify",
	  RUN(ctl_ca_issue_gateway), .options = "dir days overwrite",
	  .example = "quipuctl ca issue gateway chat.example.org 192.0.2.10" },
	{ "ca rotate", "", "Replace the CA without downtime",
	  .description = "Run begin, switch and finish in that order. Each step prints which "
			 "files to distribute before the next one." },
	{ "ca rotate begin", "", "Create a new CA and add it to the trust bundle",
	  RUN(ctl_ca_rotate_begin), .options = "dir days", .example = "quipuctl ca rotate begin" },
	{ "ca rotate switch", "", "Start signing certificates with the new CA",
	  RUN(ctl_ca_rotate_switch), .options = "dir", .example = "quipuctl ca rotate switch" },
	{ "ca rotate finish", "", "Remove the old CA from the trust bundle",
	  RUN(ctl_ca_rotate_finish), .options = "dir", .example = "quipuctl ca rotate finish" },
	{ "ca show", "", "List the certificates and their expiry dates", RUN(ctl_ca_show),
	  .options = "dir", .example = "quipuctl ca show" },
	{ "token-keys", "", "Rotate the key that signs access tokens",
	  .description = "Run add, switch and retire in that order. After each step, copy the "
			 "key file to all nodes and run \"quipuctl reload\" on each. Users stay "
			 "logged in." },
	{ "token-keys add", "FILE", "Add a token key that verifies but does not sign yet",
	  RUN(ctl_token_keys_add), .example = "quipuctl token-keys add data/token.key" },
	{ "token-keys switch", "FILE", "Start signing tokens with the newest key",
	  RUN(ctl_token_keys_switch), .example = "quipuctl token-keys switch data/token.key" },
	{ "token-keys retire", "FILE", "Remove all token keys except the signing key",
	  RUN(ctl_token_keys_retire),
	  .description = "Tokens signed with the removed keys become invalid, so wait until "
			 "they have expired.",
	  .example = "quipuctl token-keys retire data/token.key" },
	{ 0 },
};

const struct cli_program ctl_program = {
	.name = "quipuctl",
	.summary = "Administer a Quipu cluster through a node's admin socket",
	.exit_status = "0 Success.\n"
		       "1 The request was rejected, or a file is invalid.\n"
		       "2 The command line is invalid.\n"
		       "3 The node is unreachable, or the connection was lost.\n"
		       "4 A check produced warnings.\n"
		       "5 A check found errors.",
	.options = options,
	.commands = commands,
};
