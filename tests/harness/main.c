/* quipu-harness: the test clients, and the benchmarks that only developers run. It uses the load
 * generator of quipu-bench and is not installed. This file defines the command line. */
#include "base/os/process.h"
#include "tests/harness/common/commands.h"
#include "tools/lib/cli.h"

#include <signal.h>
#include <stdlib.h>
#include <sys/resource.h>

#define SECONDS_PER_ATTACK 15
#define CORPUS " messages every seed" /* the options that select the messages of a corpus */

typedef int (*command_fn)(const struct harness_options *o);

#define RUN(fn) CLI_HANDLER(command_fn, fn)
#define FLAG(field) CLI_FLAG(struct harness_options, field)
#define STRING(field) CLI_STRING(struct harness_options, field)
#define NUMBER(field, min, max) CLI_NUMBER(struct harness_options, field, min, max)

static const struct cli_option options[] = {
#include "tools/quipu-bench/generator/options.tbl"
	{ "rounds", 0, "N", "Number of node restarts in each part. Default: 10.",
	  NUMBER(rounds, 1, 100000) },
	{ "rate", 0, "N", "Messages to send per second.", NUMBER(common.rate, 0, 10000000) },
	{ "restart", 0, "COMMAND",
	  "Shell command that starts a node. The node ID is appended. Required.",
	  STRING(common.restart) },
	{ "size", 0, "MIB", "Amount of data to write, in MiB. Default: 1024.",
	  NUMBER(size_mib, 1, 1u << 20) },
	{ "stored", 0, "N", "Number of messages in the large history. Default: 1000000.",
	  NUMBER(stored, 1, BENCH_MESSAGES_MAX) },
	{ "changes", 0, "N", "Number of changes in the group's history. Default: 10000.",
	  NUMBER(changes, 1, 10000) },
	{ "accounts", 0, "N", "Number of accounts. Default: 100000.",
	  NUMBER(accounts, 100, 10 * BENCH_CONNECTIONS_MAX), .id = "population" },
	{ "ca", 0, "FILE",
	  "Connect with TLS. The gateways need certificates for their IP addresses from this CA.",
	  STRING(common.ca) },
	{ "seed", 0, "N", "Seed for generated data. Default: 1.", NUMBER(seed, 0, UINT32_MAX) },
	{ "minutes", 0, "N", "Duration of the run. Overrides --seconds.",
	  NUMBER(minutes, 1, 100000) },
	{ "ttl", 0, "SECONDS", "Set the cluster's retention time before the run.",
	  NUMBER(ttl_s, 1, 30 * 86400) },
	{ "csv", 0, "FILE", "Write the samples to FILE as CSV.", STRING(csv) },
	{ "plot", 0, "FILE", "Plot the samples in FILE as SVG.", STRING(plot) },
	{ "devices", 0, "N",
	  "Number of offline devices with a pending notification. Default: 100000.",
	  NUMBER(common.devices, 1, BENCH_MESSAGES_MAX) },
	{ "tls-dir", 0, "DIR", "Directory with the mock provider's tls.key and tls.crt. Required.",
	  STRING(tls_dir) },
	{ "port", 0, "PORT", "Port of the mock provider. Required.", NUMBER(port, 1, 65535) },
	{ "grace", 0, "MS",
	  "The node's push.grace setting. This intended delay is subtracted from the latency.",
	  NUMBER(grace_ms, 0, 600000) },
	{ "json-frames", 0, NULL, "Encode frames as JSON instead of CBOR.", FLAG(json_frames) },
	{ "encrypted", 0, NULL, "Use end-to-end encryption, with up to three devices per account.",
	  FLAG(encrypted) },
	{ "groups", 0, "N", "Number of groups in an encrypted run. Default: 200.",
	  NUMBER(groups, 0, 10000) },
	{ "every", 0, "N", "Use only every Nth message of the corpus file.",
	  NUMBER(every, 1, 1000000) },
	{ "ready-file", 0, "FILE", "Create FILE when setup is complete and the run starts.",
	  STRING(ready_file) },
	{ "acks", 0, "FILE",
	  "Write one line per acknowledged message to FILE: its ID, sender, recipient, Lamport "
	  "timestamp and the SHA-256 of its body. Not available with --encrypted.",
	  STRING(acks_file) },
	{ "paths", 0, "PATH,...", "Files and directories to search.", STRING(paths) },
	{ "pids", 0, "PID,...", "Processes whose memory to search.", STRING(common.pids),
	  .id = "search-pids" },
	{ 0 },
};

