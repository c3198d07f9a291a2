/* A pool of devices that run the real client library: engine, end-to-end encryption and key
 * store. To fit thousands in one process, their stores are in memory and their key directory
 * requests share connections.
 *
 * The pool is single-threaded. Functions that return int return 0 or an ERR_* code. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_E2EE_DEVICES_H
#define QUIPU_TOOLS_QUIPU_BENCH_E2EE_DEVICES_H

#include "tools/quipu-bench/registration.h"

#include <stdbool.h>

struct e2ee_pool;
struct vault;

/* A text message that a device has received and decrypted. */
struct received_text {
	uint64_t from, group; /* sender's account; group ID, or 0 */
	uint64_t n, lamport;  /* inbox sequence number; Lamport timestamp */
	uint32_t device;      /* the sender's device number */
	const uint8_t *mid;   /* message ID, 16 bytes */
	const uint8_t *text;  /* valid only during the callback */
	size_t len;
};

struct e2ee_pool_config {
	const char *gateways;	   /* comma-separated list of host:port */
	size_t n;		   /* maximum number of devices */
	const struct vault *vault; /* encrypts the stores of all devices */
	/* Called when device `i` decrypts a text. Callbacks may call only e2ee_pool_send(). */
	void (*text)(void *arg, size_t i, const struct received_text *t);
	/* Called when a send has completed. `problem` is NULL if it was acknowledged. */
	void (*settled)(void *arg, size_t i, const uint8_t mid[16], const char *problem);
	/* Called when a group change has completed. `problem` is NULL on success. */
	void (*group)(void *arg, size_t i, uint64_t group, const char *problem);
	void *arg;
};

struct e2ee_pool_stats {
	size_t live;  /* devices that are connected and have read their whole inbox */
	size_t ready; /* devices that have published their keys */
	/* Sums of the devices' struct messenger_counts. */
	uint64_t decrypted, unreadable, retries, resets, invalid;
	uint64_t plain; /* unencrypted records, excluding server events */
	uint64_t lost;	/* records delivered as undecryptable */
	size_t waiting; /* envelopes waiting for keys */
	uint64_t reconnects, key_requests;
	char last_error[160];
};

/* Creates an empty pool. Call e2ee_pool_close() even after an error. */
int e2ee_pool_open(struct e2ee_pool **out, const struct e2ee_pool_config *cfg, struct err *e);

/* Starts device `i` and connects it. `registered` must outlive the pool. */
int e2ee_pool_add(struct e2ee_pool *pool, size_t i, struct registered_device *registered,
		  struct err *e);

/* Makes device `i` create a group of its own account and `n` others. */
int e2ee_pool_create_group(struct e2ee_pool *pool, size_t i, uint64_t group,
			   const uint64_t *accounts, unsigned n, struct err *e);

/* Queues an encrypted text from device `i` to `to`, an account or a group. */
int e2ee_pool_send(struct e2ee_pool *pool, size_t i, uint64_t to, const uint8_t mid[16],
		   const void *text, size_t len, struct err *e);

/* Runs one iteration of the event loop, waiting at most `ms` milliseconds. */
void e2ee_pool_poll(struct e2ee_pool *pool, unsigned ms);

/* Sums the statistics of all devices into *stats. */
void e2ee_pool_get_stats(const struct e2ee_pool *pool, struct e2ee_pool_stats *stats);

/* Disconnects all devices and frees the pool, which may be NULL. */
void e2ee_pool_close(struct e2ee_pool *pool);

#endif
