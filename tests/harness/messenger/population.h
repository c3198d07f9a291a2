/* The users of `quipu-harness messenger`: their contacts, groups and activity.
 *
 * Accounts are identified by indexes, and those below n_online are online. Only they write.
 * docs/internals/benchmarks.md#realistic-traffic describes the distributions. */
#ifndef QUIPU_TESTS_HARNESS_MESSENGER_POPULATION_H
#define QUIPU_TESTS_HARNESS_MESSENGER_POPULATION_H

#include "base/rand.h"
#include "tools/quipu-bench/generator/users.h"

#define CONTACTS_MAX 200 /* the accounts to which one user writes */

/* Distinct account indexes. */
struct account_set {
	uint32_t *at, n;
};

struct group {
	struct account_set members; /* the online members come first; the first is the owner */
	uint32_t n_online;
	uint64_t id;	/* set by population_register() */
	uint32_t epoch; /* likewise */
};

struct population {
	uint32_t n_accounts, n_online, n_groups;
	struct user *users;	      /* per account; set by population_register() */
	struct account_set *accepted; /* per account: the accounts that it has accepted */
	struct account_set *contacts; /* per online account: its recipients, most frequent first */
	struct group *groups;
	double *activity;		/* per online account: cumulative weights as a sender */
	double closeness[CONTACTS_MAX]; /* cumulative weights of the positions in `contacts` */
};

struct route {
	uint32_t from;
	uint32_t to;		   /* only if `group` is NULL */
	const struct group *group; /* NULL for a direct message */
};

/* Generates n_accounts >= 100 accounts. The result is reproducible from `seed`. */
void population_generate(struct population *p, uint32_t n_accounts, uint64_t seed);
void population_release(struct population *p);

/* Draws the sender and the destination of a message. */
struct route population_pick_route(const struct population *p, struct rand *r);

/* Creates the accounts in the cluster, each with one device and a device list, and then
 * their contacts and groups. Returns 0 or an ERR_* code. */
int population_register(struct population *p, const struct options *o, struct err *e);

#endif
