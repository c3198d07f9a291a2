/* The commands of quipuctl and their help texts. options.c declares the options.
 *
 * To add a command, add a row to the table below and declare its handler in commands.h. */
#include "tools/quipuctl/commands.h"

#define RUN(fn) CLI_HANDLER(ctl_handler *, fn)
#define RUN_ON(scope, fn) RUN(fn), .tag = (scope) /* see enum ctl_scope */

/* Definitions of the common arguments, which the help of each command repeats. */
#define ABOUT_NODE "NODE is a node ID: the node.id setting of that node."
#define ABOUT_LOCATION                                                                    \
	"LOCATION is a directory, or s3://BUCKET/PREFIX?key=FILE with the parameters of " \
	"the setting media.store."
#define ABOUT_ACCOUNT "ACCOUNT is an account ID of 16 hexadecimal digits."
#define ABOUT_DEVICE "DEVICE is a device number listed by \"quipuctl account show\"."
#define ABOUT_DURATION "DURATION is 0, or a number followed by s, m, h, d or w, up to ten years."
#define ABOUT_KEY_FILE                                                                 \
	"FILE is the key file in the tokens.key setting, by default token.key in the " \
	"node.keys directory. Afterwards, copy it to all nodes and run \"quipuctl reload\" on each."

static const struct cli_command commands[] = {
	{ "status", "", "Show the state of a cluster or a node", RUN_ON(CTL_ALL_NODES, ctl_status),
	  .section = "Monitoring",
	  .description =
		  "With a context or several --data options, prints one row per node and "
		  "worker, and exits with status 4 if only some nodes respond. \"up\" is the "
		  "view of the other nodes.\n"
		  "For a single node, prints its readiness, shard and session counts, disk "
		  "usage and journal statistics.",
	  .example = "quipuctl status" },
	{ "doctor", "", "Diagnose problems and suggest remedies", RUN_ON(CTL_ALL_NODES, ctl_doctor),
	  .description =
		  "Checks connectivity, quorum, replicas, disks, clocks, certificates "
		  "and settings, and changes nothing. Checks all nodes of a context, or those "
		  "given with --data. Exits with status 4 if there are warnings, or 5 if "
		  "there are errors.",
	  .example = "quipuctl doctor --data node1 --data node2 --data node3" },
	{ "top", "", "Show throughput and latency every two seconds",
	  RUN_ON(CTL_ALL_NODES, ctl_top), .options = "once",
	  .description = "Prints one row per node of a context, or per --data option.\n"
			 "\"deliv/s\" counts deliveries to clients, \"led\" the shards that "
			 "the node leads, and \"faulty\" its corrupt replicas. \"behind\" is "
			 "its largest replication lag, in Raft entries.",
	  .example = "quipuctl top --data node1 --data node2" },
	{ "stats", "", "Show a node's metrics", RUN_ON(CTL_EACH_NODE, ctl_stats),
	  .description = "Metrics with variable labels are available only from /metrics.",
	  .example = "quipuctl stats --json" },
	{ "nodes", "", "Show which nodes are reachable from this node", RUN(ctl_nodes),
	  .description = "Also shows how full each node's disk is. For membership states and "
			 "replica counts, use \"quipuctl node list\".",
	  .example = "quipuctl nodes" },
	{ "workers", "", "List the connected gateway, push and media workers",
	  RUN_ON(CTL_ALL_NODES, ctl_workers),
	  .description = "A worker is a process without the log role. It should be connected to "
			 "every node.",
	  .example = "quipuctl workers" },
	{ "shards", "[SHARD]", "Show the Raft state of this node's replicas",
	  RUN_ON(CTL_EACH_NODE, ctl_shards),
	  .description = "\"applied\", \"commit\" and \"last\" are Raft log indexes, and "
			 "\"durable\" is the index of the last checkpoint. \"subs\" counts "
			 "subscriptions.\n"
			 "With SHARD, shows only that shard, along with its Merkle root and "
			 "the match index of each voter. For the replicas on all nodes, use "
			 "\"quipuctl shard list\".",
	  .example = "quipuctl shards 3" },

	{ "node", "", "Add, drain, replace and remove nodes", .section = "Cluster management" },
	{ "node list", "", "List the nodes with their state and replica count", RUN(ctl_node_list),
	  .example = "quipuctl node list" },
	{ "node add", "NODE", "Allow a new node to join the cluster", RUN(ctl_node_add),
	  .options = "addr rack dry-run wait",
	  .description = "NODE is the ID of the new node, from 1 to 1023. Afterwards, start the "
			 "node with \"quipud --join\".",
	  .example = "quipuctl node add 4 --addr 10.0.0.4:7400 --rack b" },
	{ "node cordon", "NODE", "Stop placing new replicas on a node", RUN(ctl_node_cordon),
	  .options = "dry-run wait",
	  .description = "The node keeps running and keeps its replicas. Undo this with "
			 "\"quipuctl node uncordon\".\n" ABOUT_NODE,
	  .example = "quipuctl node cordon 2" },
	{ "node uncordon", "NODE", "Allow new replicas on a cordoned node", RUN(ctl_node_uncordon),
	  .options = "dry-run wait",
	  .description = "Undoes \"quipuctl node cordon\", which stops the placement of new "
			 "replicas on a node.\n" ABOUT_NODE,
	  .example = "quipuctl node uncordon 2" },
	{ "node drain", "NODE", "Move shard leadership off a node before a restart",
	  RUN(ctl_node_drain), .options = "dry-run wait",
	  .description = "The node keeps running and keeps its replicas, but receives no new "
			 "ones. Undo this with \"quipuctl node undrain\". To shut a node down, "
			 "use \"quipuctl drain\" instead.\n" ABOUT_NODE,
	  .example = "quipuctl node drain 2 --wait" },
	{ "node undrain", "NODE", "Allow a drained node to lead shards again",
	  RUN(ctl_node_undrain), .options = "dry-run wait",
	  .description = "Undoes \"quipuctl node drain\", which moves shard leadership off a "
			 "node.\n" ABOUT_NODE,
	  .example = "quipuctl node undrain 2" },
	{ "node decommission", "NODE", "Move all replicas off a node", RUN(ctl_node_decommission),
	  .options = "dry-run wait",
	  .description = "When the node has no replicas left, stop it and run \"quipuctl node "
			 "forget\".\n" ABOUT_NODE,
	  .example = "quipuctl node decommission 4 --wait" },
	{ "node replace", "NODE", "Replace a node's disk or the entire node", RUN(ctl_node_replace),
	  .options = "with disk dry-run wait",
	  .description = "To replace a disk, first start the node on the empty disk. This "
			 "command then makes the cluster accept that disk and rebuild the "
			 "node's replicas. To replace the node, add another node and name it "
			 "with --with.\n" ABOUT_NODE,
	  .example = "quipuctl node replace 2 --wait\n"
		     "quipuctl node replace 2 --with 4" },
	{ "node forget", "NODE", "Remove a node without replicas from the cluster",
	  RUN(ctl_node_forget),
	  .description = "First move the node's replicas away with \"quipuctl node "
			 "decommission\" or \"quipuctl node replace --with\", and stop the "
			 "node.\n" ABOUT_NODE,
	  .example = "quipuctl node forget 4" },
	{ "shard", "", "Split shards, and inspect and move their replicas",
	  .description = "A shard is a partition of the accounts and groups. Its replicas are "
			 "on different nodes and form a Raft group." },
	{ "shard list", "", "List every shard's leader and replicas", RUN(ctl_shard_list),
	  .description = "A \"+\" after a node ID marks a standby, which receives the log but "
			 "does not vote. \"busy\" means that a membership change or a "
			 "leadership transfer is running.",
	  .example = "quipuctl shard list" },
	{ "shard replicas", "SHARD", "Show the role and progress of a shard's replicas",
	  RUN(ctl_shard_replicas),
	  .description = "A replica is the leader, a voter or a standby, which receives the "
			 "log but does not vote. \"match\" is the last Raft index that the "
			 "replica is known to have.",
	  .example = "quipuctl shard replicas 3" },
	{ "shard move", "SHARD FROM TO", "Move a replica from one node to another",
	  RUN(ctl_shard_move), .options = "dry-run wait",
	  .description = "FROM and TO are node IDs. The new replica catches up before the old "
			 "one is removed.",
	  .example = "quipuctl shard move 3 1 4 --wait" },
	{ "shard split", "[SHARD]", "Add shards and move slots to them", RUN(ctl_shard_split),
	  .options = "shard-count dry-run slots-wait",
	  .description = "With SHARD, half of that shard's slots move to a new shard, or to the "
			 "last shard if it is empty. With --count, all shards are split; repeat "
			 "the command to resume it after an interruption. Queued moves continue "
			 "without quipuctl. Shards cannot be removed.",
	  .example = "quipuctl shard split --count 16 --wait" },
	{ "slots", "", "Inspect and move hash slots",
	  .description = "Each account and group hashes to one of 16384 slots, and each slot "
			 "belongs to one shard." },
	{ "slots list", "", "Show how many slots each shard owns", RUN(ctl_slots_list),
	  .description = "With --json, \"owners\" lists the shard of every slot.",
	  .example = "quipuctl slots list" },
	{ "slots find", "ID", "Show the slot and shard of an account or group", RUN(ctl_slots_find),
	  .example = "quipuctl slots find 5f3a9c0e7b21d486" },
	{ "slots move", "SLOTS TARGET", "Move slots to another shard", RUN(ctl_slots_move),
	  .options = "source-shard all-sources dry-run slots-wait",
	  .description = "SLOTS is a number from 0 to 16383, or a range such as 100-199. TARGET "
			 "is an existing shard. The slots are served while they are copied, and "
			 "pause briefly at the end. Repeating the command is safe. A range needs "
			 "--from or --all, because neighboring slots belong to different shards.",
	  .example = "quipuctl slots move 0-1023 5 --from 2 --wait" },
	{ "slots status", "", "Show the progress of the last 64 slot moves", RUN(ctl_slots_status),
	  .options = "slots-wait", .example = "quipuctl slots status" },
	{ "slots cancel", "ID", "Cancel a slot move", RUN(ctl_slots_cancel),
	  .description = "A move that has already copied everything may still finish.",
	  .example = "quipuctl slots cancel 12" },
	{ "leaders", "", "Show the leader of each shard", RUN(ctl_leaders),
	  .example = "quipuctl leaders" },
	{ "leaders balance", "", "Spread shard leadership evenly across the nodes",
	  RUN(ctl_leaders_balance), .options = "dry-run wait",
	  .example = "quipuctl leaders balance --wait" },
	{ "transfer", "SHARD NODE", "Transfer a shard's leadership to another node",
	  RUN(ctl_transfer),
	  .description = "NODE is the ID of the new leader. Without a context, run this command "
			 "on the node that leads the shard, which \"quipuctl leaders\" shows.",
	  .example = "quipuctl transfer 3 2" },
	{ "audit", "", "Show the state and the keys of the signed message log",
	  .description = "The replicas of each shard sign checkpoints of its log. Auditors verify "
			 "the log against them with quipu-audit." },
	{ "audit status", "", "Show how much of each shard's log is signed", RUN(ctl_audit_status),
	  .description = "The records from offset \"start\" up to \"end\" can be read. \"signed\" "
			 "and \"witnessed\" are the sizes of the latest checkpoints that the "
			 "replicas and outside witnesses have signed. An idle shard signs nothing, "
			 "so its age grows. \"signer-set\" is the version of the shard's keys.",
	  .example = "quipuctl audit status" },
	{ "audit trust", "", "Print the trust file that auditors need", RUN(ctl_audit_trust),
	  .description = "The file has the cluster's public keys and contains no secret. Give it "
			 "to auditors over a channel that prevents tampering.",
	  .example = "quipuctl audit trust >cluster.trust" },
	{ "audit keys", "", "Print each shard's origin and verifier keys", RUN(ctl_audit_keys),
	  .description = "The keys are in the format of c2sp.org/signed-note. An outside witness "
			 "needs the origin and the log key of every shard.",
	  .example = "quipuctl audit keys" },
	{ "audit rotate-key", "", "Replace the key with which this node cosigns checkpoints",
	  RUN_ON(CTL_ONE_NODE, ctl_audit_rotate_key),
	  .description = "The replicas of each shard endorse the new key, so existing trust files "
			 "remain valid. Rotate one node at a time, while all nodes are up.",
	  .example = "quipuctl audit rotate-key" },
	{ "feature", "", "Show or raise the cluster's feature level",
	  .description = "The feature level determines which data formats and operations the "
			 "cluster may use. It lets different versions run together during a "
			 "rolling upgrade." },
	{ "feature status", "", "Show the active and the supported feature levels",
	  RUN(ctl_feature_status),
	  .description = "The feature level is a cluster-wide version number that enables new "
			 "data formats. It can be raised only as far as all nodes support. "
			 "\"blocking\" marks the nodes that prevent a higher level.",
	  .example = "quipuctl feature status" },
	{ "feature raise", "[LEVEL]", "Enable new data formats after an upgrade",
	  RUN(ctl_feature_raise),
	  .description = "Raises the feature level, a cluster-wide version number that enables "
			 "new data formats. LEVEL defaults to the highest level that all nodes "
			 "support. The level cannot be lowered, and versions of quipud that do "
			 "not support it can no longer run in the cluster.",
	  .example = "quipuctl feature raise" },

	{ "config", "", "Show the settings of a running node", RUN_ON(CTL_EACH_NODE, ctl_config),
	  .section = "Node operation", .example = "quipuctl config" },
	{ "config check", "FILE", "Validate a configuration file",
	  RUN_ON(CTL_NO_NODE, ctl_config_check), .description = "Does not need a running node.",
	  .example = "quipuctl config check quipu.conf" },
	{ "reload", "", "Reload certificates, keys and the deny list",
	  RUN_ON(CTL_EACH_NODE, ctl_reload),
	  .description = "Equivalent to sending SIGHUP to the node. With a context, reloads all "
			 "log nodes.",
	  .example = "quipuctl reload" },
	{ "drain", "", "Shut a node down gracefully", RUN_ON(CTL_ONE_NODE, ctl_drain),
	  .description = "The node transfers leadership of its shards, disconnects its clients "
			 "and exits. Equivalent to sending SIGTERM. To move leadership off a "
			 "node that keeps running, use \"quipuctl node drain\" instead.",
	  .example = "quipuctl drain" },
	{ "clock", "", "Inspect clock skew and resume the expiry of data",
	  .description = "A node suspends the deletion of expired data when it cannot verify "
			 "the time, so that a wrong clock does not delete data early." },
	{ "clock status", "", "Show the system clock, the cluster time and their skew",
	  RUN_ON(CTL_EACH_NODE, ctl_clock_status),
	  .description = "The cluster time is the time on which a majority of the nodes' "
			 "clocks agrees. The expiry time is the time by which this node "
			 "decides whether stored data has expired.",
	  .example = "quipuctl clock status" },
	{ "clock accept", "", "Trust this node's clock and resume the expiry of data",
	  RUN_ON(CTL_ONE_NODE, ctl_clock_accept),
	  .description = "A node suspends the expiry of stored data when it cannot verify the "
			 "time, for example after a long downtime. Check that the system clock "
			 "is correct before you run this command.",
	  .example = "quipuctl clock accept" },

	{ "invite", "NAME", "Create a user and a client profile", RUN(ctl_invite),
	  .section = "Users", .options = "home gateway ca invite-ttl",
	  .description = "Creates an account, a device and an access token, and writes the "
			 "directory NAME under the --home directory. It holds the user's "
			 "encryption keys, so give the user the whole directory, to pass to "
			 "\"quipu --home\".\n"
			 "If the directory exists and its device has stopped, for example because "
			 "it was restored from an older copy, this command recovers it and keeps "
			 "its history. Unless only the token has expired, that replaces all "
			 "devices of the account.",
	  .example = "quipuctl invite alice --gateway wss://chat.example.org:443" },
	{ "introduce", "NAME NAME", "Add two invited users to each other's contacts",
	  RUN_ON(CTL_NO_NODE, ctl_introduce), .options = "home",
	  .description = "Both users must have been created with \"quipuctl invite\", and "
			 "their profiles must be under the --home directory.",
	  .example = "quipuctl introduce alice bob" },
	{ "account", "", "Create, inspect and erase accounts",
	  .description = "An account ID consists of 16 hexadecimal digits." },
	{ "account add", "[ID]", "Create an account and print its ID", RUN(ctl_account_add),
	  .description = "ID consists of 16 hexadecimal digits and is random by default.",
	  .example = "quipuctl account add" },
	{ "account show", "ACCOUNT", "Show an account's shard, inbox range and devices",
	  RUN(ctl_account_show),
	  .description = "The records in an inbox are numbered from 1. \"oldest\" and \"end\" "
			 "delimit those that are still stored.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl account show 1f0c6a52d93be470" },
	{ "account hold", "ACCOUNT on|off", "Place or release an audit hold on an account",
	  RUN(ctl_account_hold),
	  .description = "While the hold is in place, none of the account's records are "
			 "deleted, even after they expire. \"on\" places the hold, and \"off\" "
			 "releases it.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl account hold 1f0c6a52d93be470 on" },
	{ "account erase", "ACCOUNT", "Permanently delete an account's devices and inbox",
	  RUN(ctl_account_erase), .options = "permanent",
	  .description = "Requires --permanent. The account's stored messages are deleted in "
			 "the background.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl account erase 1f0c6a52d93be470 --permanent" },
	{ "device", "", "Add and remove an account's devices", .handler = NULL },
	{ "device add", "ACCOUNT", "Add a device to an account and print its number",
	  RUN(ctl_device_add), .description = ABOUT_ACCOUNT,
	  .example = "quipuctl device add 1f0c6a52d93be470" },
	{ "device remove", "ACCOUNT DEVICE", "Remove a device and close its connections",
	  RUN(ctl_device_remove), .description = ABOUT_ACCOUNT " " ABOUT_DEVICE,
	  .example = "quipuctl device remove 1f0c6a52d93be470 2" },
	{ "device replace", "ACCOUNT", "Replace all devices of an account and print a new token",
	  RUN(ctl_device_replace), .options = "invite-ttl",
	  .description = "Recovers an invited user whose device is lost or has stopped. The user "
			 "passes the token to \"quipu login --token\", which keeps the history. "
			 "The account's safety numbers change.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl device replace 1f0c6a52d93be470" },
	{ "token", "ACCOUNT DEVICE", "Issue an access token for a device", RUN(ctl_token),
	  .options = "ttl",
	  .description =
		  "Prints a token with which the device can connect to a gateway.\n" ABOUT_ACCOUNT
		  " " ABOUT_DEVICE,
	  .example = "quipuctl token 1f0c6a52d93be470 1 --ttl 3600" },

	{ "retention", "", "Inspect and configure message retention", .section = "Services" },
	{ "retention status", "", "Show the retained and freed data of each shard",
	  RUN(ctl_retention_status),
	  .description = "\"oldest\" is the offset of the first record that is still stored. "
			 "\"live_%\" is the share of the content that must still be kept, and "
			 "\"held_MiB\" is content under an audit hold. \"waiting\" counts the "
			 "segment files that await compaction, and \"pending_delete\" the "
			 "files that await deletion.",
	  .example = "quipuctl retention status" },
	{ "retention ttl", "SECONDS", "Set the default time to live (TTL) of stored messages",
	  RUN(ctl_retention_ttl),
	  .description = "Applies to all shards, and to the messages and other records that "
			 "have no TTL of their own. A record becomes eligible for deletion "
			 "when its TTL expires. The maximum is 2592000 seconds (30 days).",
	  .example = "quipuctl retention ttl 604800" },
	{ "retention minimum", "DURATION", "Keep every record for auditors for a minimum time",
	  RUN(ctl_retention_minimum),
	  .description = "No record is deleted before it has reached this age, even if it has been "
			 "delivered or has expired. Erasing an account still deletes its "
			 "payloads. Devices cannot read messages for any longer than "
			 "before. The default is 0.\n" ABOUT_DURATION,
	  .example = "quipuctl retention minimum 90d" },
	{ "retention consumer-hold", "DURATION", "Limit how long consumers can delay deletion",
	  RUN(ctl_retention_consumer_hold),
	  .description = "A record that a registered consumer has not read yet is kept until it "
			 "reaches this age. The default is 7d, and 0 disables the "
			 "hold.\n" ABOUT_DURATION,
	  .example = "quipuctl retention consumer-hold 3d" },
	{ "auditor", "", "Grant and revoke read access to the message log",
	  .description = "An auditor can read all records, which show who wrote to whom and when, "
			 "but cannot decrypt messages." },
	{ "auditor grant", "NAME", "Create a credential for reading the message log",
	  RUN(ctl_auditor_grant), .options = "expires credential-output",
	  .description = "Prints the credential as NAME:SECRET, for quipu-audit and for Kafka "
			 "clients (SASL PLAIN). The secret cannot be shown again. NAME consists "
			 "of up to 32 letters, digits and characters of \"-_.@\".",
	  .example = "quipuctl auditor grant acme --expires 90d --output acme.credential" },
	{ "auditor revoke", "NAME", "Revoke an auditor's credential", RUN(ctl_auditor_revoke),
	  .description = "All nodes reject the credential within two seconds, also on open "
			 "connections.",
	  .example = "quipuctl auditor revoke acme" },
	{ "auditor list", "", "List the auditors and the expiry of their credentials",
	  RUN(ctl_auditor_list),
	  .description = "A credential is \"invalidated\" if it was granted before the latest "
			 "restore or unsafe recovery.",
	  .example = "quipuctl auditor list" },
	{ "consumers", "", "List the consumers of the message log and their lag",
	  RUN(ctl_consumers),
	  .description = "A consumer is an auditor's group, named AUDITOR/GROUP, or one of the "
			 "built-in consumers fanout, push and origin. Its lag is the number of "
			 "records that it has yet to process.",
	  .example = "quipuctl consumers" },
	{ "consumers show", "CONSUMER", "Show a consumer's offset and lag in each shard",
	  RUN(ctl_consumers_show), .example = "quipuctl consumers show acme/archive" },
	{ "consumers seek", "CONSUMER POSITION", "Move a consumer to another offset",
	  RUN(ctl_consumers_seek), .options = "seek-shard",
	  .description = "POSITION is earliest, latest, a time such as 2026-03-01T12:00:00Z, or "
			 "an offset, which needs --shard. The members of an active group rejoin "
			 "and continue from there. Of the built-in consumers, only push can be "
			 "moved: forward, and while it is paused.",
	  .example = "quipuctl consumers seek acme/archive earliest" },
	{ "consumers pause", "CONSUMER", "Stop a consumer until it is resumed",
	  RUN(ctl_consumers_pause),
	  .description = "The members of a group lose their partitions. While fanout is paused, "
			 "group messages are accepted but not delivered.",
	  .example = "quipuctl consumers pause push" },
	{ "consumers resume", "CONSUMER", "Let a paused consumer continue",
	  RUN(ctl_consumers_resume), .example = "quipuctl consumers resume push" },
	{ "consumers delete", "AUDITOR/GROUP", "Delete a group that has no members",
	  RUN(ctl_consumers_delete),
	  .description = "Its offsets then no longer hold retention back.",
	  .example = "quipuctl consumers delete acme/archive" },
	{ "media", "", "Manage stored attachments and CDN uploads", .handler = NULL },
	{ "media status", "", "Show media storage usage and the CDN upload backlog",
	  RUN_ON(CTL_EACH_NODE, ctl_media_status),
	  .description = "Object counts cover the shards that this node leads.",
	  .example = "quipuctl media status" },
	{ "media gc", "", "Start garbage collection of media objects",
	  RUN_ON(CTL_EACH_NODE, ctl_media_gc),
	  .description = "Deletes expired attachments in the background. A stored object that "
			 "has no metadata record (an orphan) is deleted when two consecutive "
			 "scans find it.",
	  .example = "quipuctl media gc" },
	{ "media verify", "", "Check that all media objects exist in storage",
	  RUN_ON(CTL_EACH_NODE, ctl_media_verify), .options = "checksums",
	  .description = "Covers the shards that this node leads. Exits with status 4 if a "
			 "shard did not respond, or 5 if an object is missing or corrupt.",
	  .example = "quipuctl media verify --checksums" },
	{ "media stuck", "", "List objects whose upload to the CDN origin has failed",
	  RUN(ctl_media_stuck),
	  .description = "The origin is the directory or bucket from which the CDN fetches "
			 "attachments. The listed objects are not uploaded again until you run "
			 "\"quipuctl media retry\".",
	  .example = "quipuctl media stuck" },
	{ "media retry", "[OBJECT]", "Retry failed uploads to the CDN origin", RUN(ctl_media_retry),
	  .options = "all",
	  .description = "The origin is the directory or bucket from which the CDN fetches "
			 "attachments. With OBJECT, an ID listed by \"quipuctl media stuck\", "
			 "retries only that object.",
	  .example = "quipuctl media retry" },
	{ "push", "", "Inspect, retry and test push notifications", .handler = NULL },
	{ "push status", "", "Show the push providers and the notification backlog",
	  RUN_ON(CTL_EACH_NODE, ctl_push_status),
	  .description = "A provider is an external service that delivers push notifications. "
			 "For each shard, \"backlog\" counts the log records that have not "
			 "been processed yet. \"retrying\" and \"abandoned\" count the devices "
			 "whose notification failed and will or will not be retried.",
	  .example = "quipuctl push status" },
	{ "push abandoned", "", "List notifications that failed and are no longer retried",
	  RUN(ctl_push_abandoned),
	  .description = "After you have fixed the cause, send them again with \"quipuctl push "
			 "retry\".",
	  .example = "quipuctl push abandoned" },
	{ "push retry", "[ACCOUNT]", "Retry abandoned push notifications", RUN(ctl_push_retry),
	  .description =
		  "A notification is abandoned when it has failed and is no longer "
		  "retried automatically. \"quipuctl push abandoned\" lists them. With "
		  "ACCOUNT, retries only the notifications for that account.\n" ABOUT_ACCOUNT,
	  .example = "quipuctl push retry" },
	{ "push test", "ACCOUNT DEVICE", "Send a test push notification to a device",
	  RUN(ctl_push_test), .description = ABOUT_ACCOUNT " " ABOUT_DEVICE,
	  .example = "quipuctl push test 1f0c6a52d93be470 1" },

	{ "backup", "", "Back up a running cluster", RUN_ON(CTL_ALL_NODES, ctl_backup),
	  .section = "Backup and repair", .options = "to encryption-key rate backup-checksums",
	  .description = "Copies a snapshot of every shard from a node that has a replica, and "
			 "continues with another node if one fails. With local sockets, repeat "
			 "--data until the given nodes together have every shard. If the "
			 "destination contains an earlier backup, only new files are "
			 "copied. " ABOUT_LOCATION,
	  .example = "quipuctl backup --to /backup/quipu --encryption-key backup.key" },
	{ "backup verify", "LOCATION", "Verify every file, record and state row of a backup",
	  RUN_ON(CTL_NO_NODE, ctl_backup_verify), .options = "encryption-key",
	  .description = "Does not need a running node. " ABOUT_LOCATION,
	  .example = "quipuctl backup verify /backup/quipu" },
	{ "backup download", "LOCATION DIR", "Make an unencrypted local copy of a backup",
	  RUN_ON(CTL_NO_NODE, ctl_backup_download), .options = "encryption-key rate",
	  .description = "quipu-audit can read the copy. Repeating the command copies only new "
			 "files. " ABOUT_LOCATION,
	  .example = "quipuctl backup download /backup/quipu copy --encryption-key backup.key" },
	{ "backup keygen", "FILE", "Generate a key for encrypting backups",
	  RUN_ON(CTL_NO_NODE, ctl_backup_keygen),
	  .description = "Never overwrites an existing file.",
	  .example = "quipuctl backup keygen backup.key" },
	{ "restore", "", "Create a node's data directory from a backup",
	  RUN_ON(CTL_LOCAL_DISK, ctl_restore),
	  .options = "from encryption-key restore-config epoch rate",
	  .description = "Run this while the node is stopped. Its data directory must be "
			 "empty. Restore all nodes from the same backup before you start any "
			 "of them.",
	  .example = "quipuctl restore --from /backup/quipu --config node1.conf "
		     "--epoch 1798761600" },
	{ "scrub", "SHARD|node|all", "Check a node's files for corruption",
	  RUN_ON(CTL_EACH_NODE, ctl_scrub), .options = "scrub-wait",
	  .description = "Reads the files and verifies their checksums. A shard number selects "
			 "this node's replica of that shard, \"node\" selects the journal (the "
			 "write-ahead log) and the metadata files, and \"all\" selects "
			 "everything.",
	  .example = "quipuctl scrub all --wait" },
	{ "scrub status", "", "Show the progress and results of corruption checks",
	  RUN_ON(CTL_EACH_NODE, ctl_scrub_status), .options = "scrub-wait",
	  .description = "Prints one row per replica on this node, and a row \"node\" for the "
			 "journal and the metadata files. \"quipuctl scrub\" starts a check.",
	  .example = "quipuctl scrub status" },
	{ "verify", "SHARD|all", "Check that a shard's replicas are identical", RUN(ctl_verify),
	  .description = "Compares the digests of the replicas at the same Raft index, for one "
			 "shard or for \"all\" shards. Exits with status 4 if a replica did "
			 "not respond, or 5 if the replicas differ.",
	  .example = "quipuctl verify all" },
	{ "repair", "SHARD", "Rebuild this node's replica from another node",
	  RUN_ON(CTL_ONE_NODE, ctl_repair), .options = "trust-replica",
	  .description = "Replaces this node's copy of the shard with that of a healthy "
			 "replica, even if no corruption was found. \"quipuctl shards\" shows "
			 "the progress.",
	  .example = "quipuctl repair 3" },
	{ "unsafe-recover", "", "Recover from permanent quorum loss; may lose data",
	  RUN_ON(CTL_LOCAL_DISK, ctl_unsafe_recover),
	  .options = "dead confirm recover-config dry-run",
	  .description = "Stop all surviving nodes and pass each one's directory with --data. "
			 "Every shard that has lost its quorum continues from its most "
			 "up-to-date surviving replica. Writes that reached only the dead nodes "
			 "are lost. Nothing changes until you confirm the plan.",
	  .example = "quipuctl unsafe-recover --data node1 --dead 2,3 --dry-run" },
	{ "unsafe-recover acknowledge", "", "Clear the warning that an unsafe recovery leaves",
	  RUN_ON(CTL_ONE_NODE, ctl_unsafe_recover_acknowledge),
	  .description = "After \"quipuctl unsafe-recover\", \"quipuctl doctor\" warns that "
			 "acknowledged writes may have been lost. Run this command on each "
			 "recovered node after you have informed the affected users.",
	  .example = "quipuctl unsafe-recover acknowledge" },

	{ "cluster", "", "Set up a new cluster", .section = "Setup, certificates and keys" },
	{ "cluster init", "NAME [HOST...]", "Generate a cluster's keys, certificates and settings",
	  RUN_ON(CTL_NO_NODE, ctl_cluster_init),
	  .options = "cluster-dir nodes worker set public-gateway gateway-cert gateway-key admin "
		     "in-place",
	  .description =
		  "Each HOST is the name or IP address of a log node. Writes the CA to "
		  "DIR/pki, the contents of each host's /etc/quipu to DIR/HOST, and the files "
		  "for a Kubernetes Secret to DIR/secrets. Then saves and selects a context, "
		  "named NAME unless --context is given, and prints the next steps. No "
		  "existing file or context is overwritten.",
	  .example = "quipuctl cluster init prod 10.0.0.1 10.0.0.2 10.0.0.3\n"
		     "quipuctl cluster init prod a b c --worker d=gateway --set media.path=/mnt/q\n"
		     "quipuctl cluster init prod --nodes 3" },
	{ "context", "", "Save and select the clusters to administer remotely",
	  .description = "A context holds a cluster's addresses and the paths of your certificate "
			 "files. Contexts are stored in $XDG_CONFIG_HOME/quipu, by default "
			 "~/.config/quipu." },
	{ "context add", "NAME ADDRESS...", "Save a context and select it",
	  RUN_ON(CTL_NO_NODE, ctl_context_add),
	  .options = "cluster-ca cert key no-discovery public-gateway gateway-ca",
	  .description = "Each ADDRESS is the admin.listen address of a node, as HOST:PORT. The "
			 "other nodes are discovered through these.",
	  .example =
		  "quipuctl context add prod a:9082 --ca bundle.crt --cert me.crt --key me.key" },
	{ "context use", "NAME", "Select the context that commands use by default",
	  RUN_ON(CTL_NO_NODE, ctl_context_use), .example = "quipuctl context use prod" },
	{ "context list", "", "List the saved contexts", RUN_ON(CTL_NO_NODE, ctl_context_list),
	  .example = "quipuctl context list" },
	{ "context remove", "NAME", "Delete a saved context",
	  RUN_ON(CTL_NO_NODE, ctl_context_remove), .description = "The certificate files are kept.",
	  .example = "quipuctl context remove prod" },
	{ "ca", "", "Manage the cluster's private certificate authority",
	  .description = "These commands work on local files and do not need a running node." },
	{ "ca init", "CLUSTER", "Create a certificate authority", RUN_ON(CTL_NO_NODE, ctl_ca_init),
	  .options = "dir days overwrite",
	  .description = "Writes the CA's certificate and key (ca.crt, ca.key) and the trust "
			 "bundle for the nodes (bundle.crt) to the --dir directory. CLUSTER "
			 "must match the node.cluster setting of the nodes.",
	  .example = "quipuctl ca init production" },
	{ "ca issue", "", "Issue a certificate and its private key", .handler = NULL },
	{ "ca issue node", "NODE", "Issue a certificate for connections between nodes",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_node), .options = "dir days overwrite",
	  .description = "Writes node-NODE.crt and node-NODE.key to the --dir directory, "
			 "signed by the CA that \"quipuctl ca init\" created there.\n" ABOUT_NODE,
	  .example = "quipuctl ca issue node 1" },
	{ "ca issue worker", "NAME", "Issue a certificate for processes without the log role",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_worker), .options = "dir days overwrite",
	  .description = "Writes worker-NAME.crt and worker-NAME.key to the --dir directory. Many "
			 "processes may share them. They cannot take part in Raft.",
	  .example = "quipuctl ca issue worker edge" },
	{ "ca issue admin", "NAME", "Issue a certificate for remote administration",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_admin), .options = "dir days overwrite",
	  .description = "Writes admin-NAME.crt and admin-NAME.key to the --dir directory, for "
			 "\"quipuctl context add\". Their holder may run every command.",
	  .example = "quipuctl ca issue admin alice --days 90" },
	{ "ca issue viewer", "NAME", "Issue a certificate for read-only remote access",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_viewer), .options = "dir days overwrite",
	  .description = "Writes viewer-NAME.crt and viewer-NAME.key to the --dir directory, for "
			 "\"quipuctl context add\". Their holder can see the state of the cluster, "
			 "but no secrets and no data about users.",
	  .example = "quipuctl ca issue viewer oncall" },
	{ "ca issue gateway", "HOST...", "Issue the server certificate that clients verify",
	  RUN_ON(CTL_NO_NODE, ctl_ca_issue_gateway), .options = "dir days overwrite",
	  .description = "Each HOST is a host name or an IP address to which clients connect. "
			 "Writes gateway.crt and gateway.key to the --dir directory.",
	  .example = "quipuctl ca issue gateway chat.example.org 192.0.2.10" },
	{ "ca rotate", "", "Replace the CA without downtime",
	  .description = "Run \"begin\", \"switch\" and \"finish\" in that order. Each step "
			 "prints which files to distribute before the next one." },
	{ "ca rotate begin", "", "Create a new CA and add it to the trust bundle",
	  RUN_ON(CTL_NO_NODE, ctl_ca_rotate_begin), .options = "dir days",
	  .description = "This is step 1 of 3 in replacing the CA. Afterwards, copy bundle.crt "
			 "to every node, run \"quipuctl reload\" on each, and continue with "
			 "\"quipuctl ca rotate switch\".",
	  .example = "quipuctl ca rotate begin" },
	{ "ca rotate switch", "", "Start signing certificates with the new CA",
	  RUN_ON(CTL_NO_NODE, ctl_ca_rotate_switch), .options = "dir",
	  .description = "This is step 2 of 3 in replacing the CA, after \"quipuctl ca rotate "
			 "begin\". Afterwards, reissue and install every certificate, run "
			 "\"quipuctl reload\" on each node, and continue with \"quipuctl ca "
			 "rotate finish\".",
	  .example = "quipuctl ca rotate switch" },
	{ "ca rotate finish", "", "Remove the old CA from the trust bundle",
	  RUN_ON(CTL_NO_NODE, ctl_ca_rotate_finish), .options = "dir",
	  .description = "This is the last step in replacing the CA. It fails if a certificate "
			 "in the --dir directory is still signed by the old CA. Afterwards, "
			 "copy bundle.crt to every node and run \"quipuctl reload\" on each.",
	  .example = "quipuctl ca rotate finish" },
	{ "ca show", "", "List the certificates and their expiry dates",
	  RUN_ON(CTL_NO_NODE, ctl_ca_show), .options = "dir", .example = "quipuctl ca show" },
	{ "token-keys", "", "Rotate the key that signs access tokens",
	  .description = "Run \"add\", \"switch\" and \"retire\" in that order. After each "
			 "step, copy the key file to all nodes and run \"quipuctl reload\" on "
			 "each. Users stay logged in." },
	{ "token-keys add", "FILE", "Add a token key that verifies but does not sign yet",
	  RUN_ON(CTL_NO_NODE, ctl_token_keys_add),
	  .description = "This is step 1 of 3 in rotating the key that signs access tokens. "
			 "The next step is \"quipuctl token-keys switch\".\n" ABOUT_KEY_FILE,
	  .example = "quipuctl token-keys add data/token.key" },
	{ "token-keys switch", "FILE", "Start signing tokens with the newest key",
	  RUN_ON(CTL_NO_NODE, ctl_token_keys_switch),
	  .description = "This is step 2 of 3 in rotating the key that signs access tokens, "
			 "after \"quipuctl token-keys add\". Tokens signed with older keys "
			 "remain valid until you run \"quipuctl token-keys "
			 "retire\".\n" ABOUT_KEY_FILE,
	  .example = "quipuctl token-keys switch data/token.key" },
	{ "token-keys retire", "FILE", "Remove all token keys except the signing key",
	  RUN_ON(CTL_NO_NODE, ctl_token_keys_retire),
	  .description = "This is the last step in rotating the key that signs access tokens. "
			 "Tokens signed with the removed keys become invalid, so wait until "
			 "they have expired.\n" ABOUT_KEY_FILE,
	  .example = "quipuctl token-keys retire data/token.key" },
	{ 0 },
};

const struct cli_program ctl_program = {
	.name = "quipuctl",
	.summary = "Administer a Quipu cluster, locally or over the network",
	.exit_status = "0 Success.\n"
		       "1 The request was rejected, or a file is invalid.\n"
		       "2 The command line is invalid.\n"
		       "3 The node is unreachable, or the connection was lost.\n"
		       "4 A check produced warnings.\n"
		       "5 A check found errors.",
	.options = ctl_options,
	.commands = commands,
};
