/* Changes a consumer (services/audit/consumer_offsets.h) in all shards, for operators and for
 * Kafka's DeleteGroups.
 *
 * A seek or deletion of a group first locks the group in its home shard. The coordinator then
 * drops the members and admits none until the change is complete, so they all start again from
 * the new offsets. If the change is interrupted, the lock expires, and some shards may have been
 * changed. Repeating the change is safe. */
#ifndef QUIPU_GATEWAY_ROUTING_CONSUMER_CHANGE_H
#define QUIPU_GATEWAY_ROUTING_CONSUMER_CHANGE_H

#include "gateway/routing/shard_batch.h"
#include "services/audit/consumer_offsets.h"

enum consumer_action { CONSUMER_SEEK, CONSUMER_PAUSE, CONSUMER_RESUME, CONSUMER_DELETE };

struct consumer_change {
	/* The caller sets these fields. */
	enum consumer_action action;
	struct consumer_id id;
	uint64_t fence; /* 0, unless the caller is the group's coordinator */
	/* For a seek, the offset for each shard. CONSUMER_NO_OFFSET leaves a shard unchanged. */
	const uint64_t *offsets;
	/* Runs once, possibly before consumer_change_start() returns. May free the change. */
	void (*done)(struct consumer_change *change);

	/* The first failure: a router error, or else an enum status. Both are 0 after a success.
	 * ST_NOT_FOUND means that no shard has the consumer, and ST_HELD that it has members. */
	int err, status;
	uint32_t failed_shard;

	/* Private. Stop a change with shard_batch_cancel(&change->batch). */
	struct shard_batch batch;
	enum { CHANGE_LOCK, CHANGE_SHARDS, CHANGE_UNLOCK } phase;
	uint32_t home;
	bool locked, found;
};

void consumer_change_start(struct consumer_change *change, struct router *router);

#endif
