/* The structure of a send's sequence number, `seq` ("Sending" in docs/reference/protocol.md).
 *
 * Its top bits select one of the device's lanes, and the others are a counter. A shard deduplicates
 * each lane separately, like the slots of an NFS session (RFC 8881, section 2.10.6). An unsettled
 * send therefore limits only how far its own lane can advance. */
#ifndef QUIPU_BASE_PROTO_SEND_LANE_H
#define QUIPU_BASE_PROTO_SEND_LANE_H

#include <stdint.h>

#define SEND_LANES 1024
#define SEND_COUNTER_BITS 43 /* with the lane, a number has the 53 bits that JSON can represent */
#define SEND_COUNTER_MAX ((1ull << SEND_COUNTER_BITS) - 1)
/* A new number must exceed the lowest unsettled one of its lane by less than this. */
#define SEND_WINDOW 32
#define SEND_IN_FLIGHT_MAX 64 /* sends of all lanes that await a response on one connection */

/* `seq` must be less than 2^53. */
static inline unsigned seq_lane(uint64_t seq)
{
	return (unsigned)(seq >> SEND_COUNTER_BITS);
}

static inline uint64_t seq_counter(uint64_t seq)
{
	return seq & SEND_COUNTER_MAX;
}

static inline uint64_t seq_of(unsigned lane, uint64_t counter)
{
	return (uint64_t)lane << SEND_COUNTER_BITS | counter;
}

#endif
