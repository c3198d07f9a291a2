/* The plan of `quipu-harness corpus --encrypted`: which device sends each message, and which
 * devices must receive it.
 *
 * A message must reach every device of its recipients and the sender's other devices. Each
 * (message, device) pair has a slot that records the delivery. Accounts and devices are
 * identified by zero-based indexes. */
#ifndef QUIPU_TESTS_HARNESS_CORRECTNESS_EXPECTED_MESSAGES_H
#define QUIPU_TESTS_HARNESS_CORRECTNESS_EXPECTED_MESSAGES_H

#include "tests/harness/common/traffic.h"

#define PLAN_GROUP_MEMBERS_MAX 8
#define PLAN_GROUP_MESSAGES 20 /* messages per group */
#define PLAN_TOP_SENDERS 100   /* groups are drawn from the most active senders */

struct planned_group {
	uint64_t id; /* set by the caller when it has created the group */
	uint32_t n, member[PLAN_GROUP_MEMBERS_MAX]; /* the first member creates the group */
};

struct planned_message {
	uint32_t text;	   /* index into the corpus */
	uint32_t from, to; /* accounts; `to` is a group if `to_group` is set */
	uint32_t device;   /* which of the sender's devices, from 0 */
	bool to_group;
	uint32_t prev;		      /* index + 1 of the sender's previous message to `to`, or 0 */
	uint32_t first_slot, n_slots; /* one slot per device of the participants */
	uint32_t expected, received;  /* numbers of deliveries */
	bool settled;		      /* the send was acknowledged or rejected */
	uint64_t start_us;	      /* monotonic time of the send */
};

struct message_plan {
	const struct traffic *traffic;
	uint32_t n_accounts, n_devices;
	uint8_t *devices;	/* per account: its number of devices */
	uint32_t *first_device; /* per account: the index of its first device */
	uint32_t *owner;	/* per device: its account */
	struct planned_group *groups;
	uint32_t n_groups;
	struct planned_message *messages;
	uint32_t n;
	uint64_t *slots; /* Lamport timestamp of each delivery; 0 until it happens */
	uint64_t expected, received, duplicated, corrupted, misdelivered; /* delivery counts */
};

/* Builds the plan, which is reproducible from `seed`. `t` must outlive it. */
void plan_build(struct message_plan *plan, const struct traffic *t, uint32_t n_groups,
		uint64_t seed);
void plan_release(struct message_plan *plan);

/* Returns the index of the device that sends `msg`. */
static inline uint32_t plan_sending_device(const struct message_plan *plan,
					   const struct planned_message *msg)
{
	return plan->first_device[msg->from] + msg->device;
}
/* Records that `device` has decrypted message `i`. Returns NULL, or a description of what is
 * wrong with the delivery. */
const char *plan_record_delivery(struct message_plan *plan, uint32_t i, uint32_t device,
				 uint64_t lamport, const void *text, size_t len);

/* Counts the missing deliveries, and those whose Lamport timestamps contradict the sending
 * order. */
void plan_verify(const struct message_plan *plan, uint64_t *lost, uint64_t *reordered);

/* Advances (*i, *device) to the first missing delivery at or after that position. Returns false
 * if there is none. */
bool plan_next_missing(const struct message_plan *plan, uint32_t *i, uint32_t *device);

#endif
