/* People who join by the front door, many at once: a phone number, the code that was sent
 * to it, an account; then one or two devices more, each let in by the first (docs/reference/protocol.md,
 * Registration and Linking).  What a device of theirs keeps is afterwards in its home.
 *
 * The servers have registration.provider = log: whoever reads their folders gets the codes.
 *
 * Apart from bench.h, whose peers are others than those of client/e2ee/. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_REGISTRATION_H
#define QUIPU_TOOLS_QUIPU_BENCH_REGISTRATION_H

#include "base/err.h"
#include "client/store/store_mem.h"

#include <stddef.h>
#include <stdint.h>

#define JOIN_DEVICES_MAX 3

struct vault;

struct home {
	uint64_t account;
	uint32_t device;
	char *token;	      /* the operator's, good for days: a run may last for hours */
	struct store_mem mem; /* must not move */
};

struct join_config {
	const char *gateways; /* host:port, several by comma */
	const char *admins;   /* admin sockets, in the servers' data folders */
	const struct vault *vault;
	const uint8_t *devices; /* of each account, 1 to JOIN_DEVICES_MAX */
	size_t accounts;
	void (*progress)(void *arg, size_t accounts, size_t devices); /* may be NULL */
	void *arg;
};

struct join_figures {
	double register_s; /* all accounts, four calls each */
	double devices_s;  /* all devices: linked, with lists and prekeys published */
	size_t accounts, linked;
};

/* `homes` has a place for each device, those of one account in a row; the caller releases
 * them, also after an error. */
int join_people(const struct join_config *cfg, struct home *homes, struct join_figures *f,
		struct err *e);
void home_release(struct home *h);

#endif
