/* Registers many accounts concurrently through the public API, including phone verification and
 * device linking (docs/reference/protocol.md).
 *
 * The servers must run with registration.provider = log, so that the verification codes can be
 * read from their data directories. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_REGISTRATION_H
#define QUIPU_TOOLS_QUIPU_BENCH_REGISTRATION_H

#include "base/err.h"
#include "client/store/store_mem.h"

#include <stddef.h>
#include <stdint.h>

#define REGISTRATION_DEVICES_MAX 3

struct vault;

struct registered_device {
	uint64_t account;
	uint32_t device;
	char *token;	      /* a long-lived token from the admin socket */
	struct store_mem mem; /* the device's store; must not be moved in memory */
};

struct registration_config {
	const char *gateways;	   /* comma-separated list of host:port */
	const char *admins;	   /* comma-separated admin sockets, each in its data directory */
	const struct vault *vault; /* encrypts the stores of all devices */
	const uint8_t *devices;	   /* per account, 1 to REGISTRATION_DEVICES_MAX */
	size_t accounts;
	void (*progress)(void *arg, size_t accounts, size_t devices); /* may be NULL */
	void *arg;
};

struct registration_stats {
	double register_s;	 /* time to create all accounts */
	double devices_s;	 /* time to link all devices and publish their keys */
	size_t accounts, linked; /* accounts created; devices linked besides the primary ones */
};

/* Registers the accounts and blocks until done. `registered` has one zeroed element per device,
 * and the devices of an account are consecutive. Returns 0 or an ERR_* code. The caller
 * releases each element in either case. */
int register_accounts(const struct registration_config *cfg, struct registered_device *registered,
		      struct registration_stats *stats, struct err *e);
void registered_device_release(struct registered_device *dev);

#endif
