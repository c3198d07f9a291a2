/* The command-line options of the load generator, which quipu-bench and tests/harness share. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_OPTIONS_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_OPTIONS_H

#include "base/err.h"

#define BENCH_MESSAGES_MAX 100000000
#define BENCH_CONNECTIONS_MAX 200000
#define BENCH_SECONDS_DEFAULT 10

/* The IDs of the options that locate the cluster, for cli_command.options. */
#define CLUSTER_OPTIONS " gateway admin token-key data pids"

/* options.tbl and each program's main.c document the fields. For most numbers, 0 selects the
 * command's default. Lists are comma-separated. */
struct options {
	const char *gateways;	/* list of host:port */
	const char *admins;	/* list of admin socket paths */
	const char *pids;	/* list of server PIDs; if NULL, found through `admins` */
	const char *token_key;	/* file with the cluster's token signing key */
	const char *ca;		/* CA of the gateways; NULL to connect without TLS */
	const char *recipients; /* publish: file written by `populate` */
	const char *data;	/* directory in which disk latency is measured */
	const char *file;	/* the command's argument, or NULL */
	const char *inbox_file; /* sync: file that describes a filled inbox */
	const char *only;	/* run only this part of the command */
	const char *label;	/* printed with the result */
	const char *restart;	/* shell command; the node ID is appended */
	unsigned seconds;	/* duration of each measurement */
	unsigned warmup_ms;	/* load before the measurement starts */
	unsigned inflight;	/* unacknowledged messages, across all senders */
	unsigned bytes;		/* size of a message body */
	unsigned window;	/* each device's receive window, in messages */
	unsigned connections, messages;
	unsigned stall_s; /* fail after this long without progress */
	unsigned rate;	  /* messages per second */
	unsigned procs;	  /* idle: minimum number of client processes */
	unsigned devices; /* number of offline devices */
	bool json, quiet;
};

extern const struct options options_default;

/* Validates the addresses, and that --only names one of `parts`, a list that ends with NULL.
 * If `parts` is NULL, the command checks --only itself. Returns 0 or ERR_CONFIG. */
int options_validate(const struct options *o, const char *const *parts, struct err *e);

#endif
