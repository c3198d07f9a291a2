/* A user makes a linked device the primary one. That device may be switched off at any moment, and
 * then returns or is removed. Afterwards exactly one device must have the identity key and the
 * recovery key, and neither key may have changed. */
#include "client/quipu_backup.h"
#include "client/quipu_devices.h"
#include "tests/system/world.h"

#include <string.h>

#define TRANSFERS_MAX 3

static struct transfer {
	struct device *from, *to;
	uint32_t number; /* of `to` */
	bool interrupts, over;
} t;

static bool is_loaded(const struct device *d)
{
	return device_is_up(d) && d->q->sessions;
}

static bool has_identity_key(const struct device *d)
{
	return is_loaded(d) && sessions_account_key(d->q->sessions);
}

/* What must stay the same, as a device sees it. */
struct secrets {
	uint8_t aik[32];
	char recovery_key[QUIPU_RECOVERY_KEY_SIZE];
};

static struct secrets secrets_of(struct device *d)
{
	struct quipu_backup *backup = NULL;
	struct sessions_peer_info own;
	struct secrets s = { 0 };

	while (device_await_up(d) && CALL(d, quipu_get_backup, &backup))
		task_sleep(SECONDS);
	runtime_read_keys(d->q, d->user->id, &own);
	memcpy(s.aik, own.aik, sizeof s.aik);
	memcpy(s.recovery_key, backup->key, sizeof s.recovery_key);
	quipu_free(backup);
	return s;
}

static bool list_is_signed(void *arg)
{
	(void)arg;
	return t.over || (is_loaded(t.from) && sessions_next_primary(t.from->q->sessions));
}

static void interrupt(void *arg)
{
	(void)arg;
	if (one_in(3))
		task_sleep(random_below(200 * MS));
	else
		task_until(list_is_signed, NULL, PATIENCE_US);
	task_sleep(one_in(2) ? 0 : random_below(200 * MS));
	device_switch_off(t.to);
	t.interrupts = false;
}

static bool is_interrupted(void *arg)
{
	(void)arg;
	return !t.interrupts;
}

static bool has_settled(void *arg)
{
	(void)arg;
	return is_loaded(t.from) && !sessions_next_primary(t.from->q->sessions) &&
	       (has_identity_key(t.from) || has_identity_key(t.to));
}

/* The server refuses that once the device has published its list. */
static bool remove_next_primary(void)
{
	for (uint64_t end = now_us() + PATIENCE_US; now_us() < end; task_sleep(SECONDS)) {
		int rv = AWAIT(t.from, quipu_remove_device, t.number);

		if (!rv || rv == QUIPU_ERR_NOT_FOUND || rv == QUIPU_ERR_DENIED)
			return rv != QUIPU_ERR_DENIED;
	}
	violation("%s cannot remove the next primary device", t.from->name);
	return false;
}

static void transfer(void)
{
	const struct secrets before = secrets_of(t.from);
	struct secrets after;

	if (t.interrupts)
		task_start(&world.cluster.sim, interrupt, NULL);
	if (AWAIT(t.from, quipu_transfer_primary, t.number) && world.phase == PHASE_SETUP)
		violation("%s cannot transfer its role, although there are no faults",
			  t.from->name);
	t.over = true;
	AN(task_until(is_interrupted, NULL, PATIENCE_US));
	if (t.to->switched_off && one_in(2) && remove_next_primary()) {
		device_retire(t.to);
		count("next primary devices removed");
	} else if (t.to->switched_off) {
		device_start(t.to);
	}
	if (!task_until(has_settled, NULL, PATIENCE_US))
		violation("the transfer of the primary role from %s to %s does not end",
			  t.from->name, t.to->name);
	if (!has_identity_key(t.from)) {
		count("primary roles transferred");
		t.to->user->primary = t.to;
		if (*secrets_of(t.from).recovery_key)
			violation("%s has kept the recovery key", t.from->name);
	}
	after = secrets_of(t.from->user->primary);
	if (memcmp(&before, &after, sizeof before) != 0)
		violation("the keys of %s have changed with the primary role", t.from->name);
}

/* The backups workload needs its own key. */
static void start_backup(struct device *d)
{
	char key[QUIPU_RECOVERY_KEY_SIZE];

	if (world_has(&backups_workload) || !device_await_up(d))
		return;
	quipu_new_recovery_key(d->q, key);
	CALL(d, quipu_set_backup, key);
}

/* A restore of the cluster can lose the device that has the role. */
static void step(void)
{
	static unsigned n;
	struct user *u = random_user(NULL);
	struct device *d = random_device(u);

	if (n == TRANSFERS_MAX || u->index < 2 || u->busy || u->erased || !d || d == u->primary ||
	    world_has(&restore_workload))
		return;
	n++;
	u->busy = true;
	t = (struct transfer){ u->primary, d, quipu_account(d->q)->device, one_in(2), false };
	start_backup(t.from);
	transfer();
	u->busy = false;
}

static void setup(void)
{
	struct device *d = world.n_users > 2 && !world.users[2].scripted ?
				   device_new(&world.users[2]) :
				   NULL;

	if (d && !account_link(d))
		violation("%s cannot be linked, although there are no faults", d->name);
	if (d && one_in(3) && !world_has(&restore_workload)) {
		t = (struct transfer){ d->user->primary, d, quipu_account(d->q)->device, false,
				       false };
		transfer();
	}
}

static void check(void)
{
	FOR_DEVICES(d)
		if (device_is_active(d) && is_loaded(d))
			expect(has_identity_key(d) == (d == d->user->primary),
			       "%s is wrong about whether it is the primary device", d->name);
}

const struct workload primary_role_workload = {
	.name = "primary_role",
	.percent = 25,
	.setup = setup,
	.step = step,
	.pause_us = SECONDS,
	.check = check,
};