static const struct cli_command commands[] = {
	{ "corpus", "[CORPUS]", "Verify exactly-once, ordered delivery of a set of messages",
	  RUN(bench_corpus), .section = "Correctness",
	  .options = "encrypted groups rate inflight ready-file acks stall window" CORPUS
		  CLUSTER_OPTIONS,
	  .description = "CORPUS is a tab-separated file, optionally gzipped, with the columns "
			 "id, from, to, time and text. Without it, synthetic messages are used. "
			 "In an unencrypted run, deleting the --ready-file lifts the --rate limit.",
	  .example = "quipu-harness corpus --encrypted sms.tsv.gz" },
	{ "search", "[CORPUS]", "Search server files and memory for plaintext", RUN(bench_search),
	  .options = "paths search-pids" CORPUS,
	  .description = "Run it after \"quipu-harness corpus --encrypted\", with the same CORPUS "
			 "file, --messages, --every and --seed. Fails if it finds a fragment of "
			 "any of those messages.",
	  .example = "quipu-harness search --paths data sms.tsv.gz" },
	{ "tap", "[CORPUS]", "Search loopback traffic for plaintext", RUN(bench_tap),
	  .options = "gateway ready-file" CORPUS,
	  .description = "Run it during \"quipu-harness corpus --encrypted\", with the same CORPUS "
			 "file. Captures traffic on the --gateway ports until it is interrupted, "
			 "and fails if it finds a fragment of any of those messages. Requires "
			 "root.",
	  .example = "quipu-harness tap --gateway 127.0.0.1:8080 sms.tsv.gz" },

	{ "abuse", "", "Check that attacks do not affect other accounts", RUN(bench_abuse),
	  .section = "Server", .options = "seconds only window" CLUSTER_OPTIONS,
	  .description = "Runs a series of denial-of-service attacks while other accounts send "
			 "messages, and fails if those see errors or high latency. --only selects "
			 "one attack; docs/internals/threat-model.md lists them. Each lasts 15 "
			 "seconds by default, or longer if it has sent too little by then.",
	  .example = "quipu-harness abuse --only forged-tokens" },
	{ "messenger", "[CORPUS]", "Measure delivery latency under realistic traffic",
	  RUN(bench_messenger), .options = "population seconds ca seed stall" CLUSTER_OPTIONS,
	  .description = "Creates accounts with contacts and groups, connects a tenth of them, and "
			 "prints a report. Then reads one rate per line from standard input, in "
			 "messages per second, and prints a report for each. CORPUS supplies the "
			 "lengths of the texts (see the corpus command).",
	  .example = "echo 500 | quipu-harness messenger --accounts 10000" },
	{ "model", "[CORPUS]", "Print the traffic of the messenger command",
	  RUN(bench_messenger_model), .options = "population seed",
	  .description = "Prints the groups and a sample of the messages as JSON, so that another "
			 "program can offer the same traffic to another server.",
	  .example = "quipu-harness model --accounts 10000" },
	{ "soak", "", "Track disk and memory use under a steady load", RUN(bench_soak),
	  .options = "seconds minutes rate bytes connections ttl csv plot window" CLUSTER_OPTIONS,
	  .description = "By default, 32 devices send a total of 200 messages of 512 bytes per "
			 "second.",
	  .example = "quipu-harness soak --minutes 60 --ttl 60 --plot soak.svg" },
	{ "flood", "", "Measure the throughput of a server that shares its CPUs with the client",
	  RUN(bench_flood), .options = "seconds bytes connections json-frames" CLUSTER_OPTIONS,
	  .description = "Like \"quipu-bench publish\", but sends prepared frames and "
			 "measures no latency, which costs the client much less CPU time. "
			 "Each of 256 connections has 32 messages in flight.",
	  .example = "quipu-harness flood --json-frames" },
	{ "media", "", "Compare file transfer throughput with nginx", RUN(bench_media),
	  .options = "only size connections seed" CLUSTER_OPTIONS,
	  .description =
		  "Runs three parts, which --only can select: \"large\" transfers one file "
		  "of --size MiB, \"parallel\" transfers eight files at once, and \"memory\" "
		  "measures the server's memory per upload in progress (200 uploads, or "
		  "--connections). Requires nginx.",
	  .example = "quipu-harness media --only large --size 256" },
	{ "push", "CONFIG", "Measure push notifications against a mock APNs", RUN(bench_push),
	  .options = "only devices tls-dir port grace restart stall" CLUSTER_OPTIONS,
	  .description =
		  "CONFIG is the configuration file of a single node. Runs two parts, "
		  "which --only can select: \"latency\" measures the delay from a message to "
		  "its notification, and \"backlog\" the throughput when the node starts "
		  "with many pending notifications. \"--only populate\" only creates the "
		  "pending notifications and measures nothing. Requires nghttpd.",
	  .example = "quipu-harness push --tls-dir tls --port 8443 --restart ./start quipud.conf" },

	{ "failover", "", "Measure recovery after a node is killed or stopped", RUN(bench_failover),
	  .section = "Resilience",
	  .options = "restart only rounds rate connections window" CLUSTER_OPTIONS,
	  .description = "Runs two parts, which --only can select: \"kill\" sends SIGKILL to one "
			 "node after another, and \"stop\" sends SIGTERM. By default, 96 devices "
			 "send a total of 1,000 messages per second. Requires at least three "
			 "nodes.",
	  .example = "quipu-harness failover -g $GATEWAYS -a $SOCKETS --restart ./start" },
	{ "catchup", "", "Measure how fast a lagging node catches up", RUN(bench_catchup),
	  .options = "restart size rate connections stall window" CLUSTER_OPTIONS,
	  .description = "Kills the last node, writes data, and then restarts that node. By "
			 "default, 64 devices send a total of 400 messages per second meanwhile. "
			 "Requires at least three nodes.",
	  .example = "quipu-harness catchup -g $GATEWAYS -a $SOCKETS --restart ./start" },

	{ "client", "[CORPUS]", "Measure the client library against its targets", RUN(bench_client),
	  .section = "Client library",
	  .options = "messages stored seconds stall seed" CLUSTER_OPTIONS,
	  .description =
		  "Uses devices on disk, in a temporary directory under --data, and texts "
		  "from CORPUS (see the corpus command). --messages sets the size of the "
		  "backlog that is sent, received, searched and transferred to a linked "
		  "device, at most and by default 100,000. An idle device is observed "
		  "throughout the "
		  "run, and for at least --seconds. A missed target is reported, but does "
		  "not change the exit status. The servers need registration.provider = log.",
	  .example = "quipu-harness client --messages 10000 --stored 50000 sms.tsv.gz" },
	{ "open", "DIRECTORY", "Measure opening a device and reading its last messages",
	  RUN(bench_open),
	  .description = "Lists the conversations and reads the last 50 messages of the first one. "
			 "Needs no server.",
	  .example = "quipu-harness open data/users/alice" },
	{ "history", "[CORPUS]", "Create a device with many conversations", RUN(bench_history),
	  .options = "messages accounts stall seed" CLUSTER_OPTIONS,
	  .description = "Exchanges --messages texts (100,000 by default) with --connections "
			 "temporary accounts (500 by default), and leaves the device in history/0 "
			 "under --data. The servers need registration.provider = log.",
	  .example = "quipu-harness history --messages 5000 --connections 50 sms.tsv.gz" },
	{ "keys", "", "Measure registration and session setup", RUN(bench_keys),
	  .options = "accounts stall" CLUSTER_OPTIONS,
	  .description = "The servers need registration.provider = log. The default is 200 "
			 "accounts.",
	  .example = "quipu-harness keys --connections 500" },
	{ "e2ee", "", "Measure a device's CPU time per encrypted message", RUN(bench_e2ee),
	  .options = "seconds bytes stall" CLUSTER_OPTIONS,
	  .description =
		  "Distinguishes the first message of a session, the first after a change "
		  "of direction, and later ones. The servers need registration.provider = log.",
	  .example = "quipu-harness e2ee --bytes 1024" },
	{ "group-open", "", "Measure opening a full group on a newly linked device",
	  RUN(bench_group_open), .options = "changes only stall" CLUSTER_OPTIONS,
	  .description = "Runs two parts, which --only can select: \"populate\" creates a group of "
			 "1,024 members, and needs servers without rate limits and with "
			 "registration.provider = log. \"open\" links a device to one member, and "
			 "waits until it has verified all changes. The devices stay under --data.",
	  .example = "quipu-harness group-open --changes 1000" },
	{ "group-send", "", "Measure a device's CPU time per group message", RUN(bench_group_send),
	  .options = "accounts stall" CLUSTER_OPTIONS,
	  .description = "The group has 1,024 members by default. The servers need "
			 "registration.provider = log.",
	  .example = "quipu-harness group-send --connections 100" },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-harness",
	.summary = "Test and measure a running Quipu cluster",
	.description = "The commands create accounts, and some of them kill nodes, so use a "
		       "disposable cluster. \"make bench\" starts one and supplies the options.",
	.exit_status = "0 The run succeeded.\n"
		       "1 The run failed, or one of its checks did.\n"
		       "2 The command line is invalid.",
	.options = options,
	.commands = commands,
};

