/* The push consumer (consensus/client/consumer.h) decides when a device needs a notification.
 *
 * The shard leader reads new records and creates a target for each device that has a push
 * endpoint and has not acknowledged them. When the target is due and the device still has not
 * acknowledged, the leader sends a notification and commits the outcome. A target is due:
 *
 *   for a message          after grace_ms, and at least min_interval_ms after the last push
 *   for a call             immediately, unless the device is connected
 *   for low priority       after low_priority_delay_ms, in one combined notification
 *
 * A connected device is notified only if it acknowledges nothing for ack_timeout_ms, which
 * suggests a dead connection. A new leader waits settle_ms for devices to reconnect, and
 * repeats the notifications whose outcome was not committed, with the same IDs. */
#ifndef QUIPU_PUSH_CONSUMER_H
#define QUIPU_PUSH_CONSUMER_H

#include "base/trace/trace.h"
#include "consensus/node_info.h"
#include "push/provider/push.h"

#include <stdint.h>

#define PUSH_TARGETS_MAX 65536	     /* in memory per shard; further work waits in the log */
#define PUSH_IN_FLIGHT_MAX 2048	     /* notifications in flight per node */
#define PUSH_REPORTS_MAX 512	     /* outcomes per progress command */
#define PUSH_ABANDON_MS 86400000     /* give up this long after the first failure */
#define PUSH_TTL_MAX_S (28u * 86400) /* the longest TTL that providers accept */

struct push_consumer_config {
	uint64_t grace_ms, min_interval_ms, low_priority_delay_ms;
	unsigned max_attempts; /* before a notification is abandoned */
	/* For the remaining fields, 0 selects the default. */
	uint64_t settle_ms, ack_timeout_ms;
	uint64_t retry_ms, retry_max_ms; /* first and longest backoff after a failure */
	uint64_t max_in_flight;		 /* default: PUSH_IN_FLIGHT_MAX */
};
#define PUSH_SETTLE_MS 5000
#define PUSH_ACK_TIMEOUT_MS 60000
#define PUSH_RETRY_MS 5000 /* first backoff; it doubles with each attempt */
#define PUSH_RETRY_MAX_MS 300000

/* A notification to send. The fields and done() correspond to those of struct push_job. */
struct push_notification {
	const uint8_t *endpoint; /* encoded endpoint, valid until done() or cancel() */
	uint32_t endpoint_len;
	uint8_t id[16];
	bool urgent;
	bool call;	/* a call is among the new records */
	uint32_t badge; /* number of unread messages */
	uint32_t ttl_s;
	struct trace_context trace; /* for the sender's span; never sent to a provider */
	void (*done)(struct push_notification *notification, enum push_outcome outcome,
		     uint32_t retry_ms, uint64_t gone_ms, const char *reason);
	void *priv; /* for use by the sender */
};

/* The consumer's interface to the providers. push/dispatcher.c and the simulator implement it. */
struct push_sender {
	/* Returns 0 and calls done() later, exactly once. Otherwise returns ERR_FULL if the
	 * queue is full, or ERR_NOT_FOUND if no provider handles the endpoint. */
	int (*send)(struct push_sender *sender, struct push_notification *notification);
	/* Abandons a notification without calling done(). */
	void (*cancel)(struct push_sender *sender, struct push_notification *notification);
};

/* Derives the ID of the notification for inbox sequence number `n`. Every leader derives the
 * same ID. Without the device's salt, the ID cannot be linked to the account. */
void push_notification_id(const uint8_t salt[16], uint64_t account, uint32_t device, uint64_t n,
			  uint8_t id[16]);

struct node;

/* Starts the node's push consumer, replacing any previous one. `sender` is borrowed and `cfg`
 * is copied. A NULL sender stops the consumer and cancels the notifications in flight. While no
 * consumer runs, the work waits in the log. */
void push_consumer_configure(struct node *n, struct push_sender *sender,
			     const struct push_consumer_config *cfg);

struct push_consumer_info {
	uint32_t shards; /* shards with pending work */
	uint32_t targets, in_flight;
	uint64_t lag_ms; /* how long the oldest due target has been waiting */
};

/* Reports the consumer's load. All fields are 0 if it is not running. */
void push_consumer_get_info(struct node *n, struct push_consumer_info *out);

#endif
