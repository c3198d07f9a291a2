/* A member submits group changes as fast as the server accepts them, so that every change of the
 * admin is based on an old epoch. The admin must be able to remove it all the same. */
#include "client/sessions/directory.h"
#include "client/sessions/group_table.h"
#include "client/sessions/own_keys.h"
#include "tests/system/world.h"

#include <inttypes.h>
#include <stdio.h>

#define CHANGES_MAX 60 /* several times as many as fit into the requests of one removal */

static struct device *admin, *flooder;
static uint64_t group;
static unsigned accepted;
static bool removed, stopped;

static bool flooder_knows_group(void *arg)
{
	(void)arg;
	return device_is_up(flooder) && sessions_group_state(flooder->q->sessions, group);
}

/* Rekeys have the most generous rate limit. */
static unsigned submit_rekey(struct groupstate *state)
{
	const struct session_manager *m = flooder->q->sessions;
	struct buf encoded = BUF_INIT, body = BUF_INIT;
	struct groupchange c;
	unsigned status;
	char path[48];

	groupstate_init_change(state, &c, GROUPCHANGE_REKEY, m->cfg.account, m->cfg.device);
	c.list = peers_find(m, m->cfg.account)->list;
	c.data_len = SHA256_LEN;
	rand_fill(&world.rand, c.data, c.data_len);
	groupchange_sign(&c, &m->own->self.ik, NULL);
	groupchange_encode(&encoded, &c);
	directory_encode_change(&body, &encoded, 0);
	buf_u8(&body, 0);
	snprintf(path, sizeof path, "/v1/groups/%016" PRIx64 "/changes", group);
	status = device_request(flooder, "POST", path, (const char *)body.data, NULL);
	if (status == 200)
		AZ(groupstate_apply(state, &c));
	buf_release(&encoded);
	buf_release(&body);
	return status;
}

static void flood(void *arg)
{
	static struct groupstate state;

	(void)arg;
	state = *sessions_group_state(flooder->q->sessions, group);
	while (!removed && accepted < CHANGES_MAX && device_is_up(flooder)) {
		if (submit_rekey(&state) == 200) {
			accepted++;
			continue;
		}
		task_sleep(10 * MS);
		if (flooder_knows_group(NULL))
			state = *sessions_group_state(flooder->q->sessions, group);
	}
	stopped = true;
}

static bool flood_has_begun(void *arg)
{
	(void)arg;
	return accepted >= 3 || stopped;
}

static void setup(void)
{
	admin = account_new_scripted(true);
	flooder = account_new_scripted(true);
	AZ(account_name_contact(flooder, admin->user));
	AWAIT(flooder, quipu_sync);
	if (AWAIT(admin, quipu_group_create, "flooded", NULL, &flooder->user->id, 1, &group))
		group = 0;
}

static void finish(void)
{
	int rv;

	if (!group || !task_until(flooder_knows_group, NULL, PATIENCE_US))
		return;
	task_start(&world.cluster.sim, flood, NULL);
	task_until(flood_has_begun, NULL, PATIENCE_US);
	rv = AWAIT(admin, quipu_group_remove, group, &flooder->user->id, 1);
	removed = true;
	count("flooding members removed");
	if (rv || accepted == CHANGES_MAX)
		violation("%s has delayed its removal with %u changes (result %d)", flooder->name,
			  accepted, rv);
}

const struct workload change_flood_workload = {
	.name = "change_flood",
	.percent = 10,
	.setup = setup,
	.finish = finish,
};
