/* A user makes backups, loses all devices, and restores the latest backup on a new one. That device
 * must have the same identity, the messages and files of the backup, and the messages that friends
 * have sent since the loss. */
#include "client/quipu_backup.h"
#include "tests/system/world.h"

#include <string.h>

#define LOSSES_MAX 2

static char keys[USERS_MAX][QUIPU_RECOVERY_KEY_SIZE];
/* The devices that must show each message, and that must store its files, after a restore. */
static uint32_t owed[MESSAGES_MAX + 1], owed_files[MESSAGES_MAX + 1];
/* For each message that came after a backup: the device that must get it from its sender, and the
 * time at which that device began its restore. */
static struct {
	struct device *to;
	uint64_t due_us;
} resends[MESSAGES_MAX + 1];
static struct device *heir; /* for on_row() */
/* When each user's latest restore has registered, or UINT64_MAX meanwhile. */
static uint64_t registered_us[USERS_MAX];

static bool stores_files(const struct quipu_message *row)
{
	for (size_t i = 0; i < row->n_attachments; i++)
		if (row->attachments[i].state != QUIPU_ATTACHMENT_STORED)
			return false;
	return row->n_attachments;
}

static void on_row(struct device *d, const struct quipu_message *row)
{
	const struct message *m = message_of(row);

	(void)d;
	if (!m || row->timer_s || row->delivery == QUIPU_DELIVERY_PENDING ||
	    row->delivery == QUIPU_DELIVERY_REJECTED)
		return;
	owed[m->number] |= BIT(heir);
	if (stores_files(row))
		owed_files[m->number] |= BIT(heir);
}

static bool try_backup(struct device *d)
{
	struct quipu_backup *backup = NULL;
	char *key = keys[d->user->index];
	bool complete;

	if (!device_await_up(d) || CALL(d, quipu_get_backup, &backup))
		return false;
	if (!*key)
		quipu_new_recovery_key(d->q, key);
	complete = backup->state != QUIPU_BACKUP_OFF || !CALL(d, quipu_set_backup, key);
	quipu_free(backup);
	backup = NULL;
	complete = complete && !AWAIT(d, quipu_run_backup) && !CALL(d, quipu_get_backup, &backup) &&
		   backup->state == QUIPU_BACKUP_ON && backup->size;
	quipu_free(backup);
	return complete;
}

/* The first attempt may only have finished an earlier restore. */
static void back_up(struct device *d)
{
	uint64_t end = now_us() + PATIENCE_US;

	for (unsigned done = 0; done < 2; task_sleep(SECONDS)) {
		done += try_backup(d);
		if (now_us() > end)
			violation("%s cannot make a backup", d->name);
	}
	count("backups made");
}

static uint64_t identity_of(struct device *d)
{
	struct sessions_peer_info own;

	device_await_up(d);
	runtime_read_keys(d->q, d->user->id, &own);
	return sessions_identity_tag(own.fingerprint);
}

static void replace_devices(struct user *u, struct device *d)
{
	struct device *sender;
	struct message *missed = NULL;
	uint64_t identity = identity_of(u->primary);

	FOR_DEVICES(old)
		if (old->user == u && old != d) {
			device_retire(old);
			device_switch_off(old);
		}
	sender = random_device(&world.users[0]);
	if (sender && u->accepted & BIT(sender->user) && !(u->blocked & BIT(sender->user)))
		missed = message_send(sender, u);
	task_sleep(random_below(10 * SECONDS));
	if (missed && missed->delivery == QUIPU_DELIVERY_SENT && !sender->linked_by) {
		resends[missed->number].to = d;
		resends[missed->number].due_us = now_us();
	}
	registered_us[u->index] = UINT64_MAX;
	u->recovery_key = keys[u->index];
	d->restored = true;
	account_register(d);
	u->recovery_key = NULL;
	registered_us[u->index] = now_us();
	if (identity_of(d) != identity)
		violation("%s has restored the backup, but has another identity key", d->name);
	count("backups restored");
}

/* A restore of the cluster can lose the backup, and a hostile server can withhold it. */
static void step(void)
{
	static unsigned n;
	struct user *u = n < LOSSES_MAX && world.n_devices < WORLD_DEVICES_MAX && !world.hostile &&
					 !world_has(&restore_workload) ?
				 account_pick_expendable() :
				 NULL;
	struct device *d = u ? device_new(u) : NULL;

	if (!d)
		return;
	n++;
	back_up(u->primary);
	task_sleep(random_below(5 * SECONDS));
	device_await_up(u->primary);
	heir = d;
	device_each_message(u->primary, on_row);
	back_up(u->primary);
	replace_devices(u, d);
	u->busy = false;
}

/* The account has no device between the removal of the old ones and the new device list. */
static bool explains(const struct message *m)
{
	return m->to && m->queued_us < registered_us[m->to->index] &&
	       !strcmp(m->problem, "no-keys");
}

static void check_files(struct device *d, const struct quipu_message *row)
{
	const struct message *m = message_of(row);

	if (m && owed_files[m->number] & BIT(d) && row->n_attachments)
		expect(stores_files(row), "%s has not restored the files of m%u", d->name,
		       m->number);
}

/* A sender does not resend to an account that it has blocked. The request can reach the sender at
 * any time after the restore, so only a block that ended before it is no excuse. */
static bool is_owed(const struct message *m, const struct device *d)
{
	if (resends[m->number].to != d || m->on[d->index].rows)
		return owed[m->number] & BIT(d);
	if (m->from->user->blocked_until_us[d->user->index] < resends[m->number].due_us)
		return true;
	count("exempt: not resent after a backup, and its sender has blocked");
	return owed[m->number] & BIT(d);
}

static void check(void)
{
	FOR_DEVICES(d) {
		if (!device_is_active(d) || !device_is_up(d))
			continue;
		FOR_MESSAGES(m)
			expect(!is_owed(m, d) || m->on[d->index].rows || m->withdrawn,
			       "%s lacks m%u after restoring the backup", d->name, m->number);
		device_each_message(d, check_files);
	}
}

const struct workload backups_workload = {
	.name = "backups",
	.percent = 25,
	.step = step,
	.pause_us = 6 * SECONDS,
	.explains = explains,
	.check = check,
};
