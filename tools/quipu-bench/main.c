/* quipu-bench: benchmarks for a running Quipu cluster. This file defines the command line. The
 * other files in this directory are the commands, and generator/ has the load generator. */
#include "base/os/process.h"
#include "tools/lib/cli.h"
#include "tools/quipu-bench/commands.h"

#include <signal.h>
#include <stdlib.h>

typedef int (*command_fn)(const struct options *o);

#define RUN(fn) CLI_HANDLER(command_fn, fn)
#define STRING(field) CLI_STRING(struct options, field)
#define NUMBER(field, min, max) CLI_NUMBER(struct options, field, min, max)

static const struct cli_option options[] = {
#include "tools/quipu-bench/generator/options.tbl"
	{ "ca", 0, "FILE",
	  "Connect with TLS. The gateways need certificates for their IP addresses from this CA.",
	  STRING(ca) },
	{ "warmup", 0, "MS", "Duration of the load before the measurement. Default: 1000.",
	  NUMBER(warmup_ms, 0, 3600000) },
	{ "rate", 0, "N",
	  "Send N messages per second on a fixed schedule, and measure latency from the scheduled "
	  "time. Default: send as fast as acks arrive.",
	  NUMBER(rate, 1, 10000000) },
	{ "recipients", 0, "FILE",
	  "Send to random accounts from FILE, which the populate command wrote.",
	  STRING(recipients) },
	{ "accounts", 0, "N", "Number of accounts. Default: 1000.",
	  NUMBER(devices, 1, BENCH_MESSAGES_MAX), .id = "population" },
	{ "restart", 0, "COMMAND",
	  "Finally run this shell command, which must restart all gateways, and measure the time "
	  "until every device has reconnected.",
	  STRING(restart) },
	{ "inbox-file", 0, "FILE",
	  "Save the description of the filled inbox in FILE, or load it from there.",
	  STRING(inbox_file) },
	{ "procs", 0, "N",
	  "Use at least N client processes. Default: as the open file limit requires.",
	  NUMBER(procs, 1, 64) },
	{ 0 },
};

static const struct cli_command commands[] = {
	{ "publish", "", "Measure the throughput and latency of durable acks", RUN(bench_publish),
	  .options = "seconds warmup inflight rate bytes connections recipients "
		     "window ca" CLUSTER_OPTIONS,
	  .description = "The recipients are offline. Without --inflight, --rate and "
			 "--bytes, runs with 1 and 1,024 messages in flight, and with bodies of "
			 "256 and 1,024 bytes.",
	  .example = "quipu-bench publish --inflight 1024 --bytes 256" },
	{ "populate", "FILE", "Create many accounts for the publish command", RUN(bench_populate),
	  .options = "population" CLUSTER_OPTIONS,
	  .description = "Each account has one device and no keys. FILE receives the account IDs, "
			 "8 bytes each.",
	  .example = "quipu-bench populate --accounts 1000000 recipients" },
	{ "delivery", "", "Measure the latency from sender to recipient", RUN(bench_delivery),
	  .options = "seconds warmup bytes connections window ca" CLUSTER_OPTIONS,
	  .description = "Pairs of devices reply to each other. By default, runs with 1 pair and "
			 "with 100 pairs.",
	  .example = "quipu-bench delivery --connections 20" },
	{ "chat", "", "Measure many online users messaging each other", RUN(bench_chat),
	  .options = "seconds warmup rate bytes accounts window ca" CLUSTER_OPTIONS,
	  .description = "Each user has one message in flight. The default is 1,000 users.",
	  .example = "quipu-bench chat --connections 5000" },
	{ "groups", "", "Measure fan-out in a large group", RUN(bench_groups),
	  .options = "seconds inflight bytes connections only window" CLUSTER_OPTIONS,
	  .description = "--connections sets the number of members, 1,024 by default. With "
			 "\"--only append\", only the senders are online, which measures just the "
			 "writes to the members' inboxes.",
	  .example = "quipu-bench groups --connections 256" },
	{ "sync", "", "Measure how fast a device reads a full inbox", RUN(bench_sync),
	  .options = "messages bytes only inbox-file stall window" CLUSTER_OPTIONS,
	  .description = "Runs three parts, which --only can select: \"fill\" sends the messages "
			 "(100,000 by default), \"stream\" receives them as live deliveries, and "
			 "\"page\" fetches them with sync requests.",
	  .example = "quipu-bench sync --messages 20000" },
	{ "idle", "", "Measure the memory and CPU cost of idle connections", RUN(bench_idle),
	  .options = "seconds connections procs restart window ca" CLUSTER_OPTIONS,
	  .description = "Use freshly started servers. The default is 15,000 connections.",
	  .example = "quipu-bench idle --connections 5000" },
	{ 0 },
};

static const struct cli_program program = {
	.name = "quipu-bench",
	.summary = "Benchmark a running Quipu cluster",
	.description = "The commands create accounts, so use a disposable cluster. "
		       "\"make bench\" starts one and supplies the options.",
	.exit_status = "0 The run succeeded.\n"
		       "1 The run failed, or one of its checks did.\n"
		       "2 The command line is invalid.",
	.options = options,
	.commands = commands,
};

/* Returns the values that a command accepts for --only. */
static const char *const *parts_of(command_fn run)
{
	static const char *const groups[] = { "append", NULL };
	static const char *const sync[] = { "fill", "stream", "page", NULL };

	if (run == bench_groups)
		return groups;
	if (run == bench_sync)
		return sync;
	return NULL;
}

int main(int argc, char **argv)
{
	struct options o = options_default;
	struct cli_call call;
	command_fn run;
	struct err e;

	process_init();
	call = cli_parse(&program, argc, argv, &o);
	run = (command_fn)call.command->handler;
	o.file = call.argv[0];
	if (!o.seconds)
		o.seconds = BENCH_SECONDS_DEFAULT;
	if (options_validate(&o, parts_of(run), &e))
		return cli_usage_error("%s", e.msg);
	setenv("no_proxy", "*", 1); /* HTTP requests take the same route as the generated load */
	signal(SIGPIPE, SIG_IGN);
	return run(&o);
}