/* Returns the values that a command accepts for --only. */
static const char *const *parts_of(command_fn run)
{
	static const char *const media[] = { "large", "parallel", "memory", NULL };
	static const char *const push[] = { "latency", "backlog", "populate", NULL };
	static const char *const failover[] = { "kill", "stop", NULL };
	static const char *const group_open[] = { "populate", "open", NULL };

	if (run == bench_group_open)
		return group_open;
	if (run == bench_failover)
		return failover;
	if (run == bench_media)
		return media;
	if (run == bench_push)
		return push;
	return NULL;
}

/* Several commands open thousands of connections. */
static void raise_file_limit(void)
{
	struct rlimit files;

	if (getrlimit(RLIMIT_NOFILE, &files))
		return;
	files.rlim_cur = files.rlim_max;
	setrlimit(RLIMIT_NOFILE, &files);
}

int main(int argc, char **argv)
{
	struct harness_options o = {
		.common = options_default, .seed = 1, .groups = 200, .changes = 10000
	};
	struct cli_call call;
	command_fn run;
	struct err e;

	process_init();
	call = cli_parse(&program, argc, argv, &o);
	run = (command_fn)call.command->handler;
	o.common.file = call.argv[0];
	if (!o.common.seconds)
		o.common.seconds = run == bench_abuse ? SECONDS_PER_ATTACK : BENCH_SECONDS_DEFAULT;
	if (options_validate(&o.common, parts_of(run), &e))
		return cli_usage_error("%s", e.msg);
	setenv("no_proxy", "*", 1); /* HTTP requests take the same route as the generated load */
	signal(SIGPIPE, SIG_IGN);
	raise_file_limit();
	return run(&o);
}
