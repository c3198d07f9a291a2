/* A member submits group changes as fast as the server accepts them, so that every change of the
 * admin is based on an old epoch. The admin must be able to remove it all the same. */
#include "client/sessions/group_table.h"
#include "client/sessions/own_keys.h"
#include "services/chat/group.h"
#include "tests/lib/operation.h"
#include "tests/system/world.h"

#define CHANGES_MAX 100 /* several times as many as fit into the requests of one removal */

static struct device *admin, *flooder;
static uint64_t group;
static unsigned accepted;
static bool stopped;
static bool restored;

static bool flooder_knows_group(void *arg)
{
	(void)arg;
	return device_is_up(flooder) && sessions_group_state(flooder->q->sessions, group);
}

/* The flooder is next to the server, so it proposes the command as a gateway would. */
static bool submit_change(struct groupstate *state)
{
	const struct session_manager *m = flooder->q->sessions;
	struct buf encoded = BUF_INIT, request = BUF_INIT;
	struct groupchange c;
	struct cmd cmd;
	bool ok;

	groupstate_init_change(state, &c, GROUPCHANGE_TIMER, m->cfg.account, m->cfg.device);
	c.list = peers_find(m, m->cfg.account)->list;
	groupchange_sign(&c, &m->own->self.ik, NULL);
	groupchange_encode(&encoded, &c);
	cmd = OP_CMD_IN(&request, chat_change_group, group, buf_bytes(&encoded), 0);
	ok = server_command(group, &cmd) == ST_OK && groupstate_apply(state, &c) == GROUP_ACCEPTED;
	buf_release(&encoded);
	buf_release(&request);
	return ok;
}

static void flood(void *arg)
{
	static struct groupstate state;

	(void)arg;
	state = *sessions_group_state(flooder->q->sessions, group);
	while (accepted < CHANGES_MAX && device_is_up(flooder) && submit_change(&state)) {
		accepted++;
		task_sleep(world.config.conn_max_us / 10);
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
	AWAIT(admin, quipu_sync);
	if (restored) /* Groups then accept no change for three minutes. */
		task_sleep(180 * SECONDS);
	task_start(&world.cluster.sim, flood, NULL);
	task_until(flood_has_begun, NULL, PATIENCE_US);
	rv = AWAIT(admin, quipu_group_remove, group, &flooder->user->id, 1);
	count("flooding members removed");
	if (rv || accepted == CHANGES_MAX)
		violation("%s has delayed its removal with %u changes (result %d)", flooder->name,
			  accepted, rv);
}

static void on_restore(uint64_t backup_us)
{
	(void)backup_us;
	restored = true;
}

const struct workload change_flood_workload = {
	.name = "change_flood",
	.percent = 10,
	.setup = setup,
	.finish = finish,
	.on_restore = on_restore,
};
