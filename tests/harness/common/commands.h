/* The options and commands of quipu-harness, which tests/harness/main.c describes. */
#ifndef QUIPU_TESTS_HARNESS_COMMON_COMMANDS_H
#define QUIPU_TESTS_HARNESS_COMMON_COMMANDS_H

#include "tools/quipu-bench/generator/options.h"

struct harness_options {
	struct options common;	 /* must be first, for the offsets in options.tbl */
	unsigned seed;		 /* for generated data */
	const char *ready_file;	 /* created when sending or capturing starts */
	const char *acks_file;	 /* corpus: receives the acknowledged messages */
	const char *paths;	 /* search: list of files and directories */
	const char *tls_dir;	 /* push: key and certificate of the mock provider */
	const char *plot, *csv;	 /* soak: output files */
	unsigned minutes, ttl_s; /* soak: duration and retention time */
	unsigned port, grace_ms; /* push: mock provider's port; servers' grace period */
	bool json_frames;	 /* flood: use the JSON subprotocol */
	bool encrypted;		 /* corpus: use end-to-end encryption */
	unsigned groups;	 /* corpus --encrypted: number of groups */
	unsigned accounts;	 /* messenger: size of the population */
	unsigned stored;	 /* client: size of the large history */
	unsigned changes;	 /* group-open: length of the history */
	unsigned every;		 /* corpus: use every Nth message */
	unsigned rounds;	 /* failover: number of node restarts */
	unsigned size_mib;	 /* amount of data to write */
};

/* Each command returns an exit status. */
int bench_corpus(const struct harness_options *o);
int bench_search(const struct harness_options *o);
int bench_tap(const struct harness_options *o);
int bench_abuse(const struct harness_options *o);
int bench_soak(const struct harness_options *o);
int bench_flood(const struct harness_options *o);
int bench_messenger(const struct harness_options *o);
int bench_messenger_model(const struct harness_options *o);
int bench_media(const struct harness_options *o);
int bench_push(const struct harness_options *o);
int bench_failover(const struct harness_options *o);
int bench_catchup(const struct harness_options *o);
int bench_client(const struct harness_options *o);
int bench_open(const struct harness_options *o);
int bench_history(const struct harness_options *o);
int bench_keys(const struct harness_options *o);
int bench_e2ee(const struct harness_options *o);
int bench_group_open(const struct harness_options *o);
int bench_group_send(const struct harness_options *o);

#endif
