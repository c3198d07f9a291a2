/* One shard has no leader, while a user keeps writing to the accounts on it. That user's first
 * message to an account on another shard must not wait for them. */
#include "consensus/cluster/slot_table.h"
#include "consensus/runtime/node_core.h"
#include "tests/system/world.h"

#define BURST 36 /* exceeds the engine's send window */

static void configure(void)
{
	world.config.nodes = 3;
	world.config.node.shards = 4;
}

static uint32_t shard_of(const struct user *u)
{
	return node_shard_of(world.cluster.nodes[1].node, u->id);
}

static struct user *register_user(void)
{
	struct user *u = user_new();

	if (u)
		account_register(device_new(u));
	return u;
}

static void calm(void)
{
	struct user *a = register_user(), *b = register_user(), *lost = NULL;

	/* Shard 0 holds the cluster's metadata. */
	FOR_USERS(u)
		if (b && devices_of(u) && shard_of(u) && shard_of(u) != shard_of(a) &&
		    shard_of(u) != shard_of(b))
			lost = u;
	if (!lost)
		return;
	trace("shard %u becomes unavailable", shard_of(lost));
	count("shard outages");
	net_sim_drop_shard(world.cluster.net, (int)shard_of(lost));
	task_sleep(random_below(5 * SECONDS));
	for (uint64_t n = PICK(1, BURST); n; n--)
		message_send(a->primary, lost);
	for (unsigned round = 0; round < 2; round++) {
		task_sleep(random_below(5 * SECONDS));
		message_probe(a->primary, b);
		task_sleep(PROBE_US);
		message_probe(b->primary, a);
		task_sleep(PROBE_US);
	}
	net_sim_drop_shard(world.cluster.net, -1);
}

const struct workload shard_outage_workload = {
	.name = "shard_outage",
	.percent = 10,
	.configure = configure,
	.calm = calm,
};
