/* The leader's side of subscriptions, as seen by the application.
 *
 * consensus/ streams the records of a key to its subscribers, with flow control and across nodes
 * (see shard_subscription.h). The application's policy decides which
 * readers may subscribe, where they start and what datagrams mean.
 *
 * Call every function from the node's event loop. */
#ifndef QUIPU_CONSENSUS_LEADER_SUBSCRIPTION_H
#define QUIPU_CONSENSUS_LEADER_SUBSCRIPTION_H

#include "consensus/fsm/fsm.h"

struct node;

/* A subscription that this node serves. The fields come from the client's struct
 * shard_subscription. */
struct subscriber {
	uint64_t key;
	uint64_t next_seq; /* sequence number of the next record to send */
	/* Only the policy interprets the remaining fields. */
	uint64_t session_ms; /* orders the reader's sessions; the reader may choose it */
	uint32_t reader;     /* distinguishes the readers of a key */
	bool yields;	     /* must not replace a session that began later */
	bool proxied;	     /* a client's attempts on different routes can overtake each other */
	uint8_t note;	     /* set by admit(), for review() */
	uint8_t flags;	     /* set by shard_client_set_flags() */
};

struct subscription_policy {
	/* Decides on a new subscriber, after a linearizable read barrier. To accept it, sets
	 * next_seq to at least 1, fills *start for the client's start() callback and returns 0. An
	 * error is passed to the client's end() callback. `data` is an empty buffer for
	 * start->data. If a read of the store returns ERR_AGAIN, return that without other effects.
	 * The call is then repeated, with `yields` set if the reader has subscribed again. */
	int (*admit)(struct node *node, struct fsm *fsm, struct subscriber *subscriber,
		     struct fsm_result *start, struct buf *data);
	/* Returns the sequence number of the key's newest record, or 0. */
	uint64_t (*last_seq)(struct fsm *fsm, uint64_t key);
	/* Runs for each subscriber of a key, after a batch has raised one of review_events for that
	 * key with fsm_raise(). Returns 0, or an error with which the subscription ends. */
	uint32_t review_events;
	int (*review)(struct fsm *fsm, const struct subscriber *subscriber);
	/* Receives an unvalidated datagram for a shard that this node leads. May be NULL. */
	void (*datagram)(struct node *node, struct fsm *fsm, const uint8_t *data, size_t len);
};

/* Installs the policy, which is not copied. Without one, subscriptions end with ERR_UNAVAILABLE. */
void subscription_set_policy(struct node *node, const struct subscription_policy *policy);

/* Iterate over the admitted subscribers of `key`, except observers. Both return NULL at the end. */
struct subscriber *subscriber_first(struct node *node, uint32_t shard, uint64_t key);
struct subscriber *subscriber_next(struct subscriber *subscriber);

/* Ends the subscription with the error `status` and frees the subscriber. */
void subscriber_end(struct subscriber *subscriber, int status);

/* Sends a datagram to the subscriber, or drops it under backpressure. A local client may
 * unsubscribe in its callback, so `subscriber` must not be used afterwards. */
void subscriber_send_datagram(struct subscriber *subscriber, const uint8_t *data, size_t len);

#endif
