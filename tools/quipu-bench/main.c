/* quipu-bench: load generator and benchmarks for running Quipu servers. This file defines the
 * command line. The commands are implemented in tools/quipu-bench/commands/. */
#include "base/alloc.h"
#include "base/os/process.h"
#include "client/delivery/upgrade.h"
#include "tools/lib/cli.h"
#include "tools/quipu-bench/bench.h"

#include <signal.h>
#include <stdlib.h>
#include <string.h>

#define SECONDS_DEFAULT 10
#define SECONDS_PER_ATTACK 15
#define CONNECTIONS_MAX 200000

typedef int (*command_fn)(const struct options *o);

#define RUN(fn) CLI_HANDLER(command_fn, fn)
#define FLAG(field) CLI_FLAG(struct options, field)
#define STRING(field) CLI_STRING(struct options, field)
#define NUMBER(field, min, max) CLI_NUMBER(struct options, field, min, max)

static const struct cli_option options[] = {
	{ "json", 'j', NULL, "Print each result as one line of JSON.", FLAG(json), .global = true },
	{ "quiet", 'q', NULL, "Do not print progress messages.", FLAG(quiet), .global = true },
	{ "label", 0, "TEXT", "Include TEXT in each result.", STRING(label), .global = true },

	{ "gateway", 'g', "HOST:PORT,...", "Gateway addresses. Default: 127.0.0.1:8080.",
	  STRING(gateways) },
	{ "ca", 0, "FILE",
	  "Connect with TLS. The gateways need certificates for their IP addresses from this CA.",
	  STRING(ca) },
	{ "admin", 'a', "SOCKET,...",
	  "Admin sockets of all nodes, in node ID order. Default: data/admin.sock.",
	  STRING(admins) },
	{ "token-key", 'k', "FILE", "The cluster's token signing key. Default: data/token.key.",
	  STRING(token_key) },
	{ "data", 'd', "DIR", "Directory in which to measure disk latency. Default: data.",
	  STRING(data) },
	{ "pids", 0, "PID,...",
	  "Server processes to monitor. Default: those that serve the admin sockets.",
	  STRING(pids) },
	{ "window", 'w', "N", "Receive window of each device, in messages. Default: 1024.",
	  NUMBER(window, 1, 1024) },

	{ "seconds", 't', "N",
	  "Duration of each measurement, in seconds. Most benchmarks default to 10.",
	  NUMBER(seconds, 1, 86400) },
	{ "warmup", 0, "MS", "Duration of the load before the measurement. Default: 1000.",
	  NUMBER(warmup_ms, 0, 3600000) },
	{ "connections", 'c', "N", "Number of client connections.",
	  NUMBER(connections, 1, CONNECTIONS_MAX) },
	{ "connections", 'c', "N", "Number of accounts, each with one device.",
	  NUMBER(connections, 2, CONNECTIONS_MAX), .id = "accounts" },
	{ "inflight", 'n', "N", "Total number of messages in flight.", NUMBER(inflight, 1, 65536) },
	{ "bytes", 'b', "N", "Size of each message body, in bytes. Most benchmarks default to 256.",
	  NUMBER(bytes, 1, 61440) },
	{ "messages", 'm', "N", "Number of messages.", NUMBER(messages, 1, BENCH_MESSAGES_MAX) },
	{ "stored", 0, "N", "Number of messages in the large history. Default: 1000000.",
	  NUMBER(stored, 1, BENCH_MESSAGES_MAX) },
	{ "rate", 0, "N", "Messages to send per second.", NUMBER(rate, 0, 10000000) },
	{ "rate", 0, "N",
	  "Send N messages per second on a fixed schedule, and measure latency from the scheduled "
	  "time. Default: send as fast as acks arrive.",
	  NUMBER(rate, 1, 10000000), .id = "offered-rate" },
	{ "recipients", 0, "FILE",
	  "Send to random accounts from FILE, which the populate command wrote.",
	  STRING(recipients) },
	{ "accounts", 0, "N", "Number of accounts. Default: 1000.",
	  NUMBER(devices, 1, BENCH_MESSAGES_MAX), .id = "population" },
	{ "only", 0, "PART",
	  "Run only one part of the benchmark. The command's description names the parts.",
	  STRING(only) },
	{ "seed", 0, "N", "Seed for generated data. Default: 1.", NUMBER(seed, 0, UINT32_MAX) },
	{ "stall", 0, "SECONDS", "Fail after this long without progress. Default: 60.",
	  NUMBER(stall_s, 0, 86400) },
	{ "restart", 0, "COMMAND",
	  "Shell command that starts a node. The node ID is appended. Required.", STRING(restart) },
	{ "restart", 0, "COMMAND",
	  "Finally run this shell command, which must restart all gateways, and measure the time "
	  "until every device has reconnected.",
	  STRING(restart), .id = "restart-gateways" },

	{ "inbox-file", 0, "FILE",
	  "Save the description of the filled inbox in FILE, or load it from there.",
	  STRING(inbox_file) },
	{ "procs", 0, "N",
	  "Use at least N client processes. Default: as the open file limit requires.",
	  NUMBER(procs, 1, 64) },
	{ "size", 0, "MIB", "Amount of data to write, in MiB. Default: 1024.",
	  NUMBER(size_mib, 1, 1u << 20) },
	{ "rounds", 0, "N", "Number of node restarts in each part. Default: 10.",
	  NUMBER(rounds, 1, 100000) },
	{ "minutes", 0, "N", "Duration of the run. Overrides --seconds.",
	  NUMBER(minutes, 1, 100000) },
	{ "ttl", 0, "SECONDS", "Set the cluster's retention time before the run.",
	  NUMBER(ttl_s, 1, 30 * 86400) },
	{ "csv", 0, "FILE", "Write the samples to FILE as CSV.", STRING(csv) },
	{ "plot", 0, "FILE", "Plot the samples in FILE as SVG.", STRING(plot) },
	{ "devices", 0, "N",
	  "Number of offline devices with a pending notification. Default: 100000.",
	  NUMBER(devices, 1, BENCH_MESSAGES_MAX) },
	{ "tls-dir", 0, "DIR", "Directory with the mock provider's tls.key and ca.pem. Required.",
	  STRING(tls_dir) },
	{ "port", 0, "PORT", "Port of the mock provider. Required.", NUMBER(port, 1, 65535) },
	{ "grace", 0, "MS",
	  "The node's push.grace_ms setting. This intended delay is subtracted from the latency.",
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
	{ "pids", 0, "PID,...", "Processes whose memory to search.", STRING(pids),
	  .id = "search-pids" },
	{ 0 },
};

/* Options that locate the cluster, and options that select the messages of a corpus. */
#define CLUSTER " gateway admin token-key data pids"
#define CORPUS " messages every seed"

static const struct cli_command commands[] = {
	{ "publish", "", "Measure the throughput and latency of durable acks", RUN(bench_publish),
	  .section = "Performance",
	  .options = "seconds warmup inflight offered-rate bytes connections recipients "
		     "window ca" CLUSTER,
	  .description = "The recipients are offline. Without --inflight, --rate and "
			 "--bytes, runs with 1 and 1,024 messages in flight, and with bodies of "
			 "256 and 1,024 bytes.",
	  .example = "quipu-bench publish --inflight 1024 --bytes 256" },
	{ "flood", "", "Measure the throughput of a server that shares its CPUs with the client",
	  RUN(bench_flood), .options = "seconds bytes connections json-frames" CLUSTER,
	  .description = "Like publish, but sends prepared frames and measures no latency, "
			 "which costs the client much less CPU time. "
			 "Each of 256 connections has 32 messages in flight.",
	  .example = "quipu-bench flood --json-frames" },
	{ "populate", "FILE", "Create many accounts for the publish command", RUN(bench_populate),
	  .options = "population" CLUSTER,
	  .description = "Each account has one device and no keys. FILE receives the account IDs, "
			 "8 bytes each.",
	  .example = "quipu-bench populate --accounts 1000000 recipients" },
	{ "delivery", "", "Measure the latency from sender to recipient", RUN(bench_delivery),
	  .options = "seconds warmup bytes connections window ca" CLUSTER,
	  .description = "Pairs of devices reply to each other. By default, runs with 1 pair and "
			 "with 100 pairs.",
	  .example = "quipu-bench delivery --connections 20" },
	{ "chat", "", "Measure many online users messaging each other", RUN(bench_chat),
	  .options = "seconds warmup offered-rate bytes accounts window ca" CLUSTER,
	  .description = "Each user has one message in flight. The default is 1,000 users.",
	  .example = "quipu-bench chat --connections 5000" },
	{ "groups", "", "Measure fan-out in a large group", RUN(bench_groups),
	  .options = "seconds inflight bytes connections only window" CLUSTER,
	  .description = "--connections sets the number of members, 1,024 by default. With "
			 "\"--only append\", only the senders are online, which measures just the "
			 "writes to the members' inboxes.",
	  .example = "quipu-bench groups --connections 256" },
	{ "sync", "", "Measure how fast a device reads a full inbox", RUN(bench_sync),
	  .options = "messages bytes only inbox-file stall window" CLUSTER,
	  .description = "Runs three parts, which --only can select: \"fill\" sends the messages "
			 "(100,000 by default), \"stream\" receives them as live deliveries, and "
			 "\"page\" fetches them with sync requests.",
	  .example = "quipu-bench sync --messages 20000" },
	{ "idle", "", "Measure the memory and CPU cost of idle connections", RUN(bench_idle),
	  .options = "seconds connections procs restart-gateways window ca" CLUSTER,
	  .description = "Use freshly started servers. The default is 15,000 connections.",
	  .example = "quipu-bench idle --connections 5000" },
	{ "media", "", "Compare file transfer throughput with nginx", RUN(bench_media),
	  .options = "only size connections seed" CLUSTER,
	  .description =
		  "Runs three parts, which --only can select: \"large\" transfers one file "
		  "of --size MiB, \"parallel\" transfers eight files at once, and \"memory\" "
		  "measures the server's memory per upload in progress (200 uploads, or "
		  "--connections). Requires nginx.",
	  .example = "quipu-bench media --only large --size 256" },
	{ "push", "CONFIG", "Measure push notifications against a mock APNs", RUN(bench_push),
	  .options = "only devices tls-dir port grace restart stall" CLUSTER,
	  .description =
		  "CONFIG is the configuration file of a single node. Runs two parts, "
		  "which --only can select: \"latency\" measures the delay from a message to "
		  "its notification, and \"backlog\" the throughput when the node starts "
		  "with many pending notifications. \"--only populate\" only creates the "
		  "pending notifications and measures nothing. Requires nghttpd.",
	  .example = "quipu-bench push --tls-dir tls --port 8443 --restart ./start quipud.conf" },

	{ "client", "[CORPUS]", "Measure the client library against its targets", RUN(bench_client),
	  .section = "Client library", .options = "messages stored seconds stall seed" CLUSTER,
	  .description =
		  "Uses devices on disk, in a temporary directory under --data, and texts "
		  "from CORPUS (see the corpus command). --messages sets the size of the "
		  "backlog that is sent, received, searched and transferred to a linked "
		  "device, at most and by default 100,000. An idle device is observed "
		  "throughout the "
		  "run, and for at least --seconds. A missed target is reported, but does "
		  "not change the exit status. The servers need registration.provider = log.",
	  .example = "quipu-bench client --messages 10000 --stored 50000 sms.tsv.gz" },
	{ "open", "DIRECTORY", "Measure opening a device and reading its last messages",
	  RUN(bench_open),
	  .description = "Lists the conversations and reads the last 50 messages of the first one. "
			 "Needs no server.",
	  .example = "quipu-bench open data/users/alice" },
	{ "history", "[CORPUS]", "Create a device with many conversations", RUN(bench_history),
	  .options = "messages accounts stall seed" CLUSTER,
	  .description = "Exchanges --messages texts (100,000 by default) with --connections "
			 "temporary accounts (500 by default), and leaves the device in history/0 "
			 "under --data. The servers need registration.provider = log.",
	  .example = "quipu-bench history --messages 5000 --connections 50 sms.tsv.gz" },
	{ "keys", "", "Measure registration and session setup", RUN(bench_keys),
	  .options = "accounts stall" CLUSTER,
	  .description = "The servers need registration.provider = log. The default is 200 "
			 "accounts.",
	  .example = "quipu-bench keys --connections 500" },
	{ "e2ee", "", "Measure a device's CPU time per encrypted message", RUN(bench_e2ee),
	  .options = "seconds bytes stall" CLUSTER,
	  .description =
		  "Distinguishes the first message of a session, the first after a change "
		  "of direction, and later ones. The servers need registration.provider = log.",
	  .example = "quipu-bench e2ee --bytes 1024" },

	{ "failover", "", "Measure recovery after a node is killed or stopped", RUN(bench_failover),
	  .section = "Resilience", .options = "restart only rounds rate connections window" CLUSTER,
	  .description = "Runs two parts, which --only can select: \"kill\" sends SIGKILL to one "
			 "node after another, and \"stop\" sends SIGTERM. By default, 96 devices "
			 "send a total of 1,000 messages per second. Requires at least three "
			 "nodes.",
	  .example = "quipu-bench failover -g $GATEWAYS -a $SOCKETS --restart ./start" },
	{ "catchup", "", "Measure how fast a lagging node catches up", RUN(bench_catchup),
	  .options = "restart size rate connections stall window" CLUSTER,
	  .description = "Kills the last node, writes data, and then restarts that node. By "
			 "default, 64 devices send a total of 400 messages per second meanwhile. "
			 "Requires at least three nodes.",
	  .example = "quipu-bench catchup -g $GATEWAYS -a $SOCKETS --restart ./start" },
	{ "soak", "", "Track disk and memory use under a steady load", RUN(bench_soak),
	  .options = "seconds minutes rate bytes connections ttl csv plot window" CLUSTER,
	  .description = "By default, 32 devices send a total of 200 messages of 512 bytes per "
			 "second.",
	  .example = "quipu-bench soak --minutes 60 --ttl 60 --plot soak.svg" },
	{ "abuse", "", "Check that attacks do not affect other accounts", RUN(bench_abuse),
	  .options = "seconds only window" CLUSTER,
	  .description = "Runs a series of denial-of-service attacks while other accounts send "
			 "messages, and fails if those see errors or high latency. --only selects "
			 "one attack; docs/internals/threat-model.md lists them. Each lasts 15 "
			 "seconds by default.",
	  .example = "quipu-bench abuse --only forged-tokens" },

	{ "corpus", "[CORPUS]", "Verify exactly-once, ordered delivery of a set of messages",
	  RUN(bench_corpus), .section = "Correctness",
	  .options = "encrypted groups rate inflight ready-file acks stall window" CORPUS CLUSTER,
	  .description = "CORPUS is a tab-separated file, optionally gzipped, with the columns "
			 "id, from, to, time and text. Without it, synthetic messages are used. "
			 "In an unencrypted run, deleting the --ready-file lifts the --rate limit.",
	  .example = "quipu-bench corpus --encrypted sms.tsv.gz" },
	{ "search", "[CORPUS]", "Search server files and memory for plaintext", RUN(bench_search),
	  .options = "paths search-pids" CORPUS,
	  .description = "Run it after \"quipu-bench corpus --encrypted\", with the same CORPUS "
			 "file, --messages, --every and --seed. Fails if it finds a fragment of "
			 "any of those messages.",
	  .example = "quipu-bench search --paths data sms.tsv.gz" },
	{ "tap", "[CORPUS]", "Search loopback traffic for plaintext", RUN(bench_tap),
	  .options = "gateway ready-file" CORPUS,
	  .description = "Run it during \"quipu-bench corpus --encrypted\", with the same CORPUS "
			 "file. Captures traffic on the --gateway ports until it is interrupted, "
			 "and fails if it finds a fragment of any of those messages. Requires "
			 "root.",
	  .example = "quipu-bench tap --gateway 127.0.0.1:8080 sms.tsv.gz" },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-bench",
	.summary = "Benchmark and stress-test a running Quipu cluster",
	.description = "The commands create accounts, and some of them kill nodes, so use a "
		       "disposable cluster. \"make bench\" starts one and supplies the options.",
	.exit_status = "0 The run succeeded.\n"
		       "1 The run failed, or one of its checks did.\n"
		       "2 The command line is invalid.",
	.options = options,
	.commands = commands,
};

static int validate_addresses(const struct options *o, struct err *e)
{
	char *list, *save, *item;
	struct gateway_url u;
	int rv = 0;

	if (!o->admins[strspn(o->admins, ",")])
		return err_set(e, ERR_CONFIG, "--admin requires at least one socket");
	if (!o->gateways[strspn(o->gateways, ",")])
		return err_set(e, ERR_CONFIG, "--gateway requires at least one address");
	list = xstrdup(o->gateways);
	for (item = strtok_r(list, ",", &save); item && !rv; item = strtok_r(NULL, ",", &save)) {
		char *url = xasprintf("%s%s", strncmp(item, "ws://", 5) ? "ws://" : "", item);

		rv = gateway_url_parse(&u, url, e);
		if (!rv && *u.prefix) /* the load generators connect directly */
			rv = err_set(e, ERR_CONFIG, "invalid address %s: a path is not allowed",
				     item);
		free(url);
	}
	free(list);
	return rv ? err_wrap(e, "--gateway") : 0;
}

/* Checks --only against the parts of the benchmark. `abuse` checks its own list of attacks. */
static bool has_part(command_fn run, const char *name)
{
	static const struct {
		command_fn run;
		const char *name;
	} parts[] = {
		{ bench_groups, "append" }, { bench_sync, "fill" },	{ bench_sync, "stream" },
		{ bench_sync, "page" },	    { bench_media, "large" },	{ bench_media, "parallel" },
		{ bench_media, "memory" },  { bench_push, "latency" },	{ bench_push, "backlog" },
		{ bench_push, "populate" }, { bench_failover, "kill" }, { bench_failover, "stop" },
	};
	size_t i;

	for (i = 0; i < sizeof parts / sizeof parts[0]; i++)
		if (parts[i].run == run && !strcmp(parts[i].name, name))
			return true;
	return run == bench_abuse;
}

int main(int argc, char **argv)
{
	struct options o = { .gateways = "127.0.0.1:8080",
			     .admins = "data/admin.sock",
			     .token_key = "data/token.key",
			     .data = "data",
			     .window = 1024,
			     .warmup_ms = 1000,
			     .seed = 1,
			     .stall_s = 60,
			     .groups = 200 };
	struct cli_call call;
	command_fn run;
	struct err e;

	process_init();
	call = cli_parse(&program, argc, argv, &o);
	run = (command_fn)call.command->handler;
	o.file = call.argv[0];
	if (!o.seconds)
		o.seconds = run == bench_abuse ? SECONDS_PER_ATTACK : SECONDS_DEFAULT;
	if (o.only && !has_part(run, o.only))
		return cli_usage_error("--only: this benchmark has no part \"%s\"", o.only);
	if (validate_addresses(&o, &e))
		return cli_usage_error("%s", e.msg);
	signal(SIGPIPE, SIG_IGN);
	return run(&o);
}
