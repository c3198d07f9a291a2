/* Many devices in one process, each whole: engine, encryption, key store, its own socket.
 * Only what a test of thousands cannot have is left out: their disks (client/store/store_mem.h), and
 * their calls to the key directory share some connections.
 *
 * Apart from bench.h, whose peers are others than those of client/e2ee/. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_E2EE_DEVICES_H
#define QUIPU_TOOLS_QUIPU_BENCH_E2EE_DEVICES_H

#include "tools/quipu-bench/registration.h"

#include <stdbool.h>

struct phones;
struct vault;

/* A text that a device has received and decrypted. */
struct phone_text {
	uint64_t from, group; /* the sender's account; 0: not to a group */
	uint64_t n, lamport;  /* number in the inbox; place in the conversation */
	uint32_t device;
	const uint8_t *mid;  /* 16 bytes */
	const uint8_t *text; /* borrowed */
	size_t len;
};

struct phones_config {
	const char *gateways;	   /* host:port, several by comma */
	size_t n;		   /* at most so many phones */
	const struct vault *vault; /* of all homes */
	/* Of phone i.  These may call phone_say() and nothing else. */
	void (*text)(void *arg, size_t i, const struct phone_text *t);
	/* A send ended; problem NULL: it is in its place. */
	void (*settled)(void *arg, size_t i, const uint8_t mid[16], const char *problem);
	/* The change of a group that was asked for was made; problem: or not. */
	void (*group)(void *arg, size_t i, uint64_t group, const char *problem);
	void *arg;
};

struct phones_counts {
	size_t live, ready; /* connected and caught up; their keys are published */
	uint64_t opened, unreadable, retries, resets, misfits; /* as crypt_counts() */
	uint64_t plain; /* records that came unencrypted, but for the server's own */
	uint64_t lost;	/* records that nobody could read */
	size_t waiting; /* letters that wait for their keys */
	uint64_t reconnects, calls;
	char trouble[160]; /* the last one */
};

int phones_open(struct phones **out, const struct phones_config *cfg, struct err *e);
/* A device that has joined (registration.h) goes live.  Its home is borrowed. */
int phone_add(struct phones *w, size_t i, struct home *home, struct err *e);
/* A group, made by phone i with these accounts and its own. */
int phone_group(struct phones *w, size_t i, uint64_t group, const uint64_t *accounts, unsigned n,
		struct err *e);
/* Encrypted for all devices of `to`, an account or a group, as soon as keys are here. */
int phone_say(struct phones *w, size_t i, uint64_t to, const uint8_t mid[16], const void *text,
	      size_t len, struct err *e);
/* Everything that is due, at most ms long. */
void phones_turn(struct phones *w, unsigned ms);
void phones_count(const struct phones *w, struct phones_counts *c);
void phones_close(struct phones *w);

#endif
