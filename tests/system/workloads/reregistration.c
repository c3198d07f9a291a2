/* A user registers the same number on a new device, which replaces all earlier ones. */
#include "client/timeline/model/rows.h"
#include "tests/system/world.h"

#include <string.h>

#define REGISTRATIONS_MAX 2

/* When each user last finished registering again, or UINT64_MAX meanwhile. */
static uint64_t registered_us[USERS_MAX];
/* The tag of the identity key under which each message was sent, or 0. */
static uint64_t identities[MESSAGES_MAX + 1];

static void step(void)
{
	static unsigned n;
	struct user *u = n < REGISTRATIONS_MAX && world.n_devices < WORLD_DEVICES_MAX ?
				 account_pick_expendable() :
				 NULL;
	uint32_t old = u ? devices_of(u) : 0;

	if (!u)
		return;
	n++;
	count("numbers registered again");
	FOR_DEVICES(d)
		if (old & BIT(d))
			device_retire(d);
	registered_us[u->index] = UINT64_MAX;
	u->reregistering = true;
	CALL_WORKLOADS(on_reregistering, u);
	account_register(device_new(u));
	u->reregistering = false;
	registered_us[u->index] = now_us();
	FOR_DEVICES(d)
		if (old & BIT(d))
			device_switch_off(d);
	u->busy = false;
}

/* The account has no device between the removal of the old ones and the new device list. */
static bool explains(const struct message *m)
{
	return m->to && m->queued_us < registered_us[m->to->index] &&
	       !strcmp(m->problem, "no-keys");
}

static void on_send(struct message *m)
{
	struct sessions_peer_info own;

	runtime_read_keys(m->from->q, m->from->user->id, &own);
	identities[m->number] = sessions_identity_tag(own.fingerprint);
}

/* A row names its sender's key, whether the message was received, resent or imported. */
static void check(void)
{
	struct msgrow row;

	FOR_DEVICES(d) {
		if (!device_is_active(d) || !device_is_up(d))
			continue;
		FOR_MESSAGES(m)
			if (identities[m->number] && m->from->user != d->user &&
			    m->on[d->index].has_text &&
			    msgrow_get(d->q, m->on[d->index].id, &row) &&
			    row.kind == QUIPU_MESSAGE_TEXT)
				expect(row.identity == identities[m->number],
				       "%s has m%u under another identity than its sender's",
				       d->name, m->number);
	}
}

const struct workload reregistration_workload = {
	.name = "reregistration",
	.percent = 25,
	.step = step,
	.pause_us = 6 * SECONDS,
	.on_send = on_send,
	.explains = explains,
	.check = check,
};
