/* Devices that run libquipu on one event loop, through its public API only.
 *
 * The pool registers phone numbers and links devices as an application would. The servers must
 * run with registration.provider = log, so that the verification codes can be read from their
 * data directories. A pool must be used by one thread at a time. Functions that return int
 * return 0 or an ERR_* code. */
#ifndef QUIPU_TESTS_HARNESS_COMMON_DEVICE_POOL_H
#define QUIPU_TESTS_HARNESS_COMMON_DEVICE_POOL_H

#include "client/quipu.h"
#include "tools/quipu-bench/generator/options.h"

#include <uv.h>

struct pool_device {
	struct device_pool *pool;
	struct quipu *q; /* NULL while the device is closed */
	uint64_t account;
	uint32_t number; /* within its account */
	bool online, was_online;
};

struct device_pool {
	/* Set by the caller before pool_open(). */
	const struct options *o;
	size_t n;	       /* number of devices */
	const char *gateways;  /* comma-separated list of host:port; NULL for o->gateways */
	const char *directory; /* device i is stored in DIRECTORY/i; NULL keeps all in memory */
	void (*on_event)(void *arg, size_t i, const struct quipu_event *event); /* optional */
	void *arg;

	/* Read-only for the caller. */
	struct pool_device *devices;
	uv_loop_t loop;
	size_t online;	   /* devices in QUIPU_STATE_ONLINE */
	uint64_t received; /* decrypted texts from other devices */
	uint64_t sent;	   /* texts that the server has acknowledged */
	/* Messages that were rejected, undecryptable, unsupported or lost in a gap. */
	uint64_t faults;
	uint64_t reconnects;
	char last_error[400];

	/* Private. */
	uv_timer_t timer;
	char *urls[QUIPU_GATEWAYS_MAX];
	unsigned n_urls;
};

void pool_open(struct device_pool *pool);
/* Closes all devices. Accepts a zeroed pool that was never opened. */
void pool_close(struct device_pool *pool);

/* Opens device `i` without connecting it, and creates it if necessary. */
int pool_open_device(struct device_pool *pool, size_t i, struct err *e);
void pool_close_device(struct device_pool *pool, size_t i);

/* Sets up `accounts` accounts and waits until their devices are online. Account k has
 * devices[k] consecutive devices, or one if `devices` is NULL. */
int pool_register(struct device_pool *pool, const uint8_t *devices, size_t accounts, struct err *e);

/* Links device `i` of `pool` to the account of `primary`. Runs the event loop of `pool`, and that
 * of the primary device, until the new device can send. */
int pool_link(struct device_pool *pool, size_t i, struct pool_device *primary, struct err *e);

/* Queues a text. `id` may be NULL. */
int pool_send(struct device_pool *pool, size_t i, uint64_t to, const void *text, size_t size,
	      uint64_t *id, struct err *e);

/* Runs one iteration of the event loop, waiting at most `ms` milliseconds. */
void pool_poll(struct device_pool *pool, unsigned ms);

/* Runs the event loop until *counter reaches `goal`. Fails after a fault, or if the counter has
 * not changed for --stall seconds. `what` names the counted things in the error. */
int pool_wait(struct device_pool *pool, const uint64_t *counter, uint64_t goal, const char *what,
	      struct err *e);

/* Runs the event loop until an operation has finished, for at most --stall seconds. */
int pool_wait_op(struct device_pool *pool, size_t i, struct quipu_op *op, struct err *e);

/* Returns 0 if `status` is QUIPU_OK, and otherwise copies the library's error to `e`. */
int pool_check(int status, const struct quipu_error *error, struct err *e);

#endif
