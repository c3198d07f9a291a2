/* Limits that are tight enough for ordinary users to reach them. */
#include "tests/system/world.h"
#include "services/account/quota.h"

static void configure(void)
{
	uint64_t *quota = world.config.node.settings.value;

	quota[QUOTA_SEND_BURST] = PICK(8, 1000);
	quota[QUOTA_SEND_INTERVAL_MS] = 200;
	quota[QUOTA_NON_CONTACT_BURST] = PICK(2, 20);
	quota[QUOTA_NON_CONTACT_INTERVAL_MS] = PICK(5000, 3600000);
	if (one_in(2) && !world_has(&floods_workload))
		world.conf.quota.write_rate = world.conf.quota.write_burst = 32 << 10;
}

const struct workload rate_limits_workload = {
	.name = "rate_limits",
	.percent = 30,
	.configure = configure,
};
