/* A subscription streams the records of one key from a shard's leader, for example an account's
 * inbox to a gateway session. This header has the subscriber's parameters and callbacks. The
 * operations are in consensus/client/shard_client.h.
 *
 * The policy (subscription.h) is the application's code on the leader that admits subscribers. A
 * datagram is a small best-effort message that bypasses the log. A subscriber's flags are bits
 * that it sets with shard_client_set_flags(), and that only the policy interprets. */
#ifndef QUIPU_CONSENSUS_LEADER_SHARD_SUBSCRIPTION_H
#define QUIPU_CONSENSUS_LEADER_SHARD_SUBSCRIPTION_H

#include "consensus/fsm/cmd.h"

#define SUBSCRIPTIONS_MAX (1u << 24) /* of a process, and those that it serves to peers */

/* A subscription with this `reader` is an observer. It bypasses the policy and receives no records.
 * Instead, it receives an empty datagram after the flags of the key's subscribers have changed, or
 * a command has raised an event for the key (fsm_raise()). These datagrams may be merged, but none
 * is lost while the subscription lasts. It ends with ERR_FULL if the leader serves half of
 * SUBSCRIPTIONS_MAX. */
#define SUBSCRIPTION_OBSERVER UINT32_MAX

/* A subscription to the records of one key, served by the leader of the key's shard. The caller
 * owns the struct and keeps it at the same address until end() or shard_client_unsubscribe().
 *
 * start() runs first, once the leader's policy (consensus/leader/subscription.h) has admitted the
 * reader. record() then receives the records in sequence order, and flush() follows each page of
 * them. end() is the last callback. It reports an error of the policy or the store, or one of
 * these:
 *   ERR_NOT_LEADER, ERR_UNAVAILABLE  subscribe again, from the next sequence number
 *   ERR_NO_LEADER                    likewise, but the shard has had no leader for seconds
 *   ERR_MOVED                        likewise, after looking up the key's shard again
 *   ERR_TRUNCATED                    retention has deleted the next record */
struct shard_subscription {
	uint64_t key;
	uint64_t from;	 /* first sequence number, or 0 to let the policy choose */
	uint32_t window; /* limit of unacknowledged records */

	/* Only the policy interprets these fields. */
	uint32_t reader;     /* distinguishes the readers of a key */
	uint64_t session_ms; /* orders the reader's sessions; the reader may choose it */
	bool yields;	     /* must not replace a session that began later */

	void (*start)(struct shard_subscription *sub, const struct fsm_result *result);
	void (*record)(struct shard_subscription *sub, const struct record *record);
	void (*flush)(struct shard_subscription *sub);
	void (*end)(struct shard_subscription *sub, int status);
	/* Receives a datagram from the policy, between start() and end(). May be NULL. */
	void (*datagram)(struct shard_subscription *sub, const uint8_t *data, size_t len);
	void *arg;
	void *priv[8];
};

#endif
