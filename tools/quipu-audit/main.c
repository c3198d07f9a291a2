/* quipu-audit: replays and verifies a cluster's logs without trusting its operator. This file has
 * the command line. The verification itself is in tools/lib/audit. */
#include "base/os/stdfd.h"
#include "tools/quipu-audit/tool.h"

#define TIMEOUT_DEFAULT_S 60

typedef int (*command_fn)(struct tool *t);
#define RUN(fn) CLI_HANDLER(command_fn, fn)

static int add_server(void *settings, const char *value, struct err *e)
{
	struct source_live_config *live = &((struct tool *)settings)->live;

	if (live->n_servers == SOURCE_SERVERS_MAX)
		return err_set(e, ERR_INVALID, "at most %d servers are allowed",
			       SOURCE_SERVERS_MAX);
	live->servers[live->n_servers++] = value;
	return 0;
}

static const struct cli_option options[] = {
	{ "server", 's', "URL",
	  "Read from the cluster at https://HOST:PORT or http://HOST:PORT. Repeat the option to "
	  "name other gateways, which are used when one fails.",
	  CLI_CUSTOM(add_server) },
	{ "credential", 'c', "FILE", "The auditor credential for --server: one line, NAME:SECRET.",
	  CLI_STRING(struct tool, live.credential) },
	{ "ca", 0, "FILE", "CA certificate for verifying the gateways.",
	  CLI_STRING(struct tool, live.ca) },
	{ "backup", 0, "DIR", "Read from a directory that `quipuctl backup` wrote.",
	  CLI_STRING(struct tool, backup) },
	{ "bundle", 0, "FILE", "Read from a file that `quipu-audit export` wrote.",
	  CLI_STRING(struct tool, bundle) },
	{ "trust", 't', "FILE",
	  "The cluster's public keys, from `quipuctl audit trust`. This option is required.",
	  CLI_STRING(struct tool, trust_path) },
	{ "timeout", 0, "SECONDS",
	  "Give up when the cluster has been unavailable for this time. The default is 60.",
	  CLI_NUMBER(struct tool, timeout_s, 1, 86400) },
	{ "shard", 0, "N", "Read only this shard.",
	  CLI_NUMBER(struct tool, shard, 0, MSGLOG_SHARDS_MAX - 1) },
	{ "state", 0, "FILE",
	  "Verify that the logs have only been appended to since the audit that wrote FILE, "
	  "then save their current sizes and root hashes there.",
	  CLI_STRING(struct tool, state_path) },
	{ "accept-epoch", 0, NULL,
	  "Continue although the cluster has been restored from a backup, which may have lost "
	  "records that were already verified.",
	  CLI_FLAG(struct tool, accept_epoch) },
	{ "json", 0, NULL, "Print one JSON object per shard.", CLI_FLAG(struct tool, json) },
	{ "quiet", 'q', NULL, "Print neither a progress bar nor a summary.",
	  CLI_FLAG(struct tool, quiet) },
	{ 0 },
};

static const struct cli_command commands[] = {
	{ "keys", "GATEWAY...", "Verify the key transparency logs", RUN(cmd_keys),
	  .options = "state ca json", .section = "Key transparency",
	  .description = "The key logs record every device list that an account has published. "
			 "This command downloads all entries, recomputes the Merkle roots and "
			 "compares them with the signed tree heads. It needs no account.\n"
			 "GATEWAY is ws://HOST:PORT or wss://HOST:PORT. To detect rewritten "
			 "history, run the audit regularly with --state, on a machine that the "
			 "cluster's operator does not control.",
	  .example = "quipu-audit keys --state heads.json wss://chat.example.org:443" },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-audit",
	.summary = "Replay and verify a cluster's logs",
	.description = "Each shard of the message log is a Merkle tree with checkpoints that a "
		       "majority of its replicas has signed. This program reads the log from a "
		       "cluster, a backup or an export bundle, and checks it against the public "
		       "keys in a trust file.",
	.exit_status = "0 Everything that was read passed verification.\n"
		       "1 A log failed verification.\n"
		       "2 The command line is invalid, or a local file is unusable.\n"
		       "3 The source is unavailable, or refused the credential.\n"
		       "4 The cluster has been restored from a backup; see --accept-epoch.\n"
		       "5 Retention deleted requested records before they were read.\n"
		       "130 A signal stopped the command.",
	.options = options,
	.commands = commands,
};

int main(int argc, char **argv)
{
	struct tool t = { .timeout_s = TIMEOUT_DEFAULT_S, .shard = ALL_SHARDS };
	struct cli_call call;

	stdfd_reserve();
	call = cli_parse(&program, argc, argv, &t);
	t.argc = call.argc;
	t.argv = call.argv;
	return ((command_fn)call.command->handler)(&t);
}
