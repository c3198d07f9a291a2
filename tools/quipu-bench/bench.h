/* Facilities shared by the commands of quipu-bench: options, test accounts, server monitoring
 * and result reports. Functions that take a `struct err` and return int return 0 or an ERR_*
 * code. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_BENCH_H
#define QUIPU_TOOLS_QUIPU_BENCH_BENCH_H

#include "base/err.h"
#include "base/server/hist.h"
#include "tools/quipu-bench/fleet.h"

#include <jansson.h>
#include <pthread.h>
#include <stdatomic.h>
#include <stdio.h>
#include <sys/types.h>

#define BENCH_MESSAGES_MAX 100000000

#define SERVERS_MAX 16
#define DISK_SAMPLES 100 /* syncs per measurement of the disk's latency */
#define TOKEN_TTL_BENCH_S (7 * 86400)

/* Parsed command-line options, documented in main.c. For most numbers, 0 selects the command's
 * default. Lists are comma-separated. */
struct options {
	const char *gateways;	 /* list of host:port */
	const char *admins;	 /* list of admin socket paths */
	const char *pids;	 /* list of server PIDs; if NULL, found through `admins` */
	const char *token_key;	 /* file with the cluster's token signing key */
	const char *ca;		 /* CA of the gateways; NULL to connect without TLS */
	const char *recipients;	 /* publish: file written by `populate` */
	const char *data;	 /* directory in which disk latency is measured */
	const char *file;	 /* the argument: a corpus, configuration file or directory */
	const char *inbox_file;	 /* sync: file that describes a filled inbox */
	const char *only;	 /* run only this part of the command */
	const char *label;	 /* printed with the result */
	const char *ready_file;	 /* created when sending or capturing starts */
	const char *acks_file;	 /* corpus: receives the acknowledged messages */
	const char *paths;	 /* search: list of files and directories */
	const char *tls_dir;	 /* push: key and certificate of the mock provider */
	const char *restart;	 /* shell command; the node ID is appended */
	const char *plot, *csv;	 /* soak: output files */
	unsigned minutes, ttl_s; /* soak: duration and retention time */
	unsigned port, grace_ms; /* push: mock provider's port; servers' grace period */
	unsigned seconds;	 /* duration of each measurement */
	unsigned warmup_ms;	 /* load before the measurement starts */
	unsigned inflight;	 /* unacknowledged messages, across all senders */
	unsigned bytes;		 /* size of a message body */
	unsigned window;	 /* each device's receive window, in messages */
	unsigned connections, messages, seed;
	unsigned stall_s;  /* fail after this long without progress */
	unsigned rate;	   /* messages per second */
	unsigned procs;	   /* idle: minimum number of client processes */
	unsigned rounds;   /* failover: number of node restarts */
	unsigned size_mib; /* media and catchup: amount of data to write */
	unsigned devices;  /* push and populate: number of offline devices */
	bool json, quiet;
	bool json_frames; /* flood: use the JSON subprotocol */
	bool encrypted;	  /* corpus: use end-to-end encryption */
	unsigned groups;  /* corpus --encrypted: number of groups */
	unsigned stored;  /* client: size of the large history */
	unsigned every;	  /* corpus: use every Nth message */
};

/* ---- Test accounts, each with one device ------------------------------------------------- */

struct user {
	uint64_t account;
	uint32_t device, epoch; /* device number, and the device epoch that its token must carry */
	char *token;		/* owned; set to NULL when passed to device_init() */
};
/* Creates `n` accounts through the admin sockets, each with a device and an access token. */
int users_create(const struct options *o, struct user *u, size_t n, struct err *e);

/* Frees the tokens and the array itself. */
void users_free(struct user *u, size_t n);

/* ---- Server monitoring ------------------------------------------------------------------- */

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

/* Sends one JSON request to an admin socket and waits. Returns the response, which the caller
 * owns, or NULL with `e` set. */
json_t *admin_call(const char *path, const char *request, struct err *e);

/* ---- Reports ----------------------------------------------------------------------------- */

struct report {
	json_t *root;
	const struct options *o;
	bool failed;
};

/* Starts a report, to which the following functions add named fields. */
void report_init(struct report *r, const struct options *o, const char *benchmark);
void report_u64(struct report *r, const char *name, uint64_t value);
void report_real(struct report *r, const char *name, double value);
void report_text(struct report *r, const char *name, const char *value);

/* Adds the fields NAME_p50_us, NAME_p90_us, NAME_p99_us, NAME_p999_us and NAME_max_us. */
void report_hist(struct report *r, const char *name, const struct hist *h);

/* Adds the conditions of the run: replicas, shards, sync count, disk latency and server CPU
 * time. CPU time per message is included unless `messages` is 0. */
void report_environment(struct report *r, const struct servers *servers, uint64_t messages);

/* Marks the run as failed. Only the first 20 messages are kept. */
void report_fail(struct report *r, const char *fmt, ...) __attribute__((format(printf, 2, 3)));

/* Prints and frees the report. Returns the exit status: 1 if the run failed, otherwise 0. */
int report_end(struct report *r);

/* Prints a line on stderr, unless --quiet was given. */
void log_progress(const struct options *o, const char *fmt, ...)
	__attribute__((format(printf, 2, 3)));

/* Returns the time since a value of bench_now_us(), and the CPU time of this process. */
double seconds_since(uint64_t begin_us);
uint64_t own_cpu_us(void);

struct stall_detector {
	uint64_t last, progress_us;
};
/* Returns false once `counter` has not changed for --stall seconds. `stall` starts zeroed. */
bool is_progressing(const struct options *o, struct stall_detector *stall, uint64_t counter);

/* Message bodies are slices of one large block of random bytes, the pool. A message's tag, a
 * number chosen by its sender, determines its slice, so recipients need no copy of it. */
#define POOL_BITS 24
#define POOL_BYTES (1u << POOL_BITS)
/* Returns reproducible random bytes from which message bodies of up to `max_body` bytes are
 * taken. The caller frees the pool. */
uint8_t *bench_pool(size_t max_body, uint64_t seed);

/* Returns the body of the message with this tag. Recipients use it to verify deliveries. */
static inline const uint8_t *bench_body(const uint8_t *pool, uint64_t tag)
{
	return pool + (tag * 0x9e3779b97f4a7c15u >> (64 - POOL_BITS));
}

/* ---- Commands; each bench_* function returns an exit status ------------------------------ */

int bench_publish(const struct options *o);
int bench_flood(const struct options *o);
int bench_populate(const struct options *o);
int bench_chat(const struct options *o);
int bench_delivery(const struct options *o);
int bench_sync(const struct options *o);
int bench_idle(const struct options *o);
int bench_groups(const struct options *o);
int bench_corpus(const struct options *o);
struct traffic;

/* Loads the corpus file, or generates messages if there is none. The same options always yield
 * the same messages. */
int traffic_from_options(struct traffic *t, const struct options *o, struct err *e);
int bench_corpus_encrypted(const struct options *o, struct traffic *t);
int bench_search(const struct options *o);
int bench_tap(const struct options *o);
int bench_abuse(const struct options *o);
int bench_soak(const struct options *o);
int bench_failover(const struct options *o);
int bench_catchup(const struct options *o);
int bench_client(const struct options *o);
int bench_open(const struct options *o);
int bench_history(const struct options *o);
int bench_e2ee(const struct options *o);
int bench_keys(const struct options *o);
int bench_media(const struct options *o);
int bench_push(const struct options *o);

#endif
