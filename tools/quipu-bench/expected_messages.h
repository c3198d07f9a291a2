/* What is said in an encrypted run, by which device, and where it must arrive: on every
 * device of the recipient and on the sender's other ones; in groups on all of all members.
 * The same seed makes the same posts of the same traffic. */
#ifndef QUIPU_TOOLS_QUIPU_BENCH_EXPECTED_MESSAGES_H
#define QUIPU_TOOLS_QUIPU_BENCH_EXPECTED_MESSAGES_H

#include "tools/quipu-bench/traffic.h"

#include <stdbool.h>

#define CIRCLE_MEMBERS_MAX 8
#define CIRCLE_POSTS 20 /* in each group */
#define BUSIEST_MAX 100 /* senders that groups are made of */

struct circle { /* a group */
	uint64_t id;
	uint32_t n, member[CIRCLE_MEMBERS_MAX]; /* people; the first one makes it */
};

struct post {
	uint32_t text;	   /* of the traffic */
	uint32_t from, to; /* people; to: a circle */
	uint32_t device;   /* the sender's: 0, 1 ... */
	bool circle;
	uint32_t prev;	   /* index + 1 of this device's earlier one to there, or 0 */
	uint32_t place, n; /* where its places are, one for each device it could reach */
	uint32_t want, got;
	bool settled;
	uint64_t start_us;
};

struct posts {
	const struct traffic *t;
	uint32_t people, phones; /* who takes part; all their devices */
	uint8_t *devices;	 /* of each of them */
	uint32_t *first;	 /* phone of each one's first device */
	uint32_t *owner;	 /* of each phone */
	struct circle *circles;
	uint32_t n_circles;
	struct post *post;
	uint32_t n;
	uint64_t *places; /* Lamport number on that device; 0: not there yet */
	uint64_t want, got, doubled, changed, astray;
};

void posts_make(struct posts *p, const struct traffic *t, uint32_t circles, uint64_t seed);
void posts_release(struct posts *p);
static inline uint32_t post_phone(const struct posts *p, const struct post *x)
{
	return p->first[x->from] + x->device;
}
/* A device has read post i.  NULL, or what is wrong with that. */
const char *post_arrived(struct posts *p, uint32_t i, uint32_t phone, uint64_t lamport,
			 const void *text, size_t len);
/* At the end: places that are empty, and pairs that stand the wrong way round: devices show
 * a conversation in the order of Lamport numbers. */
void posts_judge(const struct posts *p, uint64_t *lost, uint64_t *reordered);
/* The next empty place at or behind post *i, phone *phone: for who looks for the cause. */
bool posts_missing(const struct posts *p, uint32_t *i, uint32_t *phone);

#endif
