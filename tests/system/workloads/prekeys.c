/* An attacker claims the one-time prekeys of a user until none is left, or until the server's
 * limit on claims is reached for everybody. */
#include "tests/system/world.h"

#include <inttypes.h>

#define CLAIMS 130 /* more than a device publishes */

static struct device *attacker;

static void configure(void)
{
	world.conf.prekeys.requester_burst = 0;
	world.conf.prekeys.total_burst = PICK(0, 20);
	world.config.conn_max_us = 10 * MS;
}

static void setup(void)
{
	attacker = account_new_scripted(true);
}

static void step(void)
{
	static bool done;
	struct user *victim = random_user(NULL);
	char path[48];

	if (done)
		return;
	done = true;
	snprintf(path, sizeof path, "/v1/keys/%016" PRIx64 "/take", victim->id);
	FOR_DEVICES(d)
		if (d->user == victim && device_is_active(d) && !victim->busy)
			d->withheld = "PUT /v1/keys";
	for (unsigned i = 0; i < CLAIMS && world.phase == PHASE_STORM; i++)
		if (device_request(attacker, "POST", path, "{}", NULL) == 200)
			count("prekey claims by an attacker");
	task_sleep(random_below(20 * SECONDS));
	FOR_DEVICES(d)
		if (d->user == victim && d->joined)
			d->withheld = NULL;
}

const struct workload prekeys_workload = {
	.name = "prekeys",
	.percent = 15,
	.configure = configure,
	.setup = setup,
	.step = step,
	.pause_us = SECONDS,
};
