/* Cluster time: a node's estimate of Unix time that one wrong system clock cannot move.
 *
 * The node keeps a reference time, which advances on the monotonic clock. The reference is
 * set when the system clocks of a majority of the nodes agree, or by the operator. Two times
 * are derived from it and exposed as a struct clock:
 *
 *                                    clock_wall_ms()          clock_expiry_ms()
 *   a majority agrees                reference                reference
 *   a majority agreed earlier        reference                min(reference, system)
 *   no majority since the start      max(reference, system)   0
 *   single node                      max(reference, system)   min(reference, system)
 *
 * A single node cannot distinguish a wrong clock from a long downtime. It timestamps data
 * with the later time and expires data by the earlier one, which is safe in both cases.
 *
 * This module does no I/O; time_sync.c supplies the samples and stores the reference. Times
 * are in milliseconds. Call only from the node's event loop. The rationale is in
 * docs/decisions/0029-cluster-time.md. */
#ifndef QUIPU_CONSENSUS_CLUSTER_CLUSTER_TIME_H
#define QUIPU_CONSENSUS_CLUSTER_CLUSTER_TIME_H

#include "base/clock.h"

#define TIME_AGREEMENT_MS 5000 /* clocks agree if they differ by at most this much */

/* A time is stored as an offset: Unix time minus this node's monotonic time, in milliseconds. */
struct cluster_time {
	struct clock clock; /* the derived times; must be the first member */
	struct clock *system;
	int64_t reference; /* offset of the reference time */
	/* The floor is a previously confirmed offset, or 0 if there is none. A majority for an
	 * offset well below it is ignored, because backdated records would expire early. If the
	 * clocks jump forward, the floor keeps its old value for a day, so that the jump can still
	 * be corrected. */
	int64_t floor;
	uint64_t floor_ms;	  /* monotonic time at which the floor was set */
	uint64_t max_downtime_ms; /* 0 once the downtime has been accounted for */
	uint64_t slewed_ms;	  /* monotonic time of the last drift correction */
	bool needs_majority;	  /* set by the owner: the node has peers to poll */
	bool confirmed;		  /* a majority or the operator has set the reference */
	bool has_majority;	  /* the latest vote succeeded */
};

/* Starts with the reference at the system time. `system` must outlive `t`. */
void cluster_time_init(struct cluster_time *t, struct clock *system);

/* Resets the reference to saved_ms, its last known value before a restart. The first system
 * time that is at most max_downtime_ms later is accepted as the current time. */
void cluster_time_restore(struct cluster_time *t, uint64_t saved_ms, uint64_t max_downtime_ms);

/* Lets an unconfirmed reference follow the drift of the system clock, by at most 0.1 %.
 * Call about once per second. */
void cluster_time_update(struct cluster_time *t);

/* Looks for the largest set of agreeing clocks among `count` offsets, which are sorted in
 * place. If it has at least `quorum` (1 or more) members, its median becomes the reference,
 * unless it is below the floor. This is Marzullo's algorithm with intervals of equal width.
 * Sets t->has_majority. */
void cluster_time_vote(struct cluster_time *t, int64_t *offsets, unsigned count, unsigned quorum);

/* Sets the reference to an offset that a peer or the operator has confirmed. */
void cluster_time_confirm(struct cluster_time *t, int64_t offset);

/* Returns the current offset of the system clock. */
int64_t cluster_time_system_offset(const struct cluster_time *t);

/* Returns the reference as Unix time. */
uint64_t cluster_time_reference_ms(const struct cluster_time *t);

/* Returns the system time minus the reference. */
int64_t cluster_time_skew_ms(const struct cluster_time *t);

/* Returns why expiry is suspended, as a static string, or NULL if it is not. */
const char *cluster_time_suspension(const struct cluster_time *t);

#endif
