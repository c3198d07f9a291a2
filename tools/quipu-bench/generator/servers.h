/* Monitors the server processes during a benchmark: CPU time, memory and disk latency. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_SERVERS_H
#define QUIPU_TOOLS_QUIPU_BENCH_GENERATOR_SERVERS_H

#include "base/server/hist.h"
#include "tools/quipu-bench/generator/report.h"

#include <jansson.h>
#include <pthread.h>
#include <stdatomic.h>
#include <sys/types.h>

#define SERVERS_MAX 16
#define DISK_SAMPLES 100 /* syncs per measurement of the disk's latency */

struct server {
	char path[108]; /* admin socket; empty if only the PID is known */
	pid_t pid;
	uint64_t start_time;	  /* process start time, to detect a reused PID */
	uint64_t cpu_us, last_us; /* CPU time since the reset; total at the last sample */
	uint64_t last_syncs;	  /* journal sync count at the reset */
	json_t *status;		  /* last response to the status command, or NULL */
};
struct servers {
	struct server node[SERVERS_MAX];
	unsigned n, replicas, shards;
	unsigned exits;	  /* server processes that have exited */
	struct hist disk; /* latency of a 4 KiB pwrite and fdatasync, in microseconds */
	char disk_error[160];
	bool open;
	int disk_fd;
	bool disk_sampling;
	atomic_bool disk_stop;
	pthread_t disk_thread;
	uint8_t *page;
};

/* Finds the server processes and takes a first measurement of the disk. Call servers_close()
 * even after an error. */
int servers_open(struct servers *servers, const struct options *o, struct err *e);
void servers_close(struct servers *servers);

/* Restarts the accounting of CPU time and journal syncs. */
void servers_reset_counters(struct servers *servers);

/* Updates the CPU totals and detects restarts. Call it regularly if servers are being killed,
 * because the CPU time that a process used after its last sample is lost. */
void servers_sample(struct servers *servers);

/* Returns the CPU time of all servers between the last reset and the last sample. */
uint64_t servers_cpu_us(const struct servers *servers);

/* Sums the resident and the anonymous (heap and stack) memory of all servers, in bytes. */
void servers_memory(const struct servers *servers, uint64_t *rss, uint64_t *anon);

/* Takes `n` samples of the disk's sync latency. Call it while the servers are idle. */
void disk_measure(struct servers *servers, unsigned n);

/* Discards earlier samples, then samples every 10 ms in a thread until disk_sampling_stop(). */
void disk_sampling_start(struct servers *servers);
void disk_sampling_stop(struct servers *servers);

/* Sends one command to an admin socket and waits. Takes ownership of `fields`, an object or NULL.
 * Returns the response, which the caller owns, or NULL with `e` set if the request failed or was
 * rejected. */
json_t *admin_call(const char *path, const char *command, json_t *fields, struct err *e);

/* Adds the conditions of the run: replicas, shards, sync count, disk latency and server CPU
 * time. CPU time per message is included unless `messages` is 0. */
void report_environment(struct report *r, const struct servers *servers, uint64_t messages);

#endif
